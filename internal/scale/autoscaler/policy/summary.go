package policy

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// Summary explains the Decision. Explain has the whole calculation.
func (d Decision) Summary(s SummaryContext) Summary {
	if headline := d.headlineWithoutLoad(s); headline != "" {
		return Summary{Headline: headline}
	}
	if len(s.LostNodes) > 0 && d.Wanted > 0 {
		return d.unreachableNodeSummary(s)
	}
	m := d.runningSummary(s)
	m.Add("Not counted", d.uncountedText())
	m.Add("Remedy", d.remedy())
	d.addStartDelays(&m, s)
	return m
}

// headlineWithoutLoad is for the states in which the amount of load does not matter. Otherwise it is empty.
func (d Decision) headlineWithoutLoad(s SummaryContext) string {
	if s.OldPod != "" && d.Reason != ReasonStopped {
		return "no pod starts until the old pod " + s.OldPod + " has ended"
	}
	switch d.Reason {
	case "":
		return "no decision yet; the first one follows in a second"
	case ReasonFixedReplicas:
		return "runs outside of weir, which does not scale it"
	case ReasonStopped:
		return "stopped by its owner (" + contract.SettingName("weir/stopped") + ")"
	case ReasonIdle:
		if d.Replicas > 0 {
			return "keeps " + format.Replicas(d.Replicas) + " to hibernate after " + format.Duration(d.Idle) + " without requests"
		}
		return "scaling to zero after " + format.Duration(d.Idle) + " without requests"
	case ReasonAtZero:
		if s.Open > 0 || d.Backlog > 0 {
			return "starting from zero for waiting requests"
		}
		return "scaled to zero until the next request"
	case ReasonWake:
		if d.Dependents.Wakes {
			return "starting " + format.Replicas(d.Replicas) + ", " + d.Dependents.Describe()
		}
		return "starting " + format.Replicas(d.Replicas) + " for waiting requests"
	case ReasonSchedule:
		return "starting " + format.Replicas(d.Replicas) + " on schedule"
	}
	switch {
	case d.From == 0:
		return "starting " + format.Replicas(d.Replicas) + " because scale to zero is off"
	case s.Failure != "" && d.Started == 0 && s.Crashed:
		return "no replica runs after a crash: " + s.Failure
	case s.Failure != "" && d.Started == 0:
		return "no replica can start: " + s.Failure
	}
	return ""
}

// runningSummary is for a function that has replicas and keeps some.
func (d Decision) runningSummary(s SummaryContext) (m Summary) {
	count := format.Replicas(d.Replicas)
	switch {
	case d.Reason == ReasonZeroBlocked || d.Wanted == 0:
		m.Headline = d.surplusHeadline() + " because " + d.scaleDownBlocker()
		m.Add("Load", "no requests for "+format.Duration(d.Idle))
	case d.Reason == ReasonExternallyScaled:
		m.Headline = count + ", set by another autoscaler"
		m.Add("Next", d.scaleToZeroCountdown())
	case d.Reason == ReasonNoData, d.Reason == ReasonPodMetricsMissing && !d.trace.loadKnown:
		m.Headline = d.surplusHeadline() + " because no replica reports its load"
	case !d.trace.loadKnown:
		m.Headline = count + ", the minimum"
		m.Add("Load", "unknown because no replica reports metrics")
	case d.trace.unhealthy > 0 && d.trace.extra > 0:
		m = d.unhealthySummary()
	default:
		return d.summaryWithConstraints(s)
	}
	if s.WaitsFor != "" {
		m.OverrideHeadline(waitHeadline(s.WaitsFor))
	}
	return m
}

// summaryWithConstraints leads with whatever makes the replicas differ from those that the load needs.
func (d Decision) summaryWithConstraints(s SummaryContext) Summary {
	m, needed := d.loadSummary(s)
	count, needs, next := format.Replicas(d.Replicas), "needs "+format.Replicas(needed), d.scaleToZeroCountdown()
	if s.WaitsFor != "" {
		needs += " for lack of " + s.WaitsFor.DisplayName()
	}
	switch {
	case needed > d.Replicas && d.Replicas == d.Max:
		m.Headline = fmt.Sprintf("%s, but the maximum is %d", needs, d.Max)
		if s.MaxAdvice != "" {
			m.Headline += " until you set " + contract.SettingName("weir/max")
			m.Add("Copies", s.MaxAdvice)
		}
	case needed > d.Replicas:
		m.Headline = fmt.Sprintf("%s, and gets %d in this step", needs, d.Replicas)
	case needed == d.Replicas:
	case d.Replicas > d.Min:
		m.Headline = d.surplusHeadline() + " " + d.surplusReason()
		m.Add("Needed", format.Replicas(max(1, needed)))
	case d.Min == 1 && d.BusyReason != "":
		m.Headline = "kept awake because " + d.BusyReason
	case d.Min == 1 && d.IdleAfter > 0 && d.Dependents.AnyAwake():
		m.Headline = count + ", " + d.Dependents.Describe()
	case next != "":
		m.Headline, next = next+" unless it is used", ""
	default:
		m.Headline = count + ", the minimum"
	}
	m.Add("Next", next)
	switch {
	case s.WaitsFor == "":
	case needed > d.Replicas:
		m.Headline += "; " + s.WaitsFor.Remedy()
	default:
		m.OverrideHeadline(waitHeadline(s.WaitsFor))
	}
	return m
}

