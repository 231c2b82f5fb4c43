package handler

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
)

// What keeps a handler awake while no request begins or ends.

const (
	// Work is measured three times within the idle time, and within these limits. Towards its end, the interval
	// shrinks to lastWorkInterval, because weir stops a replica without asking.
	minWorkInterval  = 100 * time.Millisecond
	maxWorkInterval  = 5 * time.Second
	lastWorkInterval = 500 * time.Millisecond
)

// workWatch follows the work of a handler in the state Serving.
type workWatch struct {
	s     *Supervisor
	mu    sync.Mutex
	meter activity.Meter
	uses  uint64    // gate.uses at the last check
	began time.Time // the meter
	last  Busy
}

func (s *Supervisor) newWorkWatch() *workWatch {
	return &workWatch{s: s, meter: activity.Meter{
		Processes: s.cfg.Reaper.Processes, Counts: s.isUsePort, CheckTime: s.timeInChecks,
		Dials: func() (int64, int64) { return s.cfg.Proxy.Dials.Begun.Load(), s.cfg.Proxy.Dials.Ended.Load() },
	}}
}

// isUsePort leaves out the usual ports of metrics, unless requests go there.
func (s *Supervisor) isUsePort(port uint16) bool {
	_, address := s.cfg.Proxy.Address()
	main, _ := netip.ParseAddrPort(address)
	return port == main.Port() || !slices.Contains(metricsPorts, port)
}

func (w *workWatch) run(ctx context.Context) {
	interval := min(max(w.s.busyWithin()/3, minWorkInterval), maxWorkInterval)
	for pause := interval; wait.For(ctx, pause) == nil; {
		w.check()
		pause = min(interval, max(w.s.idleLeft(w.s.busyWithin()).Abs()/2, lastWorkInterval))
	}
}

// end must follow the last check.
func (w *workWatch) end() {
	w.meter.End()
	w.report(Busy{})
}

// check measures the time since the last check, and begins the idle time anew if the handler has worked. It
// returns for how long it has been measuring.
func (w *workWatch) check() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	uses, since, open := w.s.lastUse()
	var cause activity.Cause
	switch quiet := uses == w.uses; {
	case open != "" && quiet:
		cause = activity.Cause{Kind: activity.Request, Text: open + " is still open"}
	case open != "" || !w.s.cfg.MeasureWork:
		w.meter.End()
	case !quiet || !w.meter.Measuring():
		w.meter.Begin()
		w.began = time.Now()
	default:
		cause = w.meter.Measure()
		if now, _, _ := w.s.lastUse(); now != uses {
			cause = activity.Cause{} // it may have been that request
		}
	}
	if w.uses = uses; cause.Kind != "" {
		w.s.restartIdleTime()
	}
	w.report(Busy{Cause: cause, Overdue: cause.Kind != "" && time.Since(since) >= w.s.busyWithin(), Since: since})
	return time.Since(w.began)
}

// cause returns what the last check has found, or "".
func (w *workWatch) cause() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last.Text
}

func (w *workWatch) report(b Busy) {
	if b.Kind != w.last.Kind || b.Overdue != w.last.Overdue {
		w.last = b
		w.s.cfg.OnEvent(b)
	}
}

// checkLastMoment is check for a handler that is about to sleep.
func (w *workWatch) checkLastMoment(ctx context.Context) {
	// A shorter idle time leaves no room for a measurement. A stalled machine may have left none either.
	if w.s.busyWithin() >= 3*minWorkInterval && w.check() < minWorkInterval && w.s.cfg.MeasureWork && wait.For(ctx, minWorkInterval) == nil {
		w.check()
	}
}

// maySignal returns an error if the handler has a process that this one may not stop.
func (s *Supervisor) maySignal() error {
	for _, p := range s.cfg.Reaper.Processes() {
		if syscall.Kill(p.PID, 0) == syscall.EPERM {
			return fmt.Errorf("fwatchdog may not signal its process %d (%q), which runs as another user. "+
				"Give fwatchdog the capability CAP_KILL (docker run --cap-add KILL), or start it as that user", p.PID, p.Program())
		}
	}
	return nil
}
