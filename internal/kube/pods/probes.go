package pods

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// pendingProbeChecks returns the startup and readiness probes of a pod's containers, including sidecars, that
// the kubelet has not seen pass. It returns nil if there are none. The observer does not count, so a pod that
// waits only for it has sufficient checks without any pending one.
func pendingProbeChecks(p *corev1.Pod) *function.ReadinessChecks {
	if IsReady(p) {
		return nil
	}
	observerUnready := waitsForObserver(p)
	checks := function.ReadinessChecks{Sufficient: len(p.Spec.ReadinessGates) == 0 || observerUnready}
	containers := slices.DeleteFunc(longRunningContainers(&p.Spec), isObserver)
	statuses := slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
	originals, observed := probesBeforeIstio(containers), observerPort(&p.Spec) != 0
	for i := range containers {
		c := &containers[i]
		var status corev1.ContainerStatus
		if j := slices.IndexFunc(statuses, func(s corev1.ContainerStatus) bool { return s.Name == c.Name }); j >= 0 {
			status = statuses[j]
		}
		if status.Ready {
			continue
		}
		if status.State.Running == nil { // its postStart hook may still run
			checks.Sufficient = false
		}
		if status.Started == nil || !*status.Started {
			addProbeCheck(&checks, "startupProbe", c.StartupProbe, c, originals, observed)
		}
		addProbeCheck(&checks, "readinessProbe", c.ReadinessProbe, c, originals, observed)
	}
	if len(checks.Pending) == 0 && checks.Awaited == "" && !(observerUnready && checks.Sufficient) {
		return nil
	}
	return &checks
}

// addProbeCheck adds a probe of container c, which may be nil.
func addProbeCheck(checks *function.ReadinessChecks, field string, probe *corev1.Probe, c *corev1.Container, originals map[string]corev1.ProbeHandler, observed bool) {
	if probe == nil {
		return
	}
	// of-watchdog has fwatchdog's paths too, and passes them before its handler listens.
	get := probe.HTTPGet
	own := get != nil && (isWatchdogProbe(get) || isWatchdogProbe(originals[get.Path].HTTPGet))
	if own && !observed {
		checks.Sufficient = false
		return
	}
	check, ok := checkFromProbe(probe, c)
	check.Name, check.NeedsWatchdog = "the "+field+" of container "+c.Name, own
	if !ok {
		checks.Awaited, checks.Sufficient = cmp.Or(checks.Awaited, check.Name), false
		return
	}
	if check.Scheme == "" && probe.InitialDelaySeconds > 0 {
		checks.Sufficient = false // an open port says little, so the delay may be what counts
	}
	checks.Pending = append(checks.Pending, check)
}

// checkFromProbe returns false for a probe that is left to the kubelet: exec, gRPC, one of another host or an
// unknown port, and one that must pass several times.
func checkFromProbe(probe *corev1.Probe, c *corev1.Container) (check function.ReadinessCheck, ok bool) {
	check.Timeout = time.Duration(max(probe.TimeoutSeconds, 1)) * time.Second
	switch get, tcp := probe.HTTPGet, probe.TCPSocket; {
	case get != nil && get.Host == "":
		check.Port, check.Path = probePort(get.Port, c), get.Path
		check.Scheme = cmp.Or(strings.ToLower(string(get.Scheme)), "http")
		for _, h := range get.HTTPHeaders {
			if strings.Contains(h.Value, "\n") {
				return check, false
			}
			check.Header += h.Name + ": " + h.Value + "\n"
		}
	case tcp != nil && tcp.Host == "":
		check.Port = probePort(tcp.Port, c)
	}
	return check, check.Port > 0 && probe.SuccessThreshold <= 1
}

// probePort returns 0 for a name that the container does not have.
func probePort(port intstr.IntOrString, c *corev1.Container) int {
	if port.Type == intstr.Int {
		return int(port.IntVal)
	}
	for _, p := range c.Ports {
		if p.Name == port.StrVal {
			return int(p.ContainerPort)
		}
	}
	number, _ := strconv.Atoi(port.StrVal)
	return number
}

// isWatchdogProbe reports whether get, which may be nil, requests one of fwatchdog's own paths.
func isWatchdogProbe(get *corev1.HTTPGetAction) bool {
	if get == nil || get.Host != "" {
		return false
	}
	path, _, _ := strings.Cut(get.Path, "?")
	path = "/" + strings.TrimPrefix(path, "/")
	return path == contract.ReadyPath || path == contract.HealthPath
}

// probesBeforeIstio returns the probes that Istio has redirected to its sidecar, by their new path.
func probesBeforeIstio(containers []corev1.Container) (originals map[string]corev1.ProbeHandler) {
	for i := range containers {
		for _, e := range containers[i].Env {
			if e.Name == "ISTIO_KUBE_APP_PROBERS" {
				_ = json.Unmarshal([]byte(e.Value), &originals) // if it is invalid, the probes count as they are
			}
		}
	}
	return originals
}
