package pods

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// PortSelectionRule is what a workload contributes to the choice of port and container in each of its pods.
// It is never modified, only replaced.
type PortSelectionRule struct {
	workload, firstContainer string
	// fixed is the setting weir/port, or 0.
	fixed int
	// SlimFaas: the function is marked for SlimFaas, which uses the first port.
	SlimFaas bool
	// Targets are the ports of its Services, the most likely one first.
	Targets []ServicePort
}

// emptyPortRule applies to a pod until it belongs to a function.
var emptyPortRule = &PortSelectionRule{}

// NewPortSelectionRule returns the rule of a workload, without targets. port is the setting weir/port, or 0.
func NewPortSelectionRule(workload string, port int, info *function.OpenFaaSInfo, template Containers) PortSelectionRule {
	const slimFaasKey = "SlimFaas/Function"
	r := PortSelectionRule{workload: workload, fixed: port}
	r.SlimFaas = strings.EqualFold(cmp.Or(info.Annotations[slimFaasKey], info.Labels[slimFaasKey]), "true")
	if len(template) > 0 {
		r.firstContainer = template[0].name.Value()
	}
	return r
}

// ServicePort is a TCP port of a Service.
type ServicePort struct {
	Name   string
	Target intstr.IntOrString
	TCP    bool // the connections do not have to be HTTP
	// Undeclared: nothing says which protocol the port has.
	Undeclared bool
}

// containerPort is a TCP port that a container declares, or that one of its probes checks.
type containerPort struct {
	name             string
	number           int32
	declared, probed bool
}

func isTCP(p corev1.ContainerPort) bool { return p.Protocol == "" || p.Protocol == corev1.ProtocolTCP }

func portsOf(c *corev1.Container) (all []containerPort) {
	for _, p := range c.Ports {
		if isTCP(p) {
			all = append(all, containerPort{name: p.Name, number: p.ContainerPort, declared: true})
		}
	}
	for _, probe := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe, c.StartupProbe} {
		var port intstr.IntOrString
		switch {
		case probe == nil:
		case probe.HTTPGet != nil:
			port = probe.HTTPGet.Port
		case probe.TCPSocket != nil:
			port = probe.TCPSocket.Port
		case probe.GRPC != nil:
			port = intstr.FromInt32(probe.GRPC.Port)
		}
		if i := slices.IndexFunc(all, func(p containerPort) bool { return p.matches(port) }); i >= 0 {
			all[i].probed = true
		} else if port.IntVal != 0 {
			all = append(all, containerPort{number: port.IntVal, probed: true})
		}
	}
	return all
}

func (p containerPort) matches(port intstr.IntOrString) bool {
	if port.Type == intstr.String {
		return p.name == port.StrVal
	}
	return p.number == port.IntVal
}

func (c *container) listensOn(port int) bool {
	return slices.ContainsFunc(c.ports, func(p containerPort) bool { return int(p.number) == port })
}

// lookUpPort finds a port as Kubernetes does for a targetPort. The container is -1 if none has the port;
// the number is then 0 for a name.
func (all Containers) lookUpPort(port intstr.IntOrString) (found containerPort, container int) {
	for i := range all {
		for _, p := range all[i].ports {
			if p.matches(port) {
				return p, i
			}
		}
	}
	return containerPort{number: port.IntVal}, -1
}

// IsAuxiliaryPort reports whether a name is that of a port for metrics, health checks or the like.
func IsAuxiliaryPort(name string) bool { return hasWord(name, kubespec.AuxiliaryPorts) }

// IsMainPort reports whether the port of a Service has no name, or a usual one for requests.
func IsMainPort(name string) bool {
	word, _, _ := strings.Cut(name, "-")
	return word == "" || word == "http" || word == "web"
}

