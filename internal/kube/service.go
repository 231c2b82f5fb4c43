package kube

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/kubespec"
	"github.com/weir-run/weir/internal/kube/pods"
)

// Callers of a function's own Service reach weir while the function has no ready pod. For this, weir
// keeps an EndpointSlice of the Service that lists weir's own pods as terminating, but still serving.
// kube-proxy uses such endpoints only if no endpoint is ready (KEP-1669), so nothing has to be written
// when the function is scaled to or from zero. For other proxies, see readyatzero.go.
//
// Each port of a Service has its own port on weir. The EndpointSlices store this assignment.

const (
	// The ports on weir that are assigned to Services. They are below those that Linux uses for
	// outgoing connections.
	firstServicePort, lastServicePort = 10000, 29999
	// releasedPortTime is how long a port is not assigned again, because a node may still send
	// connections of the old Service there.
	releasedPortTime = 10 * time.Minute

	managedByWeir = "weir"
)

// service is a Service as read from the API server.
type service struct {
	name     types.NamespacedName
	uid      types.UID
	selector map[string]string
	families []discoveryv1.AddressType
	ports    []pods.ServicePort
	verdict  kubespec.Verdict
	// external: it has node ports. instanceTargets: it tells AWS's Ingresses to use them.
	external, instanceTargets bool
}

func readService(s *corev1.Service) *service {
	read := &service{name: client.NameOf(s), uid: s.UID, selector: s.Spec.Selector, instanceTargets: s.Annotations[kubespec.ALBTargetKey] == "instance"}
	facts := kubespec.Service{
		Name: s.Name, Type: string(s.Spec.Type), ClusterIP: s.Spec.ClusterIP, ExternalTrafficPolicy: string(s.Spec.ExternalTrafficPolicy),
		HasSelector: len(s.Spec.Selector) > 0, PublishNotReadyAddresses: s.Spec.PublishNotReadyAddresses,
		Annotations: s.Annotations, LoadBalancerClass: *cmp.Or(s.Spec.LoadBalancerClass, new("")),
		WithoutNodePorts: !*cmp.Or(s.Spec.AllocateLoadBalancerNodePorts, new(true)),
	}
	if policy := s.Spec.InternalTrafficPolicy; policy != nil {
		facts.InternalTrafficPolicy = string(*policy)
	}
	for _, family := range s.Spec.IPFamilies {
		read.families = append(read.families, discoveryv1.AddressType(family))
	}
	for _, p := range s.Spec.Ports {
		port := kubespec.Port{Number: int(p.Port), Protocol: string(p.Protocol)}
		facts.Ports = append(facts.Ports, port)
		if !port.IsTCP() {
			continue
		}
		target := p.TargetPort
		if target == (intstr.IntOrString{}) {
			target = intstr.FromInt32(p.Port)
		}
		read.ports = append(read.ports, pods.ServicePort{Name: p.Name, Target: target, TCP: !isHTTP(&p), Undeclared: isUndeclared(&p)})
	}
	read.external, read.verdict = facts.HasNodePorts(), facts.Check()
	return read
}

// isHTTP reports whether the connections to a port are HTTP. That follows from appProtocol, or else
// from the first word of the port's name. Without both it is HTTP.
func isHTTP(p *corev1.ServicePort) bool {
	if p.AppProtocol != nil {
		protocol := strings.TrimPrefix(strings.ToLower(*p.AppProtocol), "kubernetes.io/")
		return slices.Contains([]string{"http", "http2", "h2c", "ws", "grpc", "grpc-web"}, protocol)
	}
	word, _, _ := strings.Cut(p.Name, "-")
	return !slices.Contains([]string{"https", "tls", "tcp"}, word)
}

// isUndeclared reports whether isHTTP is only a guess.
func isUndeclared(p *corev1.ServicePort) bool {
	word, _, _ := strings.Cut(p.Name, "-")
	return p.AppProtocol == nil && p.Port != 80 && isHTTP(p) && !slices.Contains(kubespec.PlainHTTPPorts, word)
}

