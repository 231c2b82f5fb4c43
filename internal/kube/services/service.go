// Package services routes the callers of a function's own Service to weir while the function has no ready pod.
//
// For this, weir keeps an EndpointSlice of the Service that lists weir's own pods as terminating, but still serving.
// kube-proxy uses such endpoints only if no endpoint is ready (KEP-1669), so nothing has to be written
// when the function is scaled to or from zero. For other proxies, see readyatzero.go.
//
// The endpoints are pods, because the API server rejects a Service's address as one. Each port of a Service has its own
// port on weir, because the Host header from an Ingress does not identify the function. The EndpointSlices store this assignment.
package services

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/client"
	"github.com/weir-run/weir/internal/kube/kubespec"
	"github.com/weir-run/weir/internal/kube/pods"
)

const (
	// The ports on weir that are assigned to Services. They are below those that Linux uses for
	// outgoing connections.
	firstServicePort, lastServicePort = 10000, 29999
	// releasedPortCooldown is how long a port is not assigned again, because a node may still send
	// connections of the old Service there.
	releasedPortCooldown = 10 * time.Minute

	managedByWeir = "weir"
)

// Service is a Service as read from the API server.
type Service struct {
	Name     types.NamespacedName
	uid      types.UID
	Selector map[string]string
	families []discoveryv1.AddressType
	Ports    []pods.ServicePort
	verdict  kubespec.ServiceVerdict
	// external: it has node ports. instanceTargets: it tells AWS's Ingresses to use them.
	external, instanceTargets bool
}

// Read reads a Service, and checks whether weir can use it.
func Read(s *corev1.Service) *Service {
	read := &Service{Name: client.NameOf(s), uid: s.UID, Selector: s.Spec.Selector, instanceTargets: s.Annotations[kubespec.ALBTargetKey] == "instance"}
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
		read.Ports = append(read.Ports, pods.ServicePort{Name: p.Name, Target: target, TCP: !isHTTP(&p), Undeclared: isHTTPGuessed(&p)})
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

// isHTTPGuessed reports whether isHTTP is only a guess.
func isHTTPGuessed(p *corev1.ServicePort) bool {
	word, _, _ := strings.Cut(p.Name, "-")
	return p.AppProtocol == nil && p.Port != 80 && isHTTP(p) && !slices.Contains(kubespec.PlainHTTPPorts, word)
}

// workloadIndex finds the workloads that each Service selects.
type workloadIndex struct {
	byLabel map[[2]string][]*Workload
}

func newWorkloadIndex(workloads []*Workload) workloadIndex {
	s := workloadIndex{map[[2]string][]*Workload{}}
	for _, w := range workloads {
		for key, value := range w.Labels {
			s.byLabel[[2]string{key, value}] = append(s.byLabel[[2]string{key, value}], w)
		}
	}
	return s
}

func (s workloadIndex) selectedBy(selector map[string]string) (selected []*Workload) {
	var candidates []*Workload
	first := true
	for key, value := range selector {
		if list := s.byLabel[[2]string{key, value}]; first || len(list) < len(candidates) {
			candidates, first = list, false
		}
	}
	for _, w := range candidates {
		matches := true
		for key, value := range selector {
			matches = matches && w.Labels[key] == value
		}
		if matches {
			selected = append(selected, w)
		}
	}
	return selected
}

// matchedServices is the result for one function: its Services, and why there are none.
type matchedServices struct {
	services []*Service
	problem  string
	// zeroBlocker is why callers of a Service would fail while the function is at zero.
	zeroBlocker function.ScaleToZeroBlocker
}

// chooseServices returns the Services of each function that has the setting.
func chooseServices(all map[string]*Service, workloads []*Workload) map[*Workload]*matchedServices {
	found := map[*Workload]*matchedServices{}
	for _, w := range workloads {
		if w.Setting != "" && w.Setting != function.NoService {
			found[w] = &matchedServices{}
		}
	}
	if len(found) == 0 {
		return found
	}
	index, verdicts := newWorkloadIndex(workloads), map[*Workload][]kubespec.ServiceVerdict{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		s := all[name]
		selected := index.selectedBy(s.Selector)
		verdict := s.verdict.WithSelectedWorkloads(workloadNames(selected))
		for _, w := range selected {
			result := found[w]
			if result == nil || w.Setting != function.AutoService && w.Setting != name {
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
			result.problem, result.zeroBlocker = kubespec.CombineVerdicts(verdicts[w])
		case w.Recent && (w.Setting == function.AutoService || all[w.Setting] == nil):
		case w.Setting == function.AutoService && w.Explicit:
			result.problem = "there is no Service that selects the function's pods"
		case w.Setting != function.AutoService && all[w.Setting] == nil:
			result.problem = fmt.Sprintf("there is no Service %s", w.Setting)
		case w.Setting != function.AutoService && all[w.Setting].verdict.Problem != "":
			result.problem, result.zeroBlocker = all[w.Setting].verdict.Problem, all[w.Setting].verdict.ZeroBlocker
		case w.Setting != function.AutoService:
			result.problem = fmt.Sprintf("the Service %s does not select the function's pods", w.Setting)
		}
	}
	return found
}

func workloadNames(workloads []*Workload) (names []string) {
	for _, w := range workloads {
		names = append(names, w.Name)
	}
	return names
}