// FunctionPort returns the function's port: the setting, else the targetPort of a Service, else the one that
// the containers suggest.
func (all Containers) FunctionPort(r *PortSelectionRule) int {
	if r.fixed != 0 {
		return r.fixed
	}
	suggested := all.suggestedPort(r)
	own, ownContainer := all.lookUpPort(intstr.FromInt32(suggested))
	known := ownContainer >= 0 && !IsAuxiliaryPort(own.name)
	certain := known && (own.name == "http" || own.probed)
	var chosen int32
	for _, t := range r.Targets {
		target, container := all.lookUpPort(t.Target)
		switch {
		case target.number == 0, IsAuxiliaryPort(target.name):
		case target.number == suggested:
			return int(suggested)
		// A Service may expose only a secondary port of a function that gets its requests from weir.
		case known && t.TCP:
		case known && container < 0 && target.number == 80: // a Service without targetPort
		// Then only a sidecar that receives the requests first has precedence.
		case certain && (container < 0 || container == ownContainer || !IsMainPort(t.Name)):
		case known && !certain && IsMainPort(t.Name) && container >= 0 && container != ownContainer && !r.isMainTarget(own):
			return int(target.number) // the suggested port is a sidecar's, even if the Service has it too
		default:
			chosen = cmp.Or(chosen, target.number)
		}
	}
	return int(cmp.Or(chosen, suggested))
}

func (r *PortSelectionRule) isMainTarget(p containerPort) bool {
	return slices.ContainsFunc(r.Targets, func(t ServicePort) bool { return IsMainPort(t.Name) && p.matches(t.Target) })
}

// suggestedPort returns the port named http, else the only port of the first or the function's own
// container, else the first port for SlimFaas, else 8080.
func (all Containers) suggestedPort(r *PortSelectionRule) int32 {
	if len(all) == 0 {
		return defaultPort
	}
	first, application := &all[all.defaultIndex(r)], &all[all.functionContainerIndex(r, 0)]
	if first.isHelperSidecar() && len(application.declaredPorts()) > 0 {
		first = application
	}
	http := intstr.FromString("http")
	if p, i := (Containers{*first}).lookUpPort(http); i >= 0 {
		return p.number
	}
	for i := range all {
		if p, found := all[i : i+1].lookUpPort(http); found >= 0 && !(all[i].native && all[i].isHelperSidecar()) {
			return p.number
		}
	}
	for _, c := range []*container{first, application} {
		ports := c.declaredPorts()
		if len(ports) == 1 {
			return ports[0].number
		}
		if c.listensOn(defaultPort) {
			return defaultPort
		}
	}
	if _, i := all.lookUpPort(intstr.FromInt32(defaultPort)); i < 0 && r.SlimFaas {
		for _, p := range slices.Concat(first.declaredPorts(), application.declaredPorts()) {
			if !IsAuxiliaryPort(p.name) {
				return p.number
			}
		}
	}
	return defaultPort
}

func (c *container) declaredPorts() []containerPort {
	if i := slices.IndexFunc(c.ports, func(p containerPort) bool { return !p.declared }); i >= 0 {
		return c.ports[:i]
	}
	return c.ports
}

// PortWarning returns a text if only the default speaks for the function's port, while its container
// has another one.
func (all Containers) PortWarning(r *PortSelectionRule, metricsPort int) string {
	fallback := intstr.FromInt32(defaultPort)
	if len(all) == 0 || r.fixed != 0 || all.FunctionPort(r) != defaultPort {
		return ""
	}
	if _, i := all.lookUpPort(fallback); i >= 0 || slices.ContainsFunc(r.Targets, func(t ServicePort) bool { return t.Target == fallback }) {
		return ""
	}
	c := &all[all.functionContainerIndex(r, defaultPort)]
	for _, p := range c.ports {
		if !IsAuxiliaryPort(p.name) && int(p.number) != metricsPort {
			return fmt.Sprintf("weir sends requests to the default port %d, but the container %s has other ports, such as %d. "+
				"Requests fail unless it listens on %[1]d. Name the right port http, or set weir/port.", defaultPort, c.name.Value(), p.number)
		}
	}
	return ""
}

// NamedPorts returns the numbers of the ports that have a name, or nil. The first port of a name counts.
func (all Containers) NamedPorts() (named map[string]int) {
	for _, c := range all {
		for _, p := range c.ports {
			if p.name == "" || named[p.name] != 0 {
				continue
			}
			if named == nil {
				named = map[string]int{}
			}
			named[p.name] = int(p.number)
		}
	}
	return named
}
