package pods

import (
	"slices"
	"strconv"
	"strings"
	"time"
	"unique"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/manifest"
)

// container is a container that runs as long as its pod.
type container struct {
	name  unique.Handle[string]
	ports []containerPort
	// native: it is an init container that keeps running.
	native bool
	// isDefault: the annotation for kubectl names it.
	isDefault bool
	// hasSettings: it has a variable that only functions have.
	hasSettings bool
	// mayBeWatchdog: see the function of that name.
	mayBeWatchdog bool
	// hasProbe: it has a readiness or startup probe.
	hasProbe    bool
	maxInflight int
	processors  int // the CPU limit, rounded up

	// The state of the container is empty in a template.
	ready     bool
	restarts  int32
	crashLoop function.CrashLoop
	waiting   WaitingReason
	lastExit  string
	failure   string // see podFailure
	// oomKilled: see oomKillTime.
	oomKilled    time.Time
	lastCrash    crash
	runningSince time.Time
}

// Containers has the ordinary containers and then the native sidecars: the order in which Kubernetes
// looks for a named port. The observer is not among them.
type Containers []container

// ContainersOf reads the containers of a pod or template with these annotations.
func ContainersOf(annotations map[string]string, ordinary, init []corev1.Container) Containers {
	all := make(Containers, 0, len(ordinary))
	add := func(c *corev1.Container, native bool) {
		all = append(all, container{
			name: unique.Make(c.Name), ports: portsOf(c), native: native, maxInflight: maxInflight(c.Env),
			isDefault:   c.Name != "" && c.Name == annotations[defaultContainerKey],
			hasProbe:    c.ReadinessProbe != nil || c.StartupProbe != nil,
			processors:  int(c.Resources.Limits.Cpu().Value()),
			hasSettings: hasFunctionEnvVars(c), mayBeWatchdog: mayBeWatchdog(*c),
		})
	}
	for i := range ordinary {
		if !isObserver(ordinary[i]) {
			add(&ordinary[i], false)
		}
	}
	for i := range init {
		if policy := init[i].RestartPolicy; policy != nil && *policy == corev1.ContainerRestartPolicyAlways {
			add(&init[i], true)
		}
	}
	return all
}

// inheritCPULimit gives the limit of the whole pod to the containers that have none, as the kubelet does. pod may be nil.
func (all Containers) inheritCPULimit(pod *corev1.ResourceRequirements) {
	if pod == nil {
		return
	}
	for i := range all {
		if all[i].processors == 0 {
			all[i].processors = int(pod.Limits.Cpu().Value())
		}
	}
}

func hasFunctionEnvVars(c *corev1.Container) bool {
	return slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool {
		return e.Name == "fprocess" || e.Name == "max_inflight" || e.Name == manifest.NameVariable
	})
}

// Kubernetes does not mark ordinary containers as sidecars, so their names are the last resort.
var (
	// proxySidecarNames are in the names of sidecars that may receive the function's requests.
	proxySidecarNames = []string{"proxy", "sidecar", "envoy", "nginx"}
	// helperSidecarNames are in the names of sidecars that do not: meshes intercept connections to the
	// function's own port, and the others collect logs, metrics or secrets.
	helperSidecarNames = []string{"linkerd", "istio", "kuma", "daprd", "cloudsql", "exporter", "fluent", "fluentd", "fluentbit",
		"filebeat", "promtail", "vector", "otel", "vault", "log", "logs", "logger"}
)

// hasWord reports whether one of the words is a part of a name, between hyphens.
func hasWord(name string, words []string) bool {
	for word := range strings.SplitSeq(name, "-") {
		if slices.Contains(words, word) {
			return true
		}
	}
	return false
}

func (c *container) isHelperSidecar() bool { return hasWord(c.name.Value(), helperSidecarNames) }
func (c *container) isSidecar() bool {
	return c.isHelperSidecar() || hasWord(c.name.Value(), proxySidecarNames)
}

// find returns the index of the first ordinary container that passes the earliest test, or else 0. It
// returns -1 if there is no container.
func (all Containers) find(tests ...func(*container) bool) (index int) {
	for _, test := range tests {
		for i := range all {
			if !all[i].native && test(&all[i]) {
				return i
			}
		}
	}
	return min(len(all), 1) - 1
}

