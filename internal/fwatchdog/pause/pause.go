// Package pause prevents an OOM kill when the processes of several requests would together exceed the memory limit. It
// pauses the smaller requests, and resumes them as memory is freed. If that is not enough, it ends one request, because
// the kernel might kill all of them.
package pause

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/host/process"
)

// Memory is the memory that the requests share. Only Run calls its methods.
type Memory interface {
	// Free returns the bytes below the limit, and the limit. They are math.MaxInt64 and 0 if they are unknown.
	Free() (free, limit int64)
	// FreeSwap returns how many bytes the kernel would swap at the limit, instead of killing a process.
	FreeSwap() int64
}

// Stats counts requests.
type Stats struct {
	Paused        int // now
	Pauses, Ended uint64
}

// Scheduler watches the memory while requests run. Use New, set the fields, then call Run.
type Scheduler struct {
	// OnPause is called when the first request has been paused, and when the last one has been continued.
	OnPause func(paused bool)
	Logf    func(format string, args ...any)

	memory Memory
	wake   chan struct{}

	mu    sync.Mutex
	jobs  []*Job
	stats Stats
	// free and measuredFree are the free bytes at the last look, and when the jobs were measured.
	free, measuredFree int64
	idleFree           int64     // at the last look without jobs
	measured, changed  time.Time // changed is when the usage last changed
	next               time.Time // of the next look; zero if none is planned
	peaks              [16]int64 // of the last jobs that were measured
	turn               stallTracker
	logged             time.Time
}

// New returns a Scheduler for requests that share memory.
func New(memory Memory) *Scheduler {
	return &Scheduler{memory: memory, wake: make(chan struct{}, 1)}
}

// Add watches a request that has just started. It returns nil if s is nil.
func (s *Scheduler) Add(child *process.Child) *Job {
	if s == nil {
		return nil
	}
	j := &Job{began: time.Now(), scheduler: s, child: child, changed: make(chan struct{}, 1)}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs = append(s.jobs, j)
	now := time.Now()
	if next := now.Add(s.interval(now)); s.next.IsZero() || next.Before(s.next) {
		s.next = next
		select {
		case s.wake <- struct{}{}:
		default:
		}
	}
	return j
}

func (s *Scheduler) remove(j *Job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setPaused(j, false, time.Now())
	s.jobs = slices.DeleteFunc(s.jobs, func(other *Job) bool { return other == j })
	if j.peak > 0 {
		copy(s.peaks[1:], s.peaks[:])
		s.peaks[0] = j.peak
	}
}

// Stats returns the current counts. s may be nil.
func (s *Scheduler) Stats() Stats {
	if s == nil {
		return Stats{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// Run works until ctx ends. Without requests it uses no CPU time.
func (s *Scheduler) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-timer.C:
			s.checkMemory()
		}
		s.mu.Lock()
		if !s.next.IsZero() {
			timer.Reset(time.Until(s.next))
		}
		s.mu.Unlock()
	}
}

const (
	// maxAllocationRate is several times what one processor can allocate, in bytes per second.
	maxAllocationRate = 8 << 30
	// The interval between looks is at least minInterval. When the usage has not changed for stableUsageTime, it is
	// stableIntervalFactor times as long, and at least minStableInterval.
	stableUsageTime      = 2500 * time.Millisecond
	stableIntervalFactor = 4
	minInterval          = 2 * time.Millisecond
	minStableInterval    = 20 * time.Millisecond
	maxInterval          = 100 * time.Millisecond
	// Measuring the jobs costs more than a look. It is done when the usage has changed by one of these parts of the limit.
	remeasureLimitDivisor = 256
	logInterval           = 10 * time.Second
)

// interval returns a time in which the requests cannot use up the free memory.
func (s *Scheduler) interval(now time.Time) time.Duration {
	if len(s.jobs) < 2 {
		return maxInterval
	}
	shortest, seconds := minInterval, float64(s.free)/maxAllocationRate/float64(min(len(s.jobs), runtime.NumCPU()))
	if now.Sub(s.changed) >= stableUsageTime {
		shortest, seconds = minStableInterval, stableIntervalFactor*seconds
	}
	return max(shortest, time.Duration(min(seconds, maxInterval.Seconds())*float64(time.Second)))
}

func (s *Scheduler) checkMemory() {
	free, limit := s.memory.Free()
	s.mu.Lock()
	defer s.mu.Unlock()
	now, step := time.Now(), max(0, s.free-free)
	changed := max(free-s.measuredFree, s.measuredFree-free) > limit/remeasureLimitDivisor
	s.free = free
	if changed {
		s.changed, s.measuredFree = now, free
	} else {
		step = 0
	}
	if len(s.jobs) == 0 {
		s.idleFree, s.next = free, time.Time{}
		return
	}
	if changed || s.stats.Paused > 0 && now.Sub(s.measured) >= maxInterval {
		s.measured = now
		s.schedule(memorySnapshot{free: free, limit: limit, step: step}, now)
	}
	s.next = time.Now().Add(s.interval(now))
}

// schedule measures the jobs, and pauses, continues or ends them.
func (s *Scheduler) schedule(at memorySnapshot, now time.Time) {
	measureJobMemory(s.jobs, at.limit-at.free, s.idleFree-at.free, now)
	at.known = slices.Max(s.peaks[:])
	states := make([]jobState, len(s.jobs))
	for i, j := range s.jobs {
		states[i] = j.state(now)
		if !states[i].growing || j.Killed() {
			at.known = max(at.known, j.peak)
		}
	}
	at.stalled = s.turn.stalledFor(s.jobs, s.stats.Paused > 0, now)
	pauses := s.stats.Pauses
	for i, pause := range at.chooseJobsToPause(states) {
		s.setPaused(s.jobs[i], pause, now)
		states[i].paused = pause
	}
	if s.stats.Pauses > pauses && now.Sub(s.logged) >= logInterval {
		s.logged = now
		s.Logf("memory: %d of %d MiB are free, and requests still grow: pausing %d of %d until memory returns. To avoid that, raise the memory limit or lower max_inflight",
			at.free>>20, at.limit>>20, s.stats.Paused, len(s.jobs))
	}
	if i := at.chooseJobToKill(states); i >= 0 && s.stats.Pauses == pauses && !slices.ContainsFunc(s.jobs, (*Job).Killed) && s.memory.FreeSwap() < at.reservedBytes() {
		s.jobs[i].kill()
		s.stats.Ended++
		s.Logf("memory: only %d of %d MiB are free: ending a request that uses %d MiB, so that the others can finish. Raise the memory limit, or lower max_inflight",
			at.free>>20, at.limit>>20, states[i].size>>20)
	}
}

func (s *Scheduler) setPaused(j *Job, paused bool, now time.Time) {
	switch {
	case paused && j.Paused():
		j.pause()
	case paused:
		j.pause()
		s.stats.Pauses++
		s.stats.Paused++
		if s.stats.Paused == 1 {
			s.OnPause(true)
		}
	case j.Paused():
		j.resume(now)
		s.changed = now
		s.stats.Paused--
		if s.stats.Paused == 0 {
			s.OnPause(false)
		}
	}
}
