package pods

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/weir-run/weir/internal/kube/manifest"
)

// endpointPropagationDelay is how long the nodes need to notice that a pod is no longer ready.
const endpointPropagationDelay = 2 * time.Second

// drainTimesOf returns the function's container, and how long a fwatchdog in it takes to stop, or nil if that is not known.
func drainTimesOf(template *corev1.PodTemplateSpec) (*corev1.Container, *manifest.DrainTimes) {
	i := FunctionContainerIndex(template.Annotations, template.Spec.Containers)
	if i < 0 {
		return nil, nil
	}
	c := &template.Spec.Containers[i]
	return c, manifest.DrainTimesOf(envMap(c))
}

// GracePeriodWarning returns a text if a fwatchdog with these settings may drain for
// longer than the pod's terminationGracePeriodSeconds.
func GracePeriodWarning(template *corev1.PodTemplateSpec) string {
	_, drain := drainTimesOf(template)
	grace := corev1.DefaultTerminationGracePeriodSeconds * time.Second
	if seconds := template.Spec.TerminationGracePeriodSeconds; seconds != nil {
		grace = time.Duration(*seconds) * time.Second
	}
	if drain == nil || drain.Total() <= grace {
		return ""
	}
	return fmt.Sprintf("terminationGracePeriodSeconds is %v, but fwatchdog may drain for %v: healthcheck_interval %v + shutdown_timeout %v + kill_grace %v. "+
		"Requests that take longer than the grace period are aborted. Increase the grace period or decrease these settings.",
		grace, drain.Total(), drain.Interval, drain.Shutdown, drain.KillGrace)
}

// ProbeWarning returns a text if a stopping fwatchdog may close its port before its readiness probe has
// failed. Connections to the Service that arrive in between are refused. It returns "" if a setting is
// not known.
func ProbeWarning(template *corev1.PodTemplateSpec) string {
	c, drain := drainTimesOf(template)
	if drain == nil {
		return ""
	}
	const advice = "Requests to the Service may fail when the function is scaled to zero. Use an HTTP probe of fwatchdog with periodSeconds: 2 and failureThreshold: 1."
	probe := c.ReadinessProbe
	if probe == nil {
		return "The container has no readinessProbe. " + advice
	}
	delay := time.Duration(cmp.Or(probe.PeriodSeconds, 10)*cmp.Or(probe.FailureThreshold, 3)) * time.Second
	if delay+endpointPropagationDelay > drain.Interval {
		return fmt.Sprintf("The readinessProbe needs up to %v to fail (periodSeconds × failureThreshold), and Kubernetes %v to apply this, but fwatchdog accepts connections for only %v while it stops (healthcheck_interval). %s", delay, endpointPropagationDelay, drain.Interval, advice)
	}
	return ""
}

// PreStopWarning returns a text if the application of an observed pod may stop while it is still an endpoint.
func PreStopWarning(template *corev1.PodTemplateSpec) string {
	i := FunctionContainerIndex(template.Annotations, template.Spec.Containers)
	if i < 0 || observerPort(&template.Spec) == 0 {
		return ""
	}
	c := &template.Spec.Containers[i]
	if c.Lifecycle != nil && c.Lifecycle.PreStop != nil || mayBeWatchdog(*c) { // fwatchdog drains by itself
		return ""
	}
	return fmt.Sprintf("The container %s has no preStop hook, so it stops while its Service still sends connections to it. "+
		"These fail when the function is scaled down. Add lifecycle.preStop.sleep.seconds: 5, as weir inject does.", c.Name)
}

const singleWriterOverlapWarning = "The workload has one writer, but %s. After an eviction or deletion, the old pod then runs beside its replacement, which can lose data. %s"

// PreStopSleepWarning returns a text if a container beside the observer sleeps before it stops. It is for one writer.
func PreStopSleepWarning(pod *corev1.PodSpec) string {
	for _, c := range pod.Containers {
		if l := c.Lifecycle; l != nil && l.PreStop != nil && l.PreStop.Sleep != nil && l.PreStop.Sleep.Seconds > 0 && observerPort(pod) != 0 {
			return fmt.Sprintf(singleWriterOverlapWarning, "the container "+c.Name+" has a preStop sleep",
				"Run weir inject on it again, which removes the sleep that it has added. Remove a sleep of your own by hand.")
		}
	}
	return ""
}

// DrainWarning returns a text if a fwatchdog with these settings waits before it stops its handler. It is for one writer.
func DrainWarning(template *corev1.PodTemplateSpec) string {
	if _, drain := drainTimesOf(template); drain != nil && drain.Interval > 0 {
		return fmt.Sprintf(singleWriterOverlapWarning, fmt.Sprintf("fwatchdog keeps serving for %v after it is told to stop", drain.Interval),
			"Set healthcheck_interval to 0, unless two pods can share the data.")
	}
	return ""
}