// defaultIndex returns the index of the default container, or else of the one that is first in the template.
// Others may have been injected before it.
func (all Containers) defaultIndex(r *PortSelectionRule) int {
	return all.find(
		func(c *container) bool { return c.isDefault },
		func(c *container) bool { return c.name.Value() == r.firstContainer },
	)
}

// functionContainerIndex returns the index of the function's own container. port is the function's port, or 0
// while it is not known.
func (all Containers) functionContainerIndex(r *PortSelectionRule, port int) int {
	first := all.defaultIndex(r)
	return all.find(
		func(c *container) bool { return c.isDefault },
		func(c *container) bool { return c.hasSettings },
		func(c *container) bool { return c.listensOn(port) && !c.isSidecar() },
		func(c *container) bool { return c.name.Value() == r.workload },
		func(c *container) bool { return c == &all[first] && !c.isSidecar() },
		func(c *container) bool { return !c.isSidecar() },
		func(c *container) bool { return c.listensOn(port) },
		func(c *container) bool { return c == &all[first] },
	)
}

// hasWatchdogBehindProxy reports whether the function's port may belong to a container that forwards to fwatchdog in another.
func (all Containers) hasWatchdogBehindProxy(port int) bool {
	return len(all) > 1 && slices.ContainsFunc(all, func(c container) bool {
		if !c.mayBeWatchdog || c.listensOn(port) {
			return false
		}
		return len(c.ports) > 0 || port != defaultPort // a fwatchdog need not declare its port
	})
}

// FunctionContainerIndex returns the index of the function's container in a template, as far as that
// follows without its settings and Services. It returns -1 if there is none.
func FunctionContainerIndex(annotations map[string]string, ordinary []corev1.Container) (index int) {
	all := ContainersOf(annotations, ordinary, nil)
	i := all.functionContainerIndex(emptyPortRule, all.FunctionPort(emptyPortRule))
	if observer := slices.IndexFunc(ordinary, isObserver); observer >= 0 && observer <= i {
		i++
	}
	return i
}

// readContainerStatuses adds the state of each container. It returns why the first one that fails does not run.
func (all Containers) readContainerStatuses(status *corev1.PodStatus) (failure WaitingReason) {
	for i := range all {
		c := &all[i]
		c.failure = podFailure(status, c.name.Value())
		statuses := status.ContainerStatuses
		if c.native {
			statuses = status.InitContainerStatuses
		} else {
			c.waiting, c.lastExit = waitingReasonOf(status, c.name.Value())
		}
		for j := range statuses {
			s := &statuses[j]
			if s.Name != c.name.Value() {
				continue
			}
			c.ready, c.restarts, c.oomKilled, c.lastCrash = s.Ready, s.RestartCount, oomKillTime(s), lastCrashOf(s)
			c.crashLoop = crashLoopOf(s)
			if running := s.State.Running; running != nil {
				c.runningSince = running.StartedAt.Time
			}
			if w := s.State.Waiting; w != nil && failure.Reason == "" && !(WaitingReason{Reason: w.Reason}).IsNormalStartup() {
				failure = WaitingReason{w.Reason, "container " + s.Name + ": " + w.Message}
			}
		}
	}
	return failure
}

// maxInflight reads max_inflight as of-watchdog does. It returns 0 if there is no limit, or if
// the value comes from a ConfigMap or Secret.
func maxInflight(env []corev1.EnvVar) (limit int) {
	for _, e := range env {
		if e.Name == "max_inflight" {
			limit, _ = strconv.Atoi(e.Value)
		}
	}
	return max(0, limit)
}

// envMap returns the environment of a container. A value that comes from elsewhere, such as a
// ConfigMap, is the reference $(NAME), which is no valid number or duration.
func envMap(c *corev1.Container) map[string]string {
	env := make(map[string]string, len(c.Env))
	for _, e := range c.Env {
		env[e.Name] = e.Value
		if e.ValueFrom != nil {
			env[e.Name] = "$(" + e.Name + ")"
		}
	}
	return env
}
