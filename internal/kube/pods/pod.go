// Package pods reads pods and pod templates: which container and port are the function's, why a pod does not
// run, and what is wrong with a template. It has no lock, and sends no requests.
package pods

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unique"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// defaultContainerKey is the annotation that names the main container of a
	// pod, as for kubectl.
	defaultContainerKey = "kubectl.kubernetes.io/default-container"

	defaultPort        = 8080
	defaultMetricsPort = 8081
)

// LiveFieldSelector is the field selector for the pods that have not ended. When a pod ends, the API server reports
// it as deleted.
const LiveFieldSelector = "status.phase!=Succeeded,status.phase!=Failed"

// Pod contains the parts of a live pod that weir needs.
type Pod struct {
	UID         types.UID
	IP          string
	HostNetwork bool
	// LoadBalanced: it has the readiness gate of a load balancer that cannot start a function.
	LoadBalanced    bool
	wasReady        bool // see CountCrashes
	UnreachableNode UnreachableNode
	// Info contains the addresses for ports. WithAddresses updates both.
	Info  function.Pod
	ports [2]int

	containers Containers
	// failure is why one of the containers does not run.
	failure WaitingReason
	// rule is the one that port and container follow from.
	rule *PortSelectionRule
	port int // unless the function's settings have another
	// container is the name of the function's container.
	container unique.Handle[string]
}

// Read reads a pod. Its port and container are provisional until ApplyPortRule is called.
func Read(p *corev1.Pod) Pod {
	parsed := Pod{
		UID: p.UID, IP: strings.Clone(p.Status.PodIP),
		port: defaultPort, container: unique.Make(""),
		HostNetwork: p.Spec.HostNetwork, LoadBalanced: hasLoadBalancerGate(p), UnreachableNode: unreachableNodeOf(p),
		Info: function.Pod{
			Name: p.Name, UID: string(p.UID), Created: p.CreationTimestamp.Time, Stopping: p.DeletionTimestamp != nil,
		},
	}
	if grace := p.Spec.TerminationGracePeriodSeconds; grace != nil {
		parsed.Info.GracePeriod = time.Duration(min(*grace, math.MaxInt32)) * time.Second
	}
	parsed.Info.PreStop, parsed.Info.MayStopEarly = terminationSettings(&p.Spec)
	parsed.Info.StopTime = stopTime(&p.Spec, parsed.Info.GracePeriod)
	parsed.Info.Pending = p.Status.Phase == corev1.PodPending
	parsed.Info.Unscheduled = p.Spec.NodeName == ""
	parsed.Info.StartupDeadline = startupDeadline(p)
	parsed.Info.Ready, parsed.Info.Checks, parsed.Info.Observer = IsReady(p), pendingProbeChecks(p), observerOf(p)
	parsed.wasReady = parsed.Info.Ready
	parsed.containers = ContainersOf(p.Annotations, p.Spec.Containers, p.Spec.InitContainers)
	parsed.containers.inheritCPULimit(p.Spec.Resources)
	parsed.failure = parsed.containers.readContainerStatuses(&p.Status)
	parsed.ApplyPortRule(emptyPortRule)
	return parsed
}

// ContainerName returns the name of the function's container.
func (p *Pod) ContainerName() (name string) { return p.container.Value() }

// ApplyPortRule sets the port and container, and all that follows from them.
func (p *Pod) ApplyPortRule(r *PortSelectionRule) {
	if p.rule == r {
		return
	}
	p.rule, p.port = r, p.containers.FunctionPort(r)
	i := p.containers.functionContainerIndex(r, p.port)
	if i < 0 {
		return
	}
	c := &p.containers[i]
	p.container, p.Info.MaxInflight, p.Info.RunningSince = c.name, c.maxInflight, c.runningSince
	p.Info.Processors = c.processors
	p.Info.WatchdogBehindProxy = p.containers.hasWatchdogBehindProxy(p.port)
	p.Info.OOMKilled = c.oomKilled
	p.Info.CrashLoop = c.crashLoop
	p.setObserverPorts()
	restarts := c.restarts
	p.Info.Failure = c.failure
	// A sidecar may receive the requests first.
	if j := slices.IndexFunc(p.containers, func(c container) bool { return c.listensOn(p.port) }); j >= 0 && j != i {
		p.Info.MaxInflight = cmp.Or(p.containers[j].maxInflight, c.maxInflight)
		p.Info.Processors = p.containers[j].processors
		restarts += p.containers[j].restarts
		p.Info.Failure = cmp.Or(c.failure, p.containers[j].failure)
	}
	p.Info.Failure = cmp.Or(p.Info.Failure, p.containers.sidecarFailure(c))
	p.Info.UID = string(p.UID)
	if restarts > 0 {
		p.Info.UID += "/" + strconv.Itoa(int(restarts))
	}
	why := c.waiting
	if why.IsNormalStartup() && p.failure.Reason != "" && !p.Info.Ready {
		why = p.failure
	}
	p.Info.Reason, p.Info.Message, p.Info.LastExit = why.Reason, why.Message, c.lastExit
}

// WithAddresses returns the pod with the addresses that follow from the settings
// of its function.
func (p *Pod) WithAddresses(spec *function.Spec) function.Pod {
	if ports := [2]int{cmp.Or(spec.Port, p.port), cmp.Or(spec.MetricsPort, defaultMetricsPort)}; p.IP != "" && p.ports != ports {
		p.ports = ports
		p.Info.Addr = net.JoinHostPort(p.IP, strconv.Itoa(ports[0]))
		p.Info.MetricsAddr = net.JoinHostPort(p.IP, strconv.Itoa(ports[1]))
	}
	return p.Info
}

// IsReady reports whether a pod has the condition Ready.
func IsReady(p *corev1.Pod) bool { return hasCondition(p, corev1.PodReady) }

func hasCondition(p *corev1.Pod, condition corev1.PodConditionType) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == condition && c.Status == corev1.ConditionTrue
	})
}

// conditionOf returns a condition of a pod, or an empty one.
func conditionOf(p *corev1.Pod, condition corev1.PodConditionType) corev1.PodCondition {
	if i := slices.IndexFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == condition }); i >= 0 {
		return p.Status.Conditions[i]
	}
	return corev1.PodCondition{}
}

// hasLoadBalancerGate reports whether a load balancer that cannot start a function has added its readiness gate to a pod. That also finds
// those which a Gateway or a TargetGroupBinding configures.
func hasLoadBalancerGate(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.ReadinessGates, func(g corev1.PodReadinessGate) bool {
		return strings.HasPrefix(string(g.ConditionType), "target-health.elbv2.k8s.aws") || g.ConditionType == "cloud.google.com/load-balancer-neg-ready"
	})
}

// ExclusiveAddresses returns the addresses that only this pod has. A pod in the network of its node shares them with
// the kubelet and with callers of NodePorts.
func ExclusiveAddresses(pod *corev1.Pod) (all []netip.Prefix) {
	for _, ip := range pod.Status.PodIPs {
		if address, ok := function.ParsePeer(ip.IP); ok && !pod.Spec.HostNetwork {
			all = append(all, address)
		}
	}
	return all
}
