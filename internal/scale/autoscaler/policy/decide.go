// Package policy decides how many replicas a function should have, and explains it. It does no I/O, and reads no clock.
//
// Decide names every rule, in order. A rule takes the choice of those before it, and returns it or another one. The last
// rule that has changed the number is the explanation. A rule that remembers something is a type with a field in State, and
// the others are functions. To add one, give it a line in Decide and a table in rules_test.go.
//
// The call of e.want divides the rules that keep replicas:
//
//   - A rule above it keeps pods in use: they go on getting calls and sessions. Put it before withinBounds, or it can exceed the maximum.
//   - A rule below it only delays the removal of pods, which drain meanwhile. It calls limitReduction, and can exceed the maximum.
//
// None of these sees a function with weir/stopped, which has its own short list in decideStop.
package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// TickInterval is the time between two evaluations of a function. It gives the panic window six points.
const TickInterval = time.Second

// Decide decides how many replicas a function should have, and which pods should go first. It is pure: the result depends
// on the arguments only, and none is modified. The returned State is for the next call for the same function, unless
// Decision.ReadAll is set.
//
// now should come from time.Now: its monotonic reading keeps the windows right when the system's clock is set.
func Decide(now time.Time, spec *function.Spec, d *Demand, s State) (Decision, ScaleDown, State) {
	e := new(s.begin(now, spec.At(now), d))

	// What counts as load.
	s.peaks.panicMode.observe(e)
	if s.stallWatch.changes(e) {
		s.forgetLoad()
	}
	e.line = s.line.observe(e)
	useful := usefulWork{Demand: *d}
	leaveOutAbandoned(&useful)
	s.smallBatch.leaveOut(e, &useful)
	s.averages.record(e, min(useful.share(e), sessionShare(e)))

	// How long the function has been idle, and may be.
	s.idle.observe(e)
	s.firstPod.observe(e, &s.idle)
	s.idle.measure(e)
	s.firstPod.delaySleep(e)
	delaySleepForSessions(e)
	s.wake.observe(e)

	if spec.Stopped && !d.Fixed {
		decision := decideStop(e)
		return decision, e.plan, s
	}

	// How many replicas it wants. The first case that applies chooses.
	var c choice
	switch {
	case d.Fixed:
		c = fixed(e)
	case e.isAtZero():
		s.peaks = peaks{}
		c = s.wake.choose(e)
	case mayHibernate(e):
		s.forgetLoad()
		c = hibernate(e)
	case maySleep(e):
		c = sleep(e)
	case d.ExternallyScaled:
		c = externallyScaled(e)
	case !d.LoadKnown:
		c = withoutLoad(e)
	default:
		c = forStableLoad(e)
		c = s.peaks.panicMode.apply(e, c)
		c = s.peaks.retention.apply(e, c)
		c = s.peaks.downWindow.apply(e, c)
		c = s.atStart.apply(e, c)
		c = removeAtMostHalf(e, c)
		c = keepPodsInUse(e, c)
		c = withinBounds(e, c)
	}
	c = explainBlockedZero(e, c)
	c = s.replacements.apply(e, c)
	e.want(c)

	// How far a reduction may go now.
	c = awaitAllReadings(e, c)
	c = awaitUnreadyPods(e, c)
	spareBusyPods(e, c)
	c = keepOldVersion(e, c)
	c = keepSessions(e, c)
	c = drainSurplus(e, c)
	c = limitStep(e, c)
	rankForDeletion(e)
	e.out.ReadAll = mustReadAll(e)

	return e.decision(c), e.plan, s
}

// State is what the rules remember of a function between evaluations. The zero State is that of a new leader.
// A copy is independent of the original.
//
// Times in the State are durations on a clock that only counts the time between evaluations, so that it never jumps or goes back.
type State struct {
	tick    time.Time     // the last evaluation on the caller's clock
	at      time.Duration // the same moment on the State's clock
	present int           // evaluation.present at that time

	stallWatch   stallWatch
	line         startLine
	smallBatch   smallBatch
	atStart      replicasAtStart
	averages     averages
	idle         idleTime
	firstPod     firstPod
	wake         wake
	peaks        peaks
	replacements replacements
}

// peaks are the rules that keep replicas for an earlier load.
type peaks struct {
	panicMode  panicMode
	retention  retention
	downWindow downWindow
}

// forgetLoad ends everything that follows from an earlier load, so that the next one counts in full at once.
func (s *State) forgetLoad() {
	s.peaks = peaks{}
	s.averages = averages{}
}