// lightLoad is the number of requests below which the digits tell a reader nothing.
const lightLoad = 0.1

// loadSummary describes the load, and returns the replicas that it needs. It prefers the present load, which the
// reader can see elsewhere, to an average that leads to the same replicas. Without load, there is no headline.
func (d Decision) loadSummary(s SummaryContext) (m Summary, needed int) {
	load, extra, window := d.Stable, d.ExtraStable, "minute"
	needed = d.stableReplicas()
	if d.InPanicMode && d.panicReplicas() > needed {
		load, extra, needed = d.Panic, d.ExtraPanic, d.panicReplicas()
		window = fmt.Sprintf("%g seconds", PanicWindow.Seconds())
	}
	now := d.ReplicasForCurrentLoad()
	present := now == needed || max(now, needed) <= d.Min
	if present {
		load, extra, needed = d.Load, d.Extra, now
	}
	if needed <= 1 && load+extra < negligibleLoad {
		m.Add("Load", d.idleCause(s))
		return m, 0
	}
	if load < negligibleLoad {
		load = 0
	}
	forLoad := replicasFor(load, d.Target)
	shown, target := roundForDisplay(load, d.Target, 0)
	total := formatLoad(shown, d.Type, "at once")
	switch isLight := needed == 1 && load < lightLoad && extra < negligibleLoad && d.Type != function.ScaleTypeCPU; {
	case present && isLight:
		m.Headline = "1 replica for a light load"
		m.Add("Load", "less than "+formatLoad(lightLoad, d.Type, "at once"))
	case present:
		m.Headline = format.Replicas(needed) + " for " + total
		m.Add("Load", d.currentLoadText(shown))
	default:
		m.Headline = format.Replicas(needed) + " for the load of the last " + window
		m.Add("Load", "on average "+total+" in the last "+window)
	}
	m.Add("Target", formatNumber(target)+" per replica")
	if forLoad < needed {
		filled, _ := roundForDisplay(load/d.Target+extra, 1, 1)
		m.Headline = format.Replicas(needed) + " to fit all running and waiting requests"
		m.Add("Capacity", "running and waiting requests fill "+formatNumber(filled)+format.Plural(filled, " replica", " replicas"))
	}
	return m, needed
}

// currentLoadText describes the present load, rounded to shown, with its parts.
func (d Decision) currentLoadText(shown float64) string {
	b := d.trace
	switch onlyRunning := b.waiting < negligibleLoad && !b.rejected; {
	case d.Type == function.ScaleTypeRPS, d.Type == function.ScaleTypeCPU, onlyRunning && shown == math.Trunc(shown):
		return formatLoad(shown, d.Type, "running")
	case onlyRunning:
		return "on average " + formatLoad(shown, d.Type, "running")
	}
	running, waiting := roundLoadComponent(b.running), roundLoadComponent(b.waiting)
	parts := []string{formatLoad(running, d.Type, "running")}
	switch {
	case running == 0:
		parts[0] = formatLoad(waiting, d.Type, "waiting")
	case waiting > 0:
		parts = append(parts, formatNumber(waiting)+" waiting")
	}
	if b.rejected {
		parts = append(parts, "some rejected")
	}
	text := strings.Join(parts, " and ")
	switch {
	case formatNumber(running+waiting) == formatNumber(shown):
		return text
	case !b.rejected && math.Abs(b.running+b.waiting-d.Load) < 1e-6:
		return formatLoad(shown, d.Type, "running or waiting") // the rounded parts would not add up
	}
	return text + format.Plural(running+waiting, " counts as ", " count as ") + formatNumber(shown)
}

