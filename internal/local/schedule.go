package local

import (
	"cmp"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// fwatchdog hibernates a handler by itself, so it must know the idle times of weir/schedule. Callers hold the Provider's mu.

func (d *functionDefinition) hasScheduledIdleTimeouts() bool {
	return d.spec.Schedule != nil && len(d.spec.Schedule.IdleTimeouts) > 0
}

// applySchedule gives the replicas the idle time that applies now, and repeats that for as long as there are any.
func (w *workload) applySchedule() {
	now := time.Now()
	idleTime := w.def.spec.Schedule.IdleTimeout(now, w.def.spec.ZeroAfter)
	for s := range w.reservations {
		if s.acceptsControlMessages() && !s.replica.def.ownIdleTime && idleTime != cmp.Or(s.idleTime, s.replica.def.spec.ZeroAfter) {
			s.idleTime = idleTime
			s.session.send(contract.ControlMessage{Kind: contract.ControlSetIdleTime, Millis: idleTime.Milliseconds()})
			w.publish()
		}
	}
	if w.followsSchedule || !w.def.hasScheduledIdleTimeouts() || len(w.active) == 0 {
		return
	}
	w.followsSchedule = true
	nextMinute := now.Truncate(time.Minute).Add(time.Minute) // a schedule has no seconds
	time.AfterFunc(nextMinute.Sub(now), func() {
		w.provider.mu.Lock()
		defer w.provider.mu.Unlock()
		w.followsSchedule = false
		w.applySchedule()
	})
}

// hibernateAfter returns the present idle time of the handler, or 0 if it does not hibernate.
func (r *replica) hibernateAfter() time.Duration {
	if r.def.hibernateAfter == 0 || r.reservation == nil {
		return r.def.hibernateAfter
	}
	return cmp.Or(r.reservation.idleTime, r.def.hibernateAfter)
}
