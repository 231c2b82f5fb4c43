package local

import (
	"fmt"
	"time"
)

const (
	// slowReadyNoticeDelay is how long a server may load before the status says that requests wait for it.
	slowReadyNoticeDelay = 10 * time.Second
	// readyPollInterval is how often that status is updated. Requests do not wait for it.
	readyPollInterval = 250 * time.Millisecond
)

// pollReadyPath explains why a Command that listens gets no requests, and makes them fail after its StartTimeout.
// The server keeps loading. pollReadyPath returns when it is ready, or when done is closed.
func (s *watchdogSession) pollReadyPath(timeout time.Duration, done <-chan struct{}) {
	r, p, path := s.r, s.r.workload.provider, lookupSetting(s.r.def.environment, "ready_path")
	for start, ready := time.Now(), path == ""; !ready; {
		select {
		case <-done:
			return
		case <-time.After(readyPollInterval):
		}
		s.mu.Lock()
		if waited := time.Since(start); s.listens && waited >= min(timeout, slowReadyNoticeDelay) {
			problem := fmt.Sprintf("the server listens, but %.200s has not returned 200 yet", path)
			if waited >= timeout {
				problem += fmt.Sprintf(" after %s. If it needs more time, raise --start-timeout; otherwise correct --ready-path", timeout)
			}
			p.setStartProblem(r, problem, waited >= timeout)
		}
		s.mu.Unlock()
		p.mu.Lock()
		ready = r.workload.isStarted(r)
		if ready && r.problem != "" {
			r.problem, r.failure = "", ""
			r.workload.publish()
		}
		p.mu.Unlock()
	}
}