// idleCause describes a function without load.
func (d Decision) idleCause(s SummaryContext) string {
	switch {
	case s.Open > 0:
		return strconv.Itoa(s.Open) + format.Plural(s.Open, " request or connection open", " requests or connections open")
	case d.IdleAfter > 0 && d.trace.idleSinceSchedule:
		return "no requests since the scheduled wake-up " + format.Duration(d.Idle) + " ago"
	case d.IdleAfter > 0 && s.NeededBy != "" && d.scaleToZeroCountdown() == "":
		return "needed by " + s.NeededBy
	case d.IdleAfter > 0 && s.NeededBy != "":
		return "needed by " + s.NeededBy + " " + format.Duration(d.Idle) + " ago"
	case d.scaleToZeroCountdown() != "":
		return "no requests for " + format.Duration(d.Idle)
	case d.Type == function.ScaleTypeCPU:
		return "no CPU in use"
	case d.Type == function.ScaleTypeRPS:
		return "no new requests"
	}
	return "no requests running"
}

// scaleToZeroCountdown says when an idle function is scaled to zero. It is empty between two requests of a busy one.
func (d Decision) scaleToZeroCountdown() string {
	idle := format.RoundToSeconds(d.Idle)
	if idle < 2*TickInterval || idle >= d.IdleAfter || d.Started == 0 || d.trace.zeroBlocked || d.Dependents.AnyAwake() {
		return ""
	}
	if d.Hibernates {
		return "hibernates in " + format.Duration(d.IdleAfter-idle)
	}
	return "scales to zero in " + format.Duration(d.IdleAfter-idle)
}

// surplusHeadline begins the headline for replicas that the present load does not explain.
func (d Decision) surplusHeadline() string {
	if d.Replicas > d.From {
		return "scales up to " + format.Replicas(d.Replicas)
	}
	return "keeps " + format.Replicas(d.Replicas)
}

// surplusReason says why there are more replicas than the load and the minimum need.
func (d Decision) surplusReason() string {
	switch b := d.trace; {
	case d.Replicas > d.Wanted:
		return "because " + d.scaleDownBlocker()
	case b.working:
		return "because " + cmp.Or(d.BusyReason, "they work")
	case b.keptAtStart:
		return "while requests come (SlimFaas/ReplicasAtStart)"
	case b.downWindow > 0:
		return "because they were needed in the last " + format.Duration(b.downWindow) + " (" + contract.SettingName("weir/down-window") + ")"
	case b.reserve > 0:
		return d.retentionText()
	case b.keptByHalving > 0:
		return "because one step removes at most half"
	case d.scaleToZeroCountdown() != "" && d.IdleAfter-d.Idle < b.panicLeft:
		return "in case the load rises"
	default:
		return "for another " + format.Duration(max(TickInterval, b.panicLeft)) + " in case the load rises"
	}
}

func (d Decision) scaleDownBlocker() string {
	if d.trace.blocker != "" {
		return d.trace.blocker
	}
	switch d.Reason {
	case ReasonPodMetricsMissing:
		return "the load of " + format.Replicas(d.UnreadPods) + " is unknown"
	case ReasonNotAllPodsRead:
		return "weir has not read the load of every replica yet"
	case ReasonPeerUnreachable:
		return "another instance of weir does not respond"
	case ReasonUnready:
		return "scaling down could cut off a request"
	}
	return cmp.Or(d.ZeroBlocker, NoWatchdogBlocker).Cause
}

// remedy says how to remove the scaleDownBlocker, or is empty.
func (d Decision) remedy() string {
	switch d.Reason {
	case ReasonUnready:
		return d.DrainAdvice
	case ReasonZeroBlocked:
		return cmp.Or(d.ZeroBlocker, NoWatchdogBlocker).Remedy
	}
	return ""
}

// addStartDelays names the replicas and the dependency that have not started. That becomes the headline, unless the start
// is normal.
func (d Decision) addStartDelays(m *Summary, s SummaryContext) {
	switch missing := min(d.From, d.Replicas) - d.Started; {
	case missing <= 0:
	case s.OldProcess != "":
		m.OverrideHeadline("requests wait until the old replica " + s.OldProcess + " has stopped")
	case s.StartReason != "" && s.Crashed:
		m.OverrideHeadline(format.Replicas(missing) + format.Plural(missing, " waits", " wait") + " for a restart after a crash (" + s.StartReason + ")")
	case s.StartReason != "":
		m.OverrideHeadline(format.Replicas(missing) + format.Plural(missing, " has", " have") + " not started (" + s.StartReason + ")")
	default:
		m.Add("Starting", format.Replicas(missing))
	}
	m.Add("Start timeout", d.startCountdown())
	if s.AwaitedDependency != "" {
		m.OverrideHeadline("requests wait for the dependency " + s.AwaitedDependency + " to start")
	}
}

// waitHeadline is the headline while requests wait for r.
func waitHeadline(r contract.Resource) string {
	return "requests wait for " + r.DisplayName() + "; " + r.Remedy()
}
