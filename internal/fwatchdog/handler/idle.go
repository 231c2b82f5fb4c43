package handler

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/activity"
)

// idleWatcher finds the moment at which a handler in the state Serving may sleep: the end of its idle time, or a call of
// Preempt. Both lead to the same check.
type idleWatcher struct {
	s    *Supervisor
	work *activityWatcher
	// idle gets a time: the handler may sleep unless it has been used since then. If it stays awake, again gets a value.
	idle     chan time.Time
	again    chan struct{}
	reported map[bool]bool // by SleepBlocked.Error
}

func (s *Supervisor) newIdleWatcher(work *activityWatcher) *idleWatcher {
	return &idleWatcher{s: s, work: work, idle: make(chan time.Time), again: make(chan struct{}, 1), reported: map[bool]bool{}}
}

func (w *idleWatcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		pause := w.check(ctx)
		select {
		case <-time.After(pause):
		case <-w.s.recheck:
		case <-ctx.Done():
		}
	}
}

// check returns the time until the next check. A handler that is not ready stays awake, because it would count as ready
// while it sleeps.
func (w *idleWatcher) check(ctx context.Context) (pause time.Duration) {
	s := w.s
	asked, timeout := s.isPreemptPending(), s.IdleTimeout()
	left := time.Duration(math.MaxInt64)
	if timeout > 0 {
		left = s.idleTimeLeft(timeout)
	}
	first := s.cfg.mayStartAgain() && s.history.longest == 0 // the first start lasts until ready_path succeeds too
	if left > 0 && !first && !asked {
		return left
	}
	if status, ok := s.probeReadyPath(ctx); !ok {
		reason := fmt.Sprintf("its %s fails: status %d", contract.SettingName("ready_path"), status)
		s.resolvePreempt(PreemptRefused{reason})
		if left <= 0 {
			w.stayAwake(ctx, SleepBlocked{Reason: "while " + reason})
		}
		return idleRecheckInterval
	}
	if s.cfg.Draining() {
		s.resolvePreempt(PreemptRefused{"it is shutting down"})
		return idleRecheckInterval
	}
	if first {
		s.history.longest = time.Since(s.history.began)
		s.restartIdleTime()
		return 0
	}
	if err := s.checkSignalPermission(); err != nil {
		s.resolvePreempt(PreemptRefused{err.Error()})
		w.stayAwake(ctx, SleepBlocked{Reason: "because " + err.Error(), Error: true})
		return maxActivityInterval
	}
	began := time.Now()
	w.work.checkBeforeSleep(ctx)
	switch use := w.work.lastBusyReason(); {
	case use.Kind == activity.BusyKindLock:
		s.resolvePreempt(PreemptRefused{use.Text})
		return w.work.nextCheckDelay()
	case asked:
		w.preempt(ctx, began.Add(-contract.MinIdleBeforePreempt))
	default:
		w.trySleep(ctx, time.Now().Add(-s.IdleTimeout()))
	}
	return 0
}

func (w *idleWatcher) preempt(ctx context.Context, unusedSince time.Time) {
	s := w.s
	if s.cfg.HibernateDir != "" {
		w.trySleep(ctx, unusedSince)
	}
	switch {
	case ctx.Err() != nil: // the next state has the answer
	case s.usedSince(unusedSince):
		s.resolvePreempt(PreemptRefused{cmp.Or(w.work.lastBusyReason().Text, "it has just been used")})
	default:
		s.resolvePreempt(PreemptAllowed{})
	}
}

// trySleep returns if the handler stays awake, or when ctx is done.
func (w *idleWatcher) trySleep(ctx context.Context, unusedSince time.Time) {
	select {
	case w.idle <- unusedSince:
	case <-ctx.Done():
	}
	select {
	case <-w.again:
	case <-ctx.Done():
	}
}

func (w *idleWatcher) stayAwake(ctx context.Context, e SleepBlocked) {
	if !w.reported[e.Error] && ctx.Err() == nil {
		w.reported[e.Error] = true
		w.s.cfg.OnEvent(e)
	}
}

func (g *requestGate) usedSince(t time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.usedSinceLocked(t)
}

func (g *requestGate) usedSinceLocked(t time.Time) bool {
	return len(g.requests) > 0 || g.idleSince.After(t)
}

// stopServingIfIdle changes to Stopping or Pausing unless the handler has been used since t, and reports whether it has changed.
func (s *Supervisor) stopServingIfIdle(t time.Time) (stopped bool) {
	to := Stopping
	if s.cfg.HibernateDir != "" {
		to = Pausing
	}
	s.mu.Lock()
	if s.State() == FinishingBeforeRestart {
		s.idleSince = time.Now()
	}
	idle := !s.usedSinceLocked(t)
	if idle {
		s.idleFor = min(s.IdleTimeout(), time.Since(s.idleSince).Round(time.Millisecond))
		s.setStateLocked(to)
	}
	s.mu.Unlock()
	if idle {
		s.reportStateChange(StateChange{From: Serving, To: to, Cause: ErrIdle})
		s.resolvePreemptFromState()
	}
	return idle
}
