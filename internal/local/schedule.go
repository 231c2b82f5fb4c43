package local

import (
	"cmp"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// fwatchdog hibernates a handler by itself, so it must know the idle times of weir/schedule.

// applySchedule gives the replicas the idle time that applies now, and repeats that for as long as there are any.
func (w *workload) applySchedule() {
	now := time.Now()
	idleTime := w.def.Spec.Schedule.IdleTimeout(now, w.def.Spec.ZeroAfter)
	for r := range w.replicas {
		if r.run.acceptsControl && !r.def.OwnIdleTime && idleTime != cmp.Or(r.run.idleTime, r.def.Spec.ZeroAfter) {
			r.run.idleTime = idleTime
			r.run.process.Send(contract.ControlMessage{Kind: contract.ControlSetIdleTime, Millis: idleTime.Milliseconds()})
			w.publish()
		}
	}
	if w.followsSchedule || !w.def.HasScheduledIdleTimeouts() || len(w.active) == 0 {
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
	if r.def.HibernateAfter == 0 {
		return 0
	}
	return cmp.Or(r.run.idleTime, r.def.HibernateAfter)
}
