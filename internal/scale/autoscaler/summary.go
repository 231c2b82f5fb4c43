package autoscaler

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// summary explains the Decision in one plain sentence: the cause, then the replicas that follow from it. Why
// has the details.
func (d Decision) summary(s situation) string {
	if s.oldPod != "" && d.Reason != ReasonStopped {
		return "scaled to zero; no pod starts until the old pod " + s.oldPod + " has ended"
	}
	switch d.Reason {
	case "":
		return "no decision yet; the first one follows in a second"
	case ReasonFixed:
		return "runs outside of weir, which does not scale it"
	case ReasonStopped:
		return "stopped by its owner (" + contract.Name("weir/stopped") + "): no replicas"
	case ReasonIdle:
		if d.Replicas > 0 {
			return "no requests for " + duration(d.Idle) + ": " + replicas(d.Replicas) + " " + stay(d.Replicas) + " to hibernate"
		}
		return "no requests for " + duration(d.Idle) + ": scaling to zero"
	case ReasonAtZero:
		if s.open > 0 || d.Backlog > 0 {
			return "requests are waiting: starting from zero"
		}
		return "no requests: scaled to zero until the next one"
	case ReasonWake:
		if d.basis.need.Wakes {
			return d.basis.need.text() + ": starting " + replicas(d.Replicas)
		}
		return "requests are waiting: starting " + replicas(d.Replicas)
	case ReasonSchedule:
		return "wake-up time of the schedule: " + replicas(d.Replicas)
	}
	switch {
	case d.From == 0:
		return "scale to zero is off: " + replicas(d.Replicas) + ", the minimum"
	case s.failure != "" && d.Started == 0:
		return replicas(d.Replicas) + " requested, but no replica can start: " + s.failure
	}
	if d.Work != "" {
		return d.runningSummary(s) + "; kept awake because " + d.Work + d.delays(s)
	}
	return d.runningSummary(s) + d.delays(s)
}

// runningSummary is for a function that has replicas and keeps some.
func (d Decision) runningSummary(s situation) string {
	switch {
	case d.Reason == ReasonDirectRequests || d.Wanted == 0:
		return fmt.Sprintf("no requests for %s, but %s %s because %s", duration(d.Idle), replicas(d.Replicas), stay(d.Replicas), d.obstacle())
	case d.Reason == ReasonExternallyScaled:
		return "another autoscaler, such as an HPA, has set " + replicas(d.Replicas) + d.countdown()
	case d.Reason == ReasonNoData:
		return "the load is unknown because no replica reports metrics: " + replicas(d.Replicas) + " " + stay(d.Replicas)
	case !d.basis.loadKnown:
		return "the load is unknown because no replica reports metrics: " + replicas(d.Replicas) + ", the minimum"
	}
	cause, needed := d.cause(s)
	result := replicas(d.Replicas)
	switch {
	case needed > d.Replicas && d.Replicas == d.Max:
		result = fmt.Sprintf("%s needed, but the maximum is %d", replicas(needed), d.Max)
	case needed > d.Replicas:
		result = fmt.Sprintf("%s needed, %d in this step", replicas(needed), d.Replicas)
	case needed == d.Replicas:
	case d.Replicas > d.Min:
		enough := max(1, needed)
		result = fmt.Sprintf("%s %s enough, but %d stay %s", replicas(enough), plural(enough, "is", "are"), d.Replicas, d.hold())
	case needed > 0:
		result = fmt.Sprintf("%s %s enough, but the minimum is %d", replicas(needed), plural(needed, "is", "are"), d.Min)
	case d.Min > 1 || d.countdown() == "" && d.Work == "" && (d.IdleAfter == 0 || !d.basis.need.keeps()):
		result += ", the minimum"
	}
	return cause + ": " + result + d.countdown()
}

// cause describes the load, and returns the replicas that it needs. It prefers the present load, which the
// reader can see elsewhere, to an average that leads to the same replicas.
func (d Decision) cause(s situation) (text string, needed int) {
	load, extra, window := d.Stable, d.ExtraStable, "minute"
	needed = d.forStable()
	if d.InPanicMode && d.forPanic() > needed {
		load, extra, needed = d.Panic, d.ExtraPanic, d.forPanic()
		window = fmt.Sprintf("%g seconds", PanicWindow.Seconds())
	}
	now := replicasFor(d.Load+d.Extra*d.Target, d.Target)
	present := now == needed || max(now, needed) <= d.Min
	if present {
		load, extra, needed = d.Load, d.Extra, now
	}
	if needed <= 1 && load+extra < negligible {
		return d.idleCause(s), 0
	}
	if load < negligible {
		load = 0
	}
	forLoad := replicasFor(load, d.Target)
	shown, target := roundForReader(load, d.Target, 0)
	if present {
		text = d.presentLoad(shown)
	} else {
		text = "on average " + amount(shown, d.Type, "at once") + " in the last " + window
	}
	text += ", " + number(target) + " per replica"
	if forLoad < needed {
		filled, _ := roundForReader(load/d.Target+extra, 1, 1)
		text += ", but running and waiting requests fill " + number(filled) + plural(filled, " replica", " replicas")
	}
	return text, needed
}

