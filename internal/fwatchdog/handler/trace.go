package handler

import (
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
)

// visitTrace decides when a handler that is stopped when idle is traced, so that its own visits do not count. That slows
// it, so it begins only when nothing but visits has kept the handler awake for an idle time, or keeps it from giving way.
type visitTrace struct {
	s     *Supervisor
	meter *activity.Meter

	began   time.Time // the last trace
	inUse   time.Time // when the handler last had more than visits, or a trace has found a client
	visited bool      // during the last trace
}

// update follows each measurement. uses and lastRequest are from gate.lastUse.
func (t *visitTrace) update(use, visit activity.Cause, uses uint64, lastRequest time.Time) {
	switch tracing := t.meter.Tracing(); {
	case isWork(use), tracing && visit.Kind != "" && t.visited:
		t.meter.EndTrace()
		t.inUse = time.Now()
	case visit.Kind == "":
	case tracing:
		t.visited = true // the first may be older than the trace
	case t.isDue(lastRequest):
		t.meter.Trace(func() bool { return t.s.noRequestSince(uses) && t.s.stopsIdle() })
		if t.meter.Tracing() && t.began.Before(lastRequest) {
			t.s.cfg.Logf("only short connections from this machine keep the handler awake; tracing its system calls to find out whether they are its own")
		}
		t.began, t.visited = time.Now(), false
	}
}

func (t *visitTrace) isDue(lastRequest time.Time) bool {
	s := t.s
	quiet := min(time.Since(lastRequest), time.Since(t.inUse), time.Since(t.began))
	return s.stopsIdle() && s.cfg.OwnsProcess && s.measuresWork() && (quiet >= s.busyWithin() || s.isAsked())
}
