package kube

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// warning is a problem of a function that its owner should fix.
type warning struct{ reason, message string }

func (n warning) event() function.Event {
	return function.Event{Warning: true, Reason: n.reason, Message: n.message}
}

func (c *objectCache) warnings(w *workload) (all []warning) {
	if w.hidden {
		all = append(all, warning{"NameTaken", fmt.Sprintf(
			"This StatefulSet is not served because there is also a Deployment %s. Rename one of them.", w.ref)})
	}
	for _, setting := range w.config.invalid {
		all = append(all, warning{"BadSetting", setting.String() + ". The" + strings.TrimPrefix(setting.Consequence(), "the") + "."})
	}
	if w.config.spec.Access.NeedsKey && len(w.services.Ports) > 0 {
		all = append(all, warning{"KeysBypassed", function.KeysBypassedText})
	}
	for _, ignored := range function.AnnotationWarnings(w.config.info.Annotations) {
		all = append(all, warning{ignored.Reason, ignored.Text})
	}
	if text := w.config.containers.PortWarning(w.rule, w.config.metricsPort); text != "" {
		all = append(all, warning{"PortGuessed", text})
	}
	if w.config.graceWarning != "" && c.runsFwatchdog(w) {
		all = append(all, warning{"GraceTooShort", w.config.graceWarning})
	}
	if problem := c.serviceProblem(w); problem != "" {
		all = append(all, warning{"ServiceNotUsed", "Callers of the function's own Service do not start it: " + problem + "."})
	}
	all = append(all, c.readyAtZeroWarnings(w)...)
	all = append(all, c.zeroBlockerWarnings(w)...)
	if w.config.probeWarning != "" && len(w.services.Ports) > 0 && w.config.spec.ScaleToZero && c.runsFwatchdog(w) {
		all = append(all, warning{"ProbeTooSlow", w.config.probeWarning})
	}
	if w.config.drainWarning != "" && c.runsFwatchdog(w) {
		all = append(all, warning{"WriterStopsLate", w.config.drainWarning})
	}
	all = append(all, w.observerWarnings()...)
	all = append(all, w.oomWarnings()...)
	all = append(all, w.unreachableNodeWarnings()...)
	w.updateStartWarning()
	if w.startWarning != (warning{}) {
		all = append(all, w.startWarning)
	}
	return all
}

// serviceProblem returns why the setting weir/service has no effect, or "".
func (c *objectCache) serviceProblem(w *workload) string {
	if c.lacksServicePermission(w) {
		return servicesForbiddenBlocker.String()
	}
	return w.services.Problem
}

var servicesForbiddenBlocker = function.ScaleToZeroBlocker{Cause: "weir is not allowed to write EndpointSlices", Remedy: "set services.enabled in the values of its chart"}

// lacksServicePermission reports whether a function asks for its Service, which weir may not use.
func (c *objectCache) lacksServicePermission(w *workload) bool {
	setting := w.config.spec.Service
	return c.servicesChanged == nil && setting != "" && setting != function.NoService
}

// runsFwatchdog reports whether a pod of the function is known to be a fwatchdog. During a rollout that adds
// an observer, old pods say nothing about the template.
func (c *objectCache) runsFwatchdog(w *workload) bool {
	e := c.fleet.Get(w.ref)
	return e != nil && !w.hidden && !w.config.hasObserver && slices.ContainsFunc(e.Pods(), func(p *fleet.Pod) bool { return p.Status().Kind == fleet.KindWatchdog })
}

// reportWarnings reports new warnings once. Every instance logs them, but only the leader sends
// Events.
func (c *objectCache) reportWarnings(w *workload) {
	warnings := c.warnings(w)
	if len(warnings)+len(w.loggedWarnings)+len(w.sentWarnings) == 0 {
		return
	}
	for _, n := range warnings {
		if !slices.Contains(w.loggedWarnings, n) {
			c.log.Warn(n.message, "kind", w.kind, "function", w.ref.String(), "reason", n.reason)
		}
	}
	sent := slices.DeleteFunc(slices.Clone(w.sentWarnings), func(n warning) bool { return !slices.Contains(warnings, n) })
	for _, n := range warnings {
		if !slices.Contains(sent, n) && c.sendEvent(w.objectRef(), n.event()) {
			sent = append(sent, n)
		}
	}
	w.loggedWarnings, w.sentWarnings = warnings, sent
}

// sendPendingWarnings sends the Events of all warnings that were found while there
// was no leader.
func (c *objectCache) sendPendingWarnings() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ns := range c.namespaces {
		if !c.synced(ns.name) {
			continue
		}
		for _, w := range ns.workloads {
			c.reportWarnings(w)
		}
		for _, o := range ns.misconfigured {
			c.reportMisconfigured(o)
		}
	}
}