// endpointSlice is an EndpointSlice of weir.
type endpointSlice struct {
	name      types.NamespacedName
	service   string
	owner     types.UID // of the Service
	family    discoveryv1.AddressType
	addresses []string // sorted
	ports     []endpointPort
	listing   listing
	hold      string // the value of holdKey
	version   string
	// listedAt and heldAt are when this instance first saw the listing and the hold.
	listedAt, heldAt time.Time
}

// endpointPort is the port on weir for the port of a Service.
type endpointPort struct {
	name string
	port int
}

// sliceName returns the name of the EndpointSlice for a Service and an address family.
func sliceName(service string, family discoveryv1.AddressType) string {
	return service + "-weir-" + strings.ToLower(string(family))
}

func readSlice(s *discoveryv1.EndpointSlice) *endpointSlice {
	read := &endpointSlice{
		name: client.NameOf(s), service: s.Labels[discoveryv1.LabelServiceName], family: s.AddressType, version: s.ResourceVersion,
		listing: readListing(s.Endpoints), hold: s.Annotations[holdKey],
	}
	for _, owner := range s.OwnerReferences {
		read.owner = owner.UID
	}
	for _, e := range s.Endpoints {
		read.addresses = append(read.addresses, e.Addresses...)
	}
	for _, p := range s.Ports {
		if p.Name != nil && p.Port != nil {
			read.ports = append(read.ports, endpointPort{*p.Name, int(*p.Port)})
		}
	}
	return read
}

func (s *endpointSlice) object() *discoveryv1.EndpointSlice {
	object := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Name: s.name.Name, Namespace: s.name.Namespace, ResourceVersion: s.version,
			Labels: map[string]string{discoveryv1.LabelServiceName: s.service, discoveryv1.LabelManagedBy: managedByWeir},
			OwnerReferences: []metav1.OwnerReference{
				{APIVersion: "v1", Kind: "Service", Name: s.service, UID: s.owner},
			},
		},
		AddressType: s.family,
	}
	if s.hold != "" {
		object.Annotations = map[string]string{holdKey: s.hold}
	}
	for _, address := range s.addresses {
		object.Endpoints = append(object.Endpoints, discoveryv1.Endpoint{Addresses: []string{address}, Conditions: s.listing.conditions()})
	}
	for _, p := range s.ports {
		port, tcp := int32(p.port), corev1.ProtocolTCP
		object.Ports = append(object.Ports, discoveryv1.EndpointPort{Name: &p.name, Port: &port, Protocol: &tcp})
	}
	return object
}

// sameContent reports whether two slices differ only in their version.
func (s *endpointSlice) sameContent(other *endpointSlice) bool {
	return s.service == other.service && s.owner == other.owner && s.family == other.family &&
		s.listing == other.listing && s.hold == other.hold &&
		slices.Equal(s.addresses, other.addresses) && slices.Equal(s.ports, other.ports)
}

// podTemplate is what Services need to know of the pods of a workload.
type podTemplate struct {
	labels map[string]string
	// port is the function's port, metricsPort that of fwatchdog's metrics, and named are the
	// container ports with a name.
	port, metricsPort int
	named             map[string]int
	// observed: the pods have an observer, so their application may use any protocol.
	observed bool
}

// serviceFunction is a workload as a possible destination of Services.
type serviceFunction struct {
	podTemplate
	name string
	// setting is that of the function: a value of Spec.Service, or "" if the workload is not a
	// function. explicit: it is not the default.
	setting  string
	explicit bool
	ready    bool // a pod is ready
	atZero   readyAtZero
	// recent: its Service may be created soon. Manifests often contain it after the Deployment.
	recent bool
}

// recentTime is how long after the creation of a function a missing Service is not reported.
const recentTime = 20 * time.Second

// serviceNamespace has the workloads of a namespace that Services may select.
type serviceNamespace struct {
	name      string
	workloads []*serviceFunction
}

// selections finds the workloads that each Service selects.
type selections struct {
	byLabel map[[2]string][]*serviceFunction
}

