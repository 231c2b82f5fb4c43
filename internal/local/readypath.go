package local

import (
	"fmt"
	"net/http"
	"time"
)

const (
	// slowReadyNoticeDelay is how long a server may load before the status says that requests wait for it.
	slowReadyNoticeDelay = 10 * time.Second
	// readyPollInterval is how often that status is updated. Requests do not wait for it.
	readyPollInterval = 250 * time.Millisecond
)

// pollReadyPath explains why a server that listens gets no requests. For a Command, it makes them fail after its StartTimeout.
// The server keeps loading. pollReadyPath returns when it is ready, or when done is closed.
func (s *watchdogSession) pollReadyPath(done <-chan struct{}) {
	r, p, path := s.r, s.r.workload.provider, lookupSetting(s.r.def.environment, "ready_path")
	for start, ready := time.Now(), path == ""; !ready; {
		select {
		case <-done:
			return
		case <-time.After(readyPollInterval):
		}
		s.reportNotReady(path, time.Since(start))
		p.mu.Lock()
		ready = r.workload.isStarted(r) || p.hasServed(r.def.ref, r.uid) // it may have crashed since
		if ready && r.problem.reason != "" {
			r.problem = startProblem{}
			r.failure = ""
			r.workload.publish()
		}
		p.mu.Unlock()
	}
}

func (s *watchdogSession) reportNotReady(path string, waited time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.r.workload.provider
	timedOut := p.cfg.Command != nil && waited >= p.cfg.Command.StartTimeout
	due := timedOut || s.slowToListen || waited >= slowReadyNoticeDelay
	if !s.listens || !due {
		return
	}
	text := fmt.Sprintf("the server listens, but %.200s has not returned 200 yet", path)
	if timedOut {
		text += fmt.Sprintf(" after %s", p.cfg.Command.StartTimeout)
	}
	if s.readyStatus != 0 {
		text += fmt.Sprintf(" (last status: %d)", s.readyStatus)
	}
	if timedOut {
		text += ". " + notReadyAdvice(s.readyStatus)
	}
	p.setStartProblem(s.r, startProblem{reason: reasonNotReady, text: text}, timedOut)
}

// notReadyAdvice tells a server that redirects or refuses the check from one that may still be loading.
func notReadyAdvice(status int) string {
	if status >= http.StatusMultipleChoices && status < http.StatusInternalServerError {
		return "Correct --ready-path. If the server expects its host name or HTTPS, use a URL such as https://shop.example/up"
	}
	return "If it needs more time, raise --start-timeout; otherwise correct --ready-path"
}
