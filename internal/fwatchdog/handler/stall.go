package handler

import (
	"sync"
	"time"
)

// StalledTime returns the total time in which the handler could not start, because its processes were being stopped or renewed,
// or it waited for admission. That time does not count towards the timeouts of waiting requests.
func (s *Supervisor) StalledTime() time.Duration { return s.stalls.total() }

// Restarting reports whether requests wait because of Config.MaxRequests, a crash or a hang.
func (s *Supervisor) Restarting() bool { return s != nil && s.restarts.isRunning() }

// RestartTime returns the total time of Restarting.
func (s *Supervisor) RestartTime() time.Duration { return s.restarts.total() }

// stopwatch adds up periods of time. It is safe for concurrent use.
type stopwatch struct {
	mu    sync.Mutex
	past  time.Duration
	since time.Time // zero while it does not run
}

func (w *stopwatch) setRunning(on bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.past, w.since = w.totalLocked(), (time.Time{})
	if on {
		w.since = time.Now()
	}
}

func (w *stopwatch) isRunning() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.since.IsZero()
}

func (w *stopwatch) total() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.totalLocked()
}

func (w *stopwatch) totalLocked() time.Duration {
	if w.since.IsZero() {
		return w.past
	}
	return w.past + time.Since(w.since)
}
