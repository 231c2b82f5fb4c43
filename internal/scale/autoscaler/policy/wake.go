package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// FallbackWakeDelay is how long a function at zero may have requests before
// Decide wakes it. Normally the gateway that has the requests does so
// immediately, and a second write would only conflict with its write.
const FallbackWakeDelay = 2 * time.Second

// wake starts a function at zero. It stays there until a request, an async call, a dependent or its schedule needs it, even if
// its owner scaled it down and scale-to-zero is off. Requests that still run in stopping pods do not count.
type wake struct {
	// scheduled is the last wake-up time of the schedule that is done.
	scheduled time.Time
	// requested: the function is at zero and has had requests since requestedAt.
	requestedAt time.Duration
	requested   bool
	// scheduleDue: a later wake-up time has passed, and the function has had no replicas since. A start may have to wait for old pods.
	scheduleDue bool
	// stopped: the function has had no replicas since Spec.Stopped was set.
	stopped bool
}

func (w *wake) observe(e *evaluation) {
	if w.scheduled.After(e.now) { // the clock was set back
		w.scheduled = e.now.Round(0)
	}
	switch {
	case e.Fixed:
	case e.spec.Stopped:
		w.stopped = true
		w.scheduleDue = false
	case e.present > 0:
		*w = wake{scheduled: e.now.Round(0)}
	case !e.hasWaitingWork():
		w.requested = false
	case !w.requested:
		w.requested = true
		w.requestedAt = e.at
	}
}

func (w *wake) choose(e *evaluation) choice {
	replicas := max(e.spec.ReplicasOnWake(), e.out.Min)
	hasNotRun := e.NeverScaled || w.stopped
	switch {
	case w.requested && e.at-w.requestedAt >= FallbackWakeDelay:
		return start(replicas, ReasonWake, " for waiting requests")
	case e.spec.WorkingHours.Include(e.now):
		return start(replicas, ReasonSchedule, " for the working hours")
	case w.scheduleDue || w.isScheduled(e.now, e.spec):
		w.scheduleDue = true
		return start(replicas, ReasonSchedule, " on schedule")
	case hasNotRun && !e.spec.ScaleToZero:
		return start(e.out.Min, ReasonReplicaBounds, " because scale to zero is off")
	case e.Dependents.Wakes && e.now.Sub(e.LastWake).Abs() >= FallbackWakeDelay:
		return start(replicas, ReasonWake, ", "+e.Dependents.Describe())
	case e.Open > 0 || e.out.Backlog > 0:
		return alone(0, ReasonAtZero, "starting from zero for waiting requests")
	}
	return alone(0, ReasonAtZero, "scaled to zero until the next request")
}

func start(replicas int, reason Reason, cause string) choice {
	return alone(replicas, reason, "starting "+format.Replicas(replicas)+cause)
}

func (w *wake) isScheduled(now time.Time, spec *function.Spec) bool {
	at, ok := spec.Schedule.LastWakeTime(now)
	return ok && at.After(w.scheduled) && now.Sub(at) < spec.Schedule.IdleTimeout(now, spec.ZeroAfter)
}

// IsScheduledWakeDue reports whether a wake-up time has passed since the function last had replicas. It ignores one that is
// so long ago that an idle function would be scaled to zero again.
func (s *State) IsScheduledWakeDue(now time.Time, spec *function.Spec) bool {
	return s.wake.isScheduled(now, spec)
}
