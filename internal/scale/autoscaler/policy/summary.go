package policy

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// Summary explains the Decision with the sentence of the rule that has won, or else with the load.
func (d Decision) Summary(s SummaryContext) Summary {
	switch hasFailed := s.Failure != "" && d.Started == 0; {
	case s.OldPod != "" && d.Reason != ReasonStopped:
		return Summary{Headline: "no pod starts until the old pod " + s.OldPod + " has ended"}
	case d.Reason == "":
		return Summary{Headline: "no decision yet; the first one follows in a second"}
	case d.why.form == formAlone:
		return Summary{Headline: d.why.text}
	case hasFailed && s.Crashed:
		return Summary{Headline: "no replica runs after a crash: " + s.Failure}
	case hasFailed:
		return Summary{Headline: "no replica can start: " + s.Failure}
	case len(s.LostNodes) > 0 && d.Wanted > 0:
		return d.unreachableNodeSummary(s)
	}
	m := d.runningSummary(s)
	m.Add("Not counted", d.parts.uncounted)
	m.Add("Remedy", d.Remedy())
	d.addStartDelays(&m, s)
	return m
}

// ruleText is the sentence of the rule that has won, or empty.
func (d Decision) ruleText() string {
	switch {
	case d.why.text == "" || d.why.form != formClause:
		return d.why.text
	case d.Replicas > d.From:
		return "scales up to " + format.Replicas(d.Replicas) + " " + d.why.text
	}
	return "keeps " + format.Replicas(d.Replicas) + " " + d.why.text
}

// wouldSleep reports whether the function would be scaled to zero if nothing prevented that.
func (d Decision) wouldSleep() bool { return d.Reason == ReasonZeroBlocked || d.Wanted == 0 }

// runningSummary is for a function that has replicas and keeps some.
func (d Decision) runningSummary(s SummaryContext) Summary {
	m := Summary{Headline: d.ruleText()}
	switch {
	case d.wouldSleep():
		m.Add("Load", "no requests for "+format.Duration(d.Idle))
	case d.why.form == formHeadline:
		m.Add("Next", d.sleepCountdown())
	case d.parts.known:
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
	count, needs, next := format.Replicas(d.Replicas), "needs "+format.Replicas(needed), d.sleepCountdown()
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
		m.Headline = d.ruleText()
		m.Add("Needed", format.Replicas(max(1, needed)))
	case d.Min == 1 && d.BusyReason != "":
		m.Headline = "kept awake because " + d.BusyReason
	case d.Min == 1 && d.IdleAfter > 0 && d.Dependents.AnyAwake():
		m.Headline = count + ", " + d.Dependents.Describe()
	case next != "":
		m.Headline, next = next+" unless it is used", ""
	default:
		m.Headline = count + ", the minimum"
		if d.Min > 1 {
			m.Add("Copies", s.MaxAdvice)
		}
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
	load, extra, window := d.Stable, d.extra.stable, "minute"
	needed = d.stableReplicas()
	if d.InPanicMode && d.panicReplicas() > needed {
		load, extra, needed = d.Panic, d.extra.panic, d.panicReplicas()
		window = fmt.Sprintf("%g seconds", PanicWindow.Seconds())
	}
	now := d.ReplicasForCurrentLoad()
	present := now == needed || max(now, needed) <= d.Min
	if present {
		load, extra, needed = d.Load, d.extra.now, now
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
	b := d.parts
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
	case d.IdleAfter > 0 && d.sleep.idleSinceSchedule:
		return "no requests since the scheduled wake-up " + format.Duration(d.Idle) + " ago"
	case d.IdleAfter > 0 && s.NeededBy != "" && d.sleepCountdown() == "":
		return "needed by " + s.NeededBy
	case d.IdleAfter > 0 && s.NeededBy != "":
		return "needed by " + s.NeededBy + " " + format.Duration(d.Idle) + " ago"
	case d.sleepCountdown() != "":
		return "no requests for " + format.Duration(d.Idle)
	case d.Type == function.ScaleTypeCPU:
		return "no CPU in use"
	case d.Type == function.ScaleTypeRPS:
		return "no new requests"
	}
	return "no requests running"
}

// addStartDelays names the replicas and the dependency that have not started. That becomes the headline, unless the start
// is normal.
func (d Decision) addStartDelays(m *Summary, s SummaryContext) {
	switch missing := min(d.From, d.Replicas) - d.Started; {
	case s.OldProcessServes != "":
		m.OverrideHeadline("the new version is waiting: the old replica " + s.OldProcess + " serves on, because " + s.OldProcessServes)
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