// misconfiguredObject is an object that is not a function because its weir/function setting is
// invalid.
type misconfiguredObject struct {
	parsedObject
	reported bool
}

// putMisconfigured stores the state of an object that is not a function.
func (c *objectCache) putMisconfigured(ns *namespaceCache, parsed parsedObject) {
	key := keyOf(parsed.ref)
	if len(parsed.invalid) == 0 {
		delete(ns.misconfigured, key)
		return
	}
	if old := ns.misconfigured[key]; old != nil && slices.Equal(old.invalid, parsed.invalid) {
		return
	}
	o := &misconfiguredObject{parsedObject: parsed}
	ns.misconfigured[key] = o
	for _, setting := range parsed.invalid {
		c.log.Warn("object is not a function: invalid setting", "error", setting.String())
	}
	c.reportMisconfigured(o)
}

func (c *objectCache) reportMisconfigured(o *misconfiguredObject) {
	if o.reported {
		return
	}
	o.reported = true
	for _, setting := range o.invalid {
		o.reported = c.sendEvent(o.ref, warning{"BadSetting", "Not a function: " + setting.String() + "."}.event()) && o.reported
	}
}

// observerWarnings are the warnings for a function whose template has an observer.
func (w *workload) observerWarnings() (all []warning) {
	if w.config.sleepWarning != "" {
		all = append(all, warning{"WriterStopsLate", w.config.sleepWarning})
	}
	if w.config.preStopWarning != "" {
		all = append(all, warning{"NoPreStopHook", w.config.preStopWarning})
	}
	if spec := &w.config.spec; w.config.hasObserver && spec.Type == function.ScaleTypeCPU && spec.Max > spec.Min && w.published != nil && !w.published.ExternallyScaled {
		all = append(all, warning{"HPANeeded", "The function is scaled by cpu, which the sidecar " + contract.ObserverName + " does not measure, " +
			"so weir adds no replicas for it. Create a HorizontalPodAutoscaler, or scale by capacity or rps."})
	}
	return all
}

// oomWarnings returns one warning for each recent kill. Its text has the pod and the time, so no two are equal.
func (w *workload) oomWarnings() (all []warning) {
	now := time.Now()
	for _, p := range w.pods {
		if kill := p.LastOOMKill(); kill.IsRecent(now) {
			all = append(all, warning{function.ReasonOutOfMemory, kill.String()})
		}
	}
	return all
}

// updateStartWarning updates w.startWarning. It stays the same until all pods are ready, although
// Kubernetes reports several reasons in turn, such as ErrImagePull and ImagePullBackOff.
func (w *workload) updateStartWarning() {
	ready := !slices.ContainsFunc(w.pods, func(p *pod) bool { return !p.Info.Ready && !p.Info.Stopping })
	if w.replicas == 0 || ready && w.creationFailure.Reason == "" {
		w.startStage, w.startWarning = "", warning{}
		return
	}
	report := func(stage, message string) {
		if w.startStage != stage {
			w.startStage, w.startWarning = stage, warning{"NotStarted", message}
		}
	}
	for _, p := range w.pods {
		if why := (pods.WaitingReason{Reason: p.Info.Reason, Message: p.Info.Message}); !p.Info.Ready && !p.Info.Stopping && !why.IsNormalStartup() && !p.RestartsAfterCrash() {
			stage := "container"
			state := " does not start: "
			if p.Info.Unscheduled {
				stage = "scheduling"
			}
			if why.Reason == function.ReasonUnschedulable {
				state = " waits for a node: "
			}
			report(stage, "Pod "+p.Info.Name+state+why.Text(p.Info.LastExit))
			return
		}
	}
	if w.creationFailure.Reason != "" {
		report("creation", "Pods cannot be created: "+w.creationFailure.Text(""))
	}
}

// readyAtZeroWarnings reports that the setting has no effect.
func (c *objectCache) readyAtZeroWarnings(w *workload) []warning {
	const start = "weir/ready-at-zero has no effect: "
	switch {
	case !w.config.spec.ReadyAtZero:
	case c.servicesChanged == nil:
		return []warning{{"ServiceNotUsed", start + "weir is not allowed to write EndpointSlices. Set services.enabled in the values of its chart."}}
	case w.services.ReadyAtZeroUnused:
		return []warning{{"ServiceNotUsed", start + "weir uses no Service of the function. Set weir/service to auto or to the name of a usable Service."}}
	}
	return nil
}