func newSelections(workloads []*serviceFunction) selections {
	s := selections{map[[2]string][]*serviceFunction{}}
	for _, w := range workloads {
		for key, value := range w.labels {
			s.byLabel[[2]string{key, value}] = append(s.byLabel[[2]string{key, value}], w)
		}
	}
	return s
}

func (s selections) of(selector map[string]string) (selected []*serviceFunction) {
	var candidates []*serviceFunction
	first := true
	for key, value := range selector {
		if list := s.byLabel[[2]string{key, value}]; first || len(list) < len(candidates) {
			candidates, first = list, false
		}
	}
	for _, w := range candidates {
		matches := true
		for key, value := range selector {
			matches = matches && w.labels[key] == value
		}
		if matches {
			selected = append(selected, w)
		}
	}
	return selected
}

// serviceOf is the result for one function: its Services, and why there are none.
type serviceOf struct {
	services []*service
	problem  string
	// gap is why callers of a Service would fail while the function is at zero, and what to do, or "".
	gap string
}

// chooseServices returns the Services of each function that has the setting.
func chooseServices(all map[string]*service, workloads []*serviceFunction) map[*serviceFunction]*serviceOf {
	found := map[*serviceFunction]*serviceOf{}
	for _, w := range workloads {
		if w.setting != "" && w.setting != function.NoService {
			found[w] = &serviceOf{}
		}
	}
	if len(found) == 0 {
		return found
	}
	index, verdicts := newSelections(workloads), map[*serviceFunction][]kubespec.Verdict{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		s := all[name]
		selected := index.of(s.selector)
		verdict := s.verdict.Selecting(workloadNames(selected))
		for _, w := range selected {
			result := found[w]
			if result == nil || w.setting != function.AutoService && w.setting != name {
				continue
			}
			verdicts[w] = append(verdicts[w], verdict)
			if verdict.Problem == "" {
				result.services = append(result.services, s)
			}
		}
	}
	for w, result := range found {
		switch {
		case len(verdicts[w]) > 0:
			result.problem, result.gap = kubespec.Combine(verdicts[w])
		case w.recent && (w.setting == function.AutoService || all[w.setting] == nil):
		case w.setting == function.AutoService && w.explicit:
			result.problem = "there is no Service that selects the function's pods"
		case w.setting != function.AutoService && all[w.setting] == nil:
			result.problem = fmt.Sprintf("there is no Service %s", w.setting)
		case w.setting != function.AutoService && all[w.setting].verdict.Problem != "":
			result.problem, result.gap = all[w.setting].verdict.Problem, all[w.setting].verdict.Gap
		case w.setting != function.AutoService:
			result.problem = fmt.Sprintf("the Service %s does not select the function's pods", w.setting)
		}
	}
	return found
}

func workloadNames(workloads []*serviceFunction) (names []string) {
	for _, w := range workloads {
		names = append(names, w.name)
	}
	return names
}

// targetPort returns the port of the pods that a port of a Service leads to, or 0 if the template has
// no container port of that name.
func (t *podTemplate) targetPort(p pods.ServicePort) int {
	if p.Target.Type == intstr.String {
		return t.named[p.Target.StrVal]
	}
	return p.Target.IntValue()
}

// accepts reports whether weir accepts connections to a port. It does not for fwatchdog's metrics: a
// Prometheus that reads them would start the function.
func (t *podTemplate) accepts(target int) bool {
	return target != 0 && (target != t.metricsPort || target == t.port)
}

// templateOf returns the podTemplate of a workload's pods. Without the setting, the view adds the port.
func templateOf(template *corev1.PodTemplateSpec, spec *function.Spec) podTemplate {
	return podTemplate{
		labels: template.Labels, port: spec.Port, metricsPort: pods.MetricsPort(template, spec), observed: pods.HasObserver(&template.Spec),
		named: pods.ContainersOf(nil, template.Spec.Containers, template.Spec.InitContainers).NamedPorts(),
	}
}
