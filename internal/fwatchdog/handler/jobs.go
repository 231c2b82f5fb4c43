package handler

import (
	"math/rand/v2"
	"net/http"
	"time"
)

// What requests see of Config.MaxRequests. renew.go has the restart.

const (
	// A process gets up to 1/jitterShare fewer requests, so that replicas do not restart together.
	jitterShare = 10
	// A job is overdue after overdueFactor times the longest one so far, plus overdueMargin.
	overdueFactor = 2
	overdueMargin = time.Second
)

// A Job is a request that the handler has received, until its work has ended. It is nil without Config.MaxRequests.
type Job = interface {
	MarkStream()
	End()
}

type job struct {
	s               *Supervisor
	light, mayWrite bool
	began           time.Time
	stalled         time.Duration // Supervisor.Stalled when the job began
}

// jobList is guarded by gate.mu.
type jobList struct {
	running          map[*job]struct{} // without streams
	limited, streams int               // limited counts the running jobs that are not light
	count, allowed   int               // for the present process
	longest          time.Duration
	lastWrite        time.Time // the end of the last job that may have written
	lightPasses      bool      // in the state Finishing, although no limited job runs
	// After a postponement, Finishing begins again at retry, or at retryIdle if no job runs.
	retry, retryIdle time.Time
}

// resetCount begins the count for a new process.
func (s *Supervisor) resetCount() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs.count, s.jobs.allowed = 0, s.cfg.MaxRequests-rand.N(s.cfg.MaxRequests/jitterShare+1)
	s.jobs.retry, s.jobs.retryIdle = time.Time{}, time.Time{}
}

// BeginJob is the last step of an admission. Unless ok, r must wait for a start.
func (s *Supervisor) BeginJob(r *http.Request, light bool) (_ Job, ok bool) {
	if s.cfg.MaxRequests == 0 {
		return nil, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := &s.jobs
	if passes := light && s.State() == Finishing && (l.limited > 0 || l.lightPasses); s.Holds() && !passes {
		return nil, false
	}
	j := &job{s: s, light: light, mayWrite: !light || !isRepeatable(r), began: time.Now(), stalled: s.Stalled()}
	l.running[j] = (struct{}{})
	if !light {
		l.limited++
		l.count++
	}
	s.finishIfDue()
	return j, true
}

// MarkStream records that j does not end by itself.
func (j *job) MarkStream() {
	s := j.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.jobs.remove(j) {
		s.jobs.streams++
	}
}

// End undoes BeginJob.
func (j *job) End() {
	s := j.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := &s.jobs; l.remove(j) { // the job may have waited for a request that was held
		l.longest = max(l.longest, time.Since(j.began)-(s.Stalled()-j.stalled))
	} else {
		l.streams--
	}
	s.finishIfDue()
}

// remove reports whether j was among the running jobs.
func (l *jobList) remove(j *job) bool {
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

// finishIfDue changes to Finishing at once, so that the next request in the queue does not start. The caller holds mu.
func (s *Supervisor) finishIfDue() {
	l := &s.jobs
	retry := l.retry
	if len(l.running) == 0 {
		retry = l.retryIdle
	}
	if l.count < l.allowed || s.State() != Serving || time.Now().Before(retry) || s.cfg.Draining() {
		return
	}
	l.lightPasses = false
	s.enterLocked(Finishing)
	select {
	case s.finishing <- struct{}{}:
	default:
	}
}

// hasOverdueJob reports whether a job may be waiting for a request that is held. Such a call cannot be recognized, because
// it may come through a gateway or another service. The job keeps half of its time limit. The caller holds mu.
func (s *Supervisor) hasOverdueJob() bool {
	limit := overdueFactor*s.jobs.longest + overdueMargin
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
