package handler

import (
	"math/rand/v2"
	"net/http"
	"time"
)

// What requests see of Config.MaxRequests. restart.go has the restart.
//
// A second copy of the handler would avoid the pause, but needs twice the memory and shares the first one's files.
// Requests are counted, and not memory, because a loaded model looks like a leak.

const (
	// A process gets up to 1/maxRequestsJitterDivisor fewer requests, so that replicas do not restart together.
	maxRequestsJitterDivisor = 10
	// A restart waits for a job until the job is overdueRequestAge old. If most jobs are slower than that, it also waits for
	// overdueRequestFactor times the longest one.
	overdueRequestAge    = 3 * time.Second
	overdueRequestFactor = 2
)

// A CountedRequest is a request that the handler has received, until its work has ended. It is nil without Config.MaxRequests.
type CountedRequest = interface {
	MarkStream()
	End(abandoned bool)
}

type countedRequest struct {
	s               *Supervisor
	light, mayWrite bool
	began           time.Time
	stalled         time.Duration // Supervisor.StalledTime when the job began
}

// countedRequests is guarded by gate.mu.
type countedRequests struct {
	running          map[*countedRequest]struct{} // without streams
	limited, streams int                          // limited counts the running jobs that are not light
	count, allowed   int                          // for the present process
	cutStreams       int                          // by the last restart
	ended            requestDurations             // of the jobs since the restart is due
	lastWrite        time.Time                    // the end of the last job that may have written
	lightPasses      bool                         // in the state FinishingBeforeRestart, although no limited job runs
	othersRestart    bool                         // the last request had contract.HeaderDeferRestart
	deferred         bool                         // a RestartDeferred has been reported for the present process
	// After a postponement, FinishingBeforeRestart begins again at retry, or at retryIdle if no job runs.
	retry, retryIdle time.Time
}

// requestDurations describes jobs that the handler has completed.
type requestDurations struct {
	slow, quick int
	longest     time.Duration
}

func (d *requestDurations) add(took time.Duration) {
	d.longest = max(d.longest, took)
	if took > overdueRequestAge {
		d.slow++
	} else {
		d.quick++
	}
}

// overdueThreshold returns the age up to which a job may hold the other requests. Usually a slow job ends beside the others, and
// the restart follows at once. But where slow jobs are the rule, one always runs unless new ones are held.
func (d *requestDurations) overdueThreshold() time.Duration {
	if d.slow > max(1, d.quick) {
		return overdueRequestAge + overdueRequestFactor*d.longest
	}
	return overdueRequestAge
}

func (s *Supervisor) resetRequestCount() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs.count, s.jobs.allowed = 0, s.cfg.MaxRequests-rand.N(s.cfg.MaxRequests/maxRequestsJitterDivisor+1)
	s.jobs.allowed += s.jobs.cutStreams // their clients connect again, and must not cause the next restart
	s.jobs.cutStreams, s.jobs.ended, s.jobs.deferred = 0, requestDurations{}, false
	s.jobs.retry, s.jobs.retryIdle = time.Time{}, time.Time{}
}

// CountRequest is the last step of an admission. Unless ok, r must wait for a start.
func (s *Supervisor) CountRequest(r *http.Request, light bool) (_ CountedRequest, ok bool) {
	if s.cfg.MaxRequests == 0 {
		return nil, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := &s.jobs
	if passes := light && s.State() == FinishingBeforeRestart && (l.limited > 0 || l.lightPasses); s.BlocksRequests() && !passes {
		return nil, false
	}
	j := &countedRequest{s: s, light: light, mayWrite: !light || !isRepeatable(r), began: time.Now(), stalled: s.StalledTime()}
	l.running[j] = (struct{}{})
	if !light {
		l.limited++
		l.count++
	}
	s.beginRestartIfDue()
	return j, true
}

// MarkStream records that j does not end by itself.
func (j *countedRequest) MarkStream() {
	s := j.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.jobs.remove(j) {
		s.jobs.streams++
	}
}

// End undoes CountRequest. A job that is light, or that its client has abandoned, says nothing about how long work takes.
func (j *countedRequest) End(abandoned bool) {
	s := j.s
	s.mu.Lock()
	defer s.mu.Unlock()
	switch l := &s.jobs; {
	case !l.remove(j):
		l.streams--
	case l.count >= l.allowed && !j.light && !abandoned: // the job may have waited for a request that was held
		l.ended.add(time.Since(j.began) - (s.StalledTime() - j.stalled))
	}
	s.beginRestartIfDue()
}

// remove reports whether j was among the running jobs.
func (l *countedRequests) remove(j *countedRequest) (wasRunning bool) {
	_, found := l.running[j]
	delete(l.running, j)
	if found && !j.light {
		l.limited--
	}
	if j.mayWrite {
		l.lastWrite = time.Now()
	}
	return found
}

// beginRestartIfDue changes to FinishingBeforeRestart at once, so that the next request in the queue does not start. The
// caller holds mu.
func (s *Supervisor) beginRestartIfDue() {
	l := &s.jobs
	retry := l.retry
	if len(l.running) == 0 {
		retry = l.retryIdle
	}
	if l.count < l.allowed || s.State() != Serving || time.Now().Before(retry) || s.cfg.Draining() || s.defersRestart() {
		return
	}
	if !l.retry.IsZero() && s.hasOverdueRequest() { // the first attempt has reported that
		return
	}
	l.lightPasses = false
	s.setStateLocked(FinishingBeforeRestart)
	select {
	case s.finishing <- struct{}{}:
	default:
	}
}

// defersRestart reports whether the handler serves on for replicas that restart. A process gets fewer than twice its
// requests for that, so that a leak stays bounded, and a limit of 1 exact. The caller holds mu.
func (s *Supervisor) defersRestart() bool {
	l := &s.jobs
	defers := l.othersRestart && l.count-l.allowed < s.cfg.MaxRequests-1
	if defers && !l.deferred {
		l.deferred = true
		go s.cfg.OnEvent(RestartDeferred{}) // the log may block
	}
	return defers
}

// hasOverdueRequest reports whether a job has run too long to hold requests for it. It may even be waiting for one of them,
// through a gateway or another service, so it keeps half of its time limit. The caller holds mu.
func (s *Supervisor) hasOverdueRequest() bool {
	limit := s.jobs.ended.overdueThreshold()
	if s.cfg.JobTimeout > 0 {
		limit = min(limit, s.cfg.JobTimeout/2)
	}
	for j := range s.jobs.running {
		if time.Since(j.began) > limit {
			return true
		}
	}
	return false
}
