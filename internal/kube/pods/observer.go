package pods

import (
	"cmp"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	envsettings "github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/kube/kubespec"
)

// meshPorts are the ports of the proxies of service meshes, by the name of their container. A proxy passes
// requests on to the application in connections of its own, which count instead.
var meshPorts = map[string][]uint16{
	"istio-proxy":   {15000, 15001, 15002, 15004, 15006, 15008, 15009, 15020, 15021, 15053, 15090},
	"linkerd-proxy": {4140, 4143, 4190, 4191},
}

func isObserver(c corev1.Container) bool { return c.Name == contract.ObserverName }

// HasObserver reports whether a pod has the sidecar that counts its traffic.
func HasObserver(spec *corev1.PodSpec) bool { return slices.ContainsFunc(spec.Containers, isObserver) }

// longRunningContainers returns the native sidecars and then the ordinary containers.
func longRunningContainers(spec *corev1.PodSpec) []corev1.Container {
	all := slices.DeleteFunc(slices.Clone(spec.InitContainers), func(c corev1.Container) bool {
		return c.RestartPolicy == nil || *c.RestartPolicy != corev1.ContainerRestartPolicyAlways
	})
	return append(all, spec.Containers...)
}

// observerPort returns the port of a pod's observer, or 0 if it has none.
func observerPort(spec *corev1.PodSpec) int {
	i := slices.IndexFunc(spec.Containers, isObserver)
	if i < 0 {
		return 0
	}
	c := &spec.Containers[i]
	if port, ok := function.ParsePort(envsettings.Lookup(envMap(c), contract.ObserverPortSetting).Value); ok {
		return int(port)
	}
	for _, p := range c.Ports {
		if p.Name == contract.ObserverName {
			return int(p.ContainerPort)
		}
	}
	return contract.ObserverPort
}

// observerOf returns nil for a pod without an observer.
func observerOf(p *corev1.Pod) *function.ObserverSidecar {
	port := observerPort(&p.Spec)
	if port == 0 {
		return nil
	}
	o := &function.ObserverSidecar{Port: port, HostNetwork: p.Spec.HostNetwork, BesideWatchdog: slices.ContainsFunc(p.Spec.Containers, mayBeWatchdog)}
	containers := slices.DeleteFunc(longRunningContainers(&p.Spec), isObserver)
	originals := probesBeforeIstio(containers)
	if probe := p.Spec.Containers[slices.IndexFunc(p.Spec.Containers, isObserver)].ReadinessProbe; probe != nil && probe.HTTPGet != nil {
		get := cmp.Or(originals[probe.HTTPGet.Path].HTTPGet, probe.HTTPGet)
		o.Awaits = strings.HasSuffix(get.Path, "?"+contract.ObserverAwaitListenerQuery)
	}
	for i := range containers {
		c := &containers[i]
		o.MeshPorts = append(o.MeshPorts, meshPorts[c.Name]...)
		if c.ReadinessProbe == nil {
			o.Unprobed = append(o.Unprobed, c.Name)
		}
		for _, probe := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe} {
			if read, ok := observerProbe(probe, c, originals); ok {
				o.Probes = append(o.Probes, read)
			}
		}
	}
	for _, s := range p.Status.ContainerStatuses {
		if s.Name != contract.ObserverName {
			o.ApplicationRuns = o.ApplicationRuns || s.State.Running != nil
		} else if s.State.Running == nil {
			why, lastExit := waitingReasonOf(&p.Status, s.Name)
			o.Starting = why.IsNormalStartup()
			if !o.Starting {
				o.Failure = why.Text(lastExit)
			}
		}
	}
	return o
}

