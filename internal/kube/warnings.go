package kube

import (
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/kube/pods"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// notice is a problem of a function that its owner should fix.
type notice struct{ reason, message string }

func (n notice) event() function.Event {
	return function.Event{Warning: true, Reason: n.reason, Message: n.message}
}

func (v *view) notices(w *workload) (all []notice) {
	if w.hidden {
		all = append(all, notice{"NameTaken", fmt.Sprintf(
			"This StatefulSet is not served because there is also a Deployment %s. Rename one of them.", w.ref)})
	}
	for _, setting := range w.details.invalid {
		all = append(all, notice{"BadSetting", setting.String() + ". The default is used."})
	}
	for _, warning := range function.ConnectorWarnings(w.details.info.Annotations) {
		all = append(all, notice{"NeedsConnector", warning.Text})
	}
	if warning := w.details.containers.PortWarning(w.rule, w.details.metricsPort); warning != "" {
		all = append(all, notice{"PortGuessed", warning})
	}
	if w.details.graceWarning != "" && v.isWatchdog(w) {
		all = append(all, notice{"GraceTooShort", w.details.graceWarning})
	}
	if problem := v.serviceProblem(w); problem != "" {
		all = append(all, notice{"ServiceNotUsed", "Callers of the function's own Service do not start it: " + problem + "."})
	}
	all = append(all, v.readyAtZeroNotices(w)...)
	all = append(all, v.keepNotices(w)...)
	if w.details.probeWarning != "" && len(w.services.Ports) > 0 && w.details.spec.ScaleToZero && v.isWatchdog(w) {
		all = append(all, notice{"ProbeTooSlow", w.details.probeWarning})
	}
	if w.details.drainWarning != "" && v.isWatchdog(w) {
		all = append(all, notice{"WriterStopsLate", w.details.drainWarning})
	}
	all = append(all, w.observerNotices()...)
	all = append(all, w.oomNotices()...)
	all = append(all, w.silentNodeNotices()...)
	w.updateStartNotice()
	if w.startNotice != (notice{}) {
		all = append(all, w.startNotice)
	}
	return all
}

// serviceProblem returns why the setting weir/service has no effect, or "".
func (v *view) serviceProblem(w *workload) string {
	setting := w.details.spec.Service
	if v.servicesChanged == nil && setting != "" && setting != function.NoService {
		return "weir is not allowed to write EndpointSlices; set services.enabled in the values of its chart"
	}
	return w.services.Problem
}

// isWatchdog reports whether a pod of the function is known to be a fwatchdog. During a rollout that adds
// an observer, old pods say nothing about the template.
func (v *view) isWatchdog(w *workload) bool {
	e := v.fleet.Get(w.ref)
	return e != nil && !w.hidden && !w.details.observed && slices.ContainsFunc(e.Pods(), func(p *fleet.Pod) bool { return p.Status().Kind == fleet.Watchdog })
}

// reportNotices reports new notices once. Every instance logs them, but only the leader sends
// Events.
func (v *view) reportNotices(w *workload) {
	notices := v.notices(w)
	if len(notices)+len(w.loggedNotices)+len(w.sentNotices) == 0 {
		return
	}
	for _, n := range notices {
		if !slices.Contains(w.loggedNotices, n) {
			v.log.Warn(n.message, "kind", w.kind, "function", w.ref.String(), "reason", n.reason)
		}
	}
	sent := slices.DeleteFunc(slices.Clone(w.sentNotices), func(n notice) bool { return !slices.Contains(notices, n) })
	for _, n := range notices {
		if !slices.Contains(sent, n) && v.sendEvent(w.objectRef(), n.event()) {
			sent = append(sent, n)
		}
	}
	w.loggedNotices, w.sentNotices = notices, sent
}

// sendPendingNotices sends the Events of all notices that were found while there
// was no leader.
func (v *view) sendPendingNotices() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, ns := range v.namespaces {
		if !v.synced(ns.name) {
			continue
		}
		for _, w := range ns.workloads {
			v.reportNotices(w)
		}
		for _, o := range ns.misconfigured {
			v.reportMisconfigured(o)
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
func (v *view) putMisconfigured(ns *namespaceView, parsed parsedObject) {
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
		v.log.Warn("object is not a function: invalid setting", "error", setting.String())
	}
	v.reportMisconfigured(o)
}

func (v *view) reportMisconfigured(o *misconfiguredObject) {
	if o.reported {
		return
	}
	o.reported = true
	for _, setting := range o.invalid {
		o.reported = v.sendEvent(o.ref, notice{"BadSetting", "Not a function: " + setting.String() + "."}.event()) && o.reported
	}
}

// observerNotices are the notices for a function whose template has an observer.
func (w *workload) observerNotices() (all []notice) {
	if w.details.sleepWarning != "" {
		all = append(all, notice{"WriterStopsLate", w.details.sleepWarning})
	}
	if w.details.preStopWarning != "" {
		all = append(all, notice{"NoPreStopHook", w.details.preStopWarning})
	}
	if spec := &w.details.spec; w.details.observed && spec.Type == function.CPU && spec.Max > spec.Min && w.published != nil && !w.published.ExternallyScaled {
		all = append(all, notice{"HPANeeded", "The function is scaled by cpu, which the sidecar " + contract.ObserverName + " does not measure, " +
			"so weir adds no replicas for it. Create a HorizontalPodAutoscaler, or scale by capacity or rps."})
	}
	return all
}

// oomNotices returns one notice for each recent kill. Its text has the pod and the time, so no two are equal.
func (w *workload) oomNotices() (all []notice) {
	now := time.Now()
	for _, p := range w.pods {
		if kill := p.LastOOMKill(); kill.IsRecent(now) {
			all = append(all, notice{function.OutOfMemory, kill.String()})
		}
	}
	return all
}

// updateStartNotice updates w.startNotice. It stays the same until all pods are ready, although
// Kubernetes reports several reasons in turn, such as ErrImagePull and ImagePullBackOff.
func (w *workload) updateStartNotice() {
	ready := !slices.ContainsFunc(w.pods, func(p *pod) bool { return !p.Info.Ready && !p.Info.Stopping })
	if w.replicas == 0 || ready && w.creation.Reason == "" {
		w.startStage, w.startNotice = "", notice{}
		return
	}
	report := func(stage, message string) {
		if w.startStage != stage {
			w.startStage, w.startNotice = stage, notice{"NotStarted", message}
		}
	}
	for _, p := range w.pods {
		if why := (pods.WaitingReason{Reason: p.Info.Reason, Message: p.Info.Message}); !p.Info.Ready && !p.Info.Stopping && !why.IsNormal() && !p.RestartsAfterCrash() {
			stage := "container"
			if !p.Scheduled {
				stage = "scheduling"
			}
			report(stage, "Pod "+p.Info.Name+" does not start: "+why.Text(p.Info.LastExit))
			return
		}
	}
	if w.creation.Reason != "" {
		report("creation", "Pods cannot be created: "+w.creation.Text(""))
	}
}

// readyAtZeroNotices reports that the setting has no effect.
func (v *view) readyAtZeroNotices(w *workload) []notice {
	const start = "weir/ready-at-zero has no effect: "
	switch {
	case !w.details.spec.ReadyAtZero:
	case v.servicesChanged == nil:
		return []notice{{"ServiceNotUsed", start + "weir is not allowed to write EndpointSlices. Set services.enabled in the values of its chart."}}
	case w.services.ReadyAtZeroUnused:
		return []notice{{"ServiceNotUsed", start + "weir uses no Service of the function. Set weir/service to auto or to the name of a usable Service."}}
	}
	return nil
}
