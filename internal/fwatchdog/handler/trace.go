package handler

import (
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
)

// maxTracePause is the most idle times between two traces. Each trace that ends early makes that pause one longer.
const maxTracePause = 4

// visitTrace decides when a handler that is stopped when idle is traced, so that its own visits do not count. That slows
// it, so it begins only when nothing but visits has kept the handler awake for an idle time, or keeps it from giving way.
type visitTrace struct {
	s     *Supervisor
	meter *activity.Meter

	uses     uint64    // gate.uses at the last update
	attempts int       // since the last request
	busy     time.Time // when the handler last had more than visits, or was traced
}

// update follows each measurement. uses and lastRequest are from gate.lastUse.
func (t *visitTrace) update(use, visit activity.Cause, uses uint64, lastRequest time.Time) {
	if uses != t.uses {
		t.uses, t.attempts = uses, 0
	}
	switch s := t.s; {
	case isWork(use):
		t.meter.EndTrace()
	case t.meter.Tracing():
	case visit.Kind != "" && t.isDue(lastRequest):
		began := t.meter.Trace(func() bool { return s.noRequestSince(uses) && s.stopsIdle() && !s.cfg.Draining() })
		if t.attempts++; began && t.attempts == 1 {
			s.cfg.Logf("only short connections from this machine keep the handler awake; tracing its system calls to find out whether they are its own")
		}
	default:
		return
	}
	t.busy = time.Now()
}

func (t *visitTrace) isDue(lastRequest time.Time) bool {
	s := t.s
	pause := s.busyWithin() * time.Duration(min(max(t.attempts, 1), maxTracePause))
	quiet := min(time.Since(lastRequest), time.Since(t.busy))
	return s.stopsIdle() && s.cfg.OwnsProcess && s.measuresWork() && (quiet >= pause || s.isAsked())
}