// presentLoad describes the present load, rounded to shown, with its parts.
func (d Decision) presentLoad(shown float64) string {
	b := d.basis
	switch onlyRunning := b.waiting < negligible && !b.rejected; {
	case d.Type == function.RPS, d.Type == function.CPU, onlyRunning && shown == math.Trunc(shown):
		return amount(shown, d.Type, "running")
	case onlyRunning:
		return "on average " + amount(shown, d.Type, "running")
	}
	running, waiting := roundPart(b.running), roundPart(b.waiting)
	parts := []string{amount(running, d.Type, "running")}
	switch {
	case running == 0:
		parts[0] = amount(waiting, d.Type, "waiting")
	case waiting > 0:
		parts = append(parts, number(waiting)+" waiting")
	}
	if b.rejected {
		parts = append(parts, "some rejected")
	}
	text := strings.Join(parts, " and ")
	switch {
	case number(running+waiting) == number(shown):
		return text
	case !b.rejected && math.Abs(b.running+b.waiting-d.Load) < 1e-6:
		return amount(shown, d.Type, "running or waiting") // the rounded parts would not add up
	}
	return text + plural(running+waiting, " counts as ", " count as ") + number(shown)
}

// idleCause describes a function without load.
func (d Decision) idleCause(s situation) string {
	switch {
	case s.open > 0:
		return strconv.Itoa(s.open) + plural(s.open, " request or connection open", " requests or connections open")
	case d.IdleAfter > 0 && d.basis.need.keeps():
		return d.basis.need.text()
	case d.IdleAfter > 0 && d.basis.idleSinceSchedule:
		return "no requests since the scheduled wake-up " + duration(d.Idle) + " ago"
	case d.IdleAfter > 0 && s.neededBy != "" && d.countdown() == "":
		return "needed by " + s.neededBy
	case d.IdleAfter > 0 && s.neededBy != "":
		return "needed by " + s.neededBy + " " + duration(d.Idle) + " ago"
	case d.countdown() != "":
		return "no requests for " + duration(d.Idle)
	case d.Type == function.CPU:
		return "no CPU in use"
	case d.Type == function.RPS:
		return "no new requests"
	}
	return "no requests running"
}

// countdown says when an idle function is scaled to zero. It is empty between two requests of a busy one.
func (d Decision) countdown() string {
	idle := seconds(d.Idle)
	if idle < 2*Tick || idle >= d.IdleAfter || d.Started == 0 || d.basis.keptRunning || d.basis.need.keeps() {
		return ""
	}
	if d.basis.hibernates {
		return "; hibernates in " + duration(d.IdleAfter-idle)
	}
	return "; scales to zero in " + duration(d.IdleAfter-idle)
}

// hold says why there are more replicas than the load and the minimum need.
func (d Decision) hold() string {
	switch b := d.basis; {
	case d.Replicas > d.Wanted:
		return "because " + d.obstacle()
	case b.working:
		return "while they work"
	case b.downWindow > 0:
		return "because they were needed in the last " + duration(b.downWindow) + " (" + contract.Name("weir/down-window") + ")"
	case b.reserve > 0:
		return d.reserveText()
	case b.halved:
		return "because one step removes at most half"
	case d.countdown() != "" && d.IdleAfter-d.Idle < b.panicLeft:
		return "in case the load rises"
	default:
		return "for another " + duration(max(Tick, b.panicLeft)) + " in case the load rises"
	}
}

// obstacle says what prevents the reduction that is wanted.
func (d Decision) obstacle() string {
	switch d.Reason {
	case ReasonUnknown:
		return "the load of " + replicas(d.UnreadPods) + " is unknown"
	case ReasonIncomplete:
		return "weir has not read the load of every replica yet"
	case ReasonPeers:
		return "another instance of weir does not respond"
	case ReasonUnready:
		return "a replica that is not ready still has requests"
	}
	cause, _, _ := strings.Cut(cmp.Or(d.KeepReason, noWatchdogText), "; ") // the advice is in Why
	return cause
}

// delays names the replicas and the dependency that have not started, and a lack of memory, or is empty.
func (d Decision) delays(s situation) (text string) {
	if missing := min(d.From, d.Replicas) - d.Started; missing > 0 {
		who := strconv.Itoa(missing)
		if d.Replicas == 1 {
			who = "it"
		}
		text = "; " + who + plural(missing, " is starting", " are starting")
		if s.oldProcess != "" {
			text = "; requests wait until the old replica " + s.oldProcess + " has stopped"
		} else if s.startReason != "" {
			text = "; " + who + plural(missing, " has", " have") + " not started (" + s.startReason + ")"
		}
	}
	if s.waitsForMemory {
		text += "; requests wait for memory"
	}
	if s.awaited != "" {
		text += "; requests wait for the dependency " + s.awaited + " to start"
	}
	return text
}
