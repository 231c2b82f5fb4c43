package policy

import "github.com/weir-run/weir/internal/scale/autoscaler/format"

// isIdle reports whether the function's idle time is over.
func (e *evaluation) isIdle() bool {
	return e.spec.ScaleToZero && e.idleKnown && !e.active() && e.out.Idle >= e.out.IdleAfter
}

func mayHibernate(e *evaluation) bool { return e.out.Hibernates && e.isIdle() && e.present > e.out.Min }

// hibernate keeps the minimum of an idle function whose handlers hibernate.
func hibernate(e *evaluation) choice {
	return alone(e.out.Min, ReasonIdle, "keeps "+format.Replicas(e.out.Min)+" to hibernate after "+format.Duration(e.idle)+" without requests")
}

func isUnneeded(e *evaluation) bool {
	return e.isIdle() && !e.out.Hibernates && !e.Dependents.AnyAwake()
}

func maySleep(e *evaluation) bool { return isUnneeded(e) && !e.ZeroBlocker.Blocks() }

// sleep scales an idle function to zero.
func sleep(e *evaluation) choice {
	text := "scaling to zero after " + format.Duration(e.idle) + " without requests"
	if e.Started <= 0 {
		text += "; no replica has started"
	}
	return alone(0, ReasonIdle, text)
}

// explainBlockedZero names the ZeroBlocker once that is all that keeps the replicas.
func explainBlockedZero(e *evaluation, c choice) choice {
	if !isUnneeded(e) || c.replicas != e.present || c.why.form == formAlone {
		return c
	}
	e.out.ZeroBlocker = e.ZeroBlocker
	c.reason = ReasonZeroBlocked
	c.why = sentence{text: "because " + e.ZeroBlocker.Cause, remedy: e.ZeroBlocker.Remedy}
	return c
}

// sleepOutlook is what the countdowns of a Summary need beside Idle and IdleAfter.
type sleepOutlook struct {
	// isBlocked: the Demand has a ZeroBlocker. awaitsFirstPod: IdleAfter is the time for a start.
	isBlocked, awaitsFirstPod bool
	// idleSinceSchedule: the last activity was a wake-up time of the schedule.
	idleSinceSchedule bool
}

// idleTimeRuns reports whether the function is on its way to IdleAfter. It is false between two requests of a busy one.
func (d *Decision) idleTimeRuns() bool {
	idle := format.RoundToSeconds(d.Idle)
	return idle >= 2*TickInterval && idle < d.IdleAfter && !d.sleep.isBlocked && !d.Dependents.AnyAwake()
}

func (d *Decision) countsDownToSleep() bool { return d.idleTimeRuns() && d.Started > 0 }

func (d *Decision) idleTimeLeft() string {
	return format.Duration(d.IdleAfter - format.RoundToSeconds(d.Idle))
}

// sleepCountdown says when an idle function is scaled to zero, or is empty.
func (d *Decision) sleepCountdown() string {
	switch {
	case !d.countsDownToSleep(), d.sleep.awaitsFirstPod: // that pod has started since the decision, which has the time for a start
		return ""
	case d.Hibernates:
		return "hibernates in " + d.idleTimeLeft()
	}
	return "scales to zero in " + d.idleTimeLeft()
}

// startCountdown says how long a function without requests still waits for its first pod, or is empty.
func (d *Decision) startCountdown() string {
	if !d.sleep.awaitsFirstPod || !d.idleTimeRuns() {
		return ""
	}
	return "scales to zero in " + d.idleTimeLeft() + " if no replica starts"
}