// setObserverPorts adds what follows from the Services and settings. Call it after the port and the container are chosen.
func (p *Pod) setObserverPorts() {
	if p.Info.Observer == nil {
		return
	}
	o, port := *p.Info.Observer, intstr.FromInt32(int32(p.port))
	o.HTTPPorts, o.AwaitPort = nil, 0
	for _, c := range p.containers {
		for _, declared := range c.ports {
			if hasWord(declared.name, kubespec.HTTPPorts) {
				o.HTTPPorts = append(o.HTTPPorts, uint16(declared.number))
			}
		}
	}
	_, owner := p.containers.lookUpPort(port)
	known := p.rule.fixed != 0 || owner >= 0 // otherwise it may be only the default
	for _, t := range p.rule.Targets {
		known = known || t.Target == port
		if target, _ := p.containers.lookUpPort(t.Target); target.number != 0 && (hasWord(t.Name, kubespec.HTTPPorts) || !t.TCP && !t.Undeclared) {
			o.HTTPPorts = append(o.HTTPPorts, uint16(target.number))
		}
	}
	slices.Sort(o.HTTPPorts)
	o.HTTPPorts = slices.Compact(o.HTTPPorts)
	if known && slices.Contains(o.Unprobed, p.container.Value()) && (owner < 0 || slices.Contains(o.Unprobed, p.containers[owner].name.Value())) {
		o.AwaitPort = uint16(p.port)
	}
	p.Info.Observer = &o
}

// observerProbe returns false if probe is nil, or does not connect to the pod.
func observerProbe(probe *corev1.Probe, c *corev1.Container, originals map[string]corev1.ProbeHandler) (_ contract.ObserverProbe, ok bool) {
	if probe == nil {
		return contract.ObserverProbe{}, false
	}
	read := contract.ObserverProbe{
		PeriodSeconds: int(cmp.Or(probe.PeriodSeconds, 10)), TimeoutSeconds: int(cmp.Or(probe.TimeoutSeconds, 1)),
		DelaySeconds: int(probe.InitialDelaySeconds),
	}
	handler, port := probe.ProbeHandler, 0
	if get := handler.HTTPGet; get != nil {
		if original, found := originals[get.Path]; found {
			handler = original
		}
	}
	switch get := handler.HTTPGet; {
	case handler.Exec != nil:
		read.Kind = contract.ProbeExec
		return read, true
	case handler.GRPC != nil:
		read.Kind, port = contract.ProbeGRPC, int(handler.GRPC.Port)
	case handler.TCPSocket != nil && handler.TCPSocket.Host == "":
		read.Kind, port = contract.ProbeTCP, probePort(handler.TCPSocket.Port, c)
	case get == nil || get.Host != "":
	case get.Scheme == corev1.URISchemeHTTPS:
		read.Kind, port = contract.ProbeHTTPS, probePort(get.Port, c)
	default:
		read.Kind, port = contract.ProbeHTTP, probePort(get.Port, c)
	}
	read.Port = uint16(port)
	return read, port > 0 && port <= math.MaxUint16
}

// waitsForObserver reports whether a pod that is not ready waits for its observer, and for no readiness gate.
func waitsForObserver(p *corev1.Pod) bool {
	for _, gate := range p.Spec.ReadinessGates {
		if !hasCondition(p, gate.ConditionType) {
			return false
		}
	}
	return slices.ContainsFunc(p.Spec.Containers, isObserver) &&
		!slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Name == contract.ObserverName && s.Ready })
}

// MetricsPort returns the port of the pods that only serves weir's own metrics. With an observer, the
// default port of fwatchdog's metrics is the application's, unless there is a sign of fwatchdog.
func MetricsPort(template *corev1.PodTemplateSpec, spec *function.Spec) int {
	if port := observerPort(&template.Spec); port != 0 && !slices.ContainsFunc(template.Spec.Containers, mayBeWatchdog) {
		return cmp.Or(spec.MetricsPort, port)
	}
	return cmp.Or(spec.MetricsPort, defaultMetricsPort)
}

// mayBeWatchdog reports whether a container has settings or probes of fwatchdog.
func mayBeWatchdog(c corev1.Container) bool {
	return !isObserver(c) && (hasFunctionEnvVars(&c) || slices.ContainsFunc([]*corev1.Probe{c.ReadinessProbe, c.LivenessProbe},
		func(probe *corev1.Probe) bool { return probe != nil && isWatchdogProbe(probe.HTTPGet) }))
}
