package services

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
)

// PodTemplate is what Services need to know of the pods of a workload.
type PodTemplate struct {
	Labels map[string]string
	// Port is the function's port, metricsPort that of fwatchdog's metrics, and named are the
	// container ports with a name.
	Port, metricsPort int
	named             map[string]int
	// hasObserver: the pods have an observer, so their application may use any protocol.
	hasObserver bool
}

// TemplateOf returns the PodTemplate of a workload's pods. Without the setting, the caller adds the port.
func TemplateOf(template *corev1.PodTemplateSpec, spec *function.Spec) PodTemplate {
	return PodTemplate{
		Labels: template.Labels, Port: spec.Port, metricsPort: pods.MetricsPort(template, spec), hasObserver: pods.HasObserver(&template.Spec),
		named: pods.ContainersOf(nil, template.Spec.Containers, template.Spec.InitContainers).NamedPorts(),
	}
}

// targetPort returns the port of the pods that a port of a Service leads to, or 0 if the template has
// no container port of that name.
func (t *PodTemplate) targetPort(p pods.ServicePort) int {
	if p.Target.Type == intstr.String {
		return t.named[p.Target.StrVal]
	}
	return p.Target.IntValue()
}

// isProxiedPort reports whether weir accepts connections to a port. It does not for fwatchdog's metrics: a
// Prometheus that reads them would start the function.
func (t *PodTemplate) isProxiedPort(target int) bool {
	return target != 0 && (target != t.metricsPort || target == t.Port)
}

// Workload is a workload as a possible destination of Services.
type Workload struct {
	PodTemplate
	Name string
	// Setting is that of the function: a value of Spec.Service, or "" if the workload is not a
	// function. Explicit: it is not the default.
	Setting  string
	Explicit bool
	Ready    bool // a pod is ready
	AtZero   ReadyAtZero
	// Recent: its Service may be created soon. Manifests often contain it after the Deployment.
	Recent bool
}

// MissingServiceGracePeriod is how long after the creation of a function a missing Service is not reported.
const MissingServiceGracePeriod = 20 * time.Second

// Namespace has the workloads of a namespace that Services may select.
type Namespace struct {
	Name      string
	Workloads []*Workload
}

// Result is what weir does for a function's Services.
type Result struct {
	Wanted            bool // weir looks for Services of the function
	Ports             []function.ServicePort
	Problem           string                      // why it accepts no connections to them, or ""
	ZeroBlocker       function.ScaleToZeroBlocker // why callers of a Service would fail while the function is at zero
	ReadyAtZeroUnused bool                        // weir/ready-at-zero is set, but there is no Service for it
}
