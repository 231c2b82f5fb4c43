package activity

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

const (
	// Processes work if they want 1/busyShare of a processor. Idle servers use under 1 %, and file watchers
	// that poll about 3 %.
	busyShare = 10
	// minBusyTime keeps one collection of garbage from counting in a short measurement.
	minBusyTime = 50 * time.Millisecond
	// Processes that have also waited for that long need only minStarvedTime, and 1/starvedShare of a processor. On an
	// overloaded machine, timers wait too, but those of most idle servers use less.
	minStarvedTime = 5 * time.Millisecond
	starvedShare   = 200
	// A timer sleeps again within timerTime.
	timerTime = 400 * time.Microsecond
)

// cpuSample is what processes have asked of the processors until some time.
type cpuSample struct {
	at      time.Time
	used    time.Duration // with their former children
	checks  time.Duration // Handler.CheckTime
	threads map[int]thread
	reaped  map[int]uint64 // proctable.Process.ChildFaults by PID
	// spawning means that a runnable process is new since the sample before, or that one of its children has ended.
	spawning bool
	traced   bool          // threads has the tracer
	tracing  time.Duration // all its CPU time
}

// tracer is the key of the thread of a trace. It takes time from a job, so it counts as one of the job's threads.
const tracer = 0

type thread struct {
	proctable.Thread
	timer bool // it has behaved like one when it last ran
}

// next returns the sample that follows s, which may be zero.
func (s cpuSample) next(processes []proctable.Process, checks time.Duration) cpuSample {
	now := cpuSample{at: time.Now(), checks: checks, threads: map[int]thread{}, reaped: map[int]uint64{}}
	for _, p := range processes {
		now.used += p.CPU
		now.reaped[p.PID] = p.ChildFaults
		if reaped, known := s.reaped[p.PID]; p.Busy && (!known || reaped != p.ChildFaults) {
			now.spawning = true
		}
		for _, id := range proctable.Threads(p.PID) {
			if t, ok := proctable.ReadThread(id); ok {
				now.threads[id] = s.threads[id].next(t)
			}
		}
	}
	return now
}

// addTracer counts its looks as waits, so that those for a few connections do not seem a starved job.
func (s *cpuSample) addTracer(t proctable.Thread, looks time.Duration) {
	s.traced, s.tracing = true, t.Ran
	t.Ran, t.Waited = t.Ran-looks, t.Waited+looks
	s.threads[tracer] = thread{Thread: t}
}

func (s cpuSample) resting() bool {
	for _, t := range s.threads {
		if t.Runnable {
			return false
		}
	}
	return true
}

func (t thread) next(now proctable.Thread) thread {
	if now.Ran == t.Ran {
		return thread{now, t.timer}
	}
	return thread{now, now.Ran-t.Ran < time.Duration(now.Sleeps-t.Sleeps)*timerTime}
}

// workSince returns what the processes have done between an earlier sample and s.
func (s cpuSample) workSince(before cpuSample) Cause {
	elapsed := s.at.Sub(before.at)
	used := s.used - before.used - (s.checks - before.checks)
	if s.traced {
		used += s.tracing - before.tracing
	}
	switch {
	case used >= max(elapsed/busyShare, minBusyTime):
		return Cause{CPU, fmt.Sprintf("its processes use %d %% of a processor", 100*used/elapsed)}
	case elapsed >= MinPeriod && (s.neverRested(before) || s.wantedMore(before)):
		return Cause{CPU, "its processes use all the processor time that they get, and wait for more"}
	}
	return Cause{}
}

// neverRested finds a job however little it gets: a thread that has not slept, or a script that runs one command
// after another. A traced job sleeps at each system call, and so looks like a timer.
func (s cpuSample) neverRested(before cpuSample) bool {
	for id, t := range s.threads {
		if old := before.threads[id]; old.Runnable && t.Runnable && t.Sleeps == old.Sleeps && (!t.timer || s.traced) {
			return true
		}
	}
	return before.spawning && s.spawning
}

// wantedMore finds a job that also sleeps, for a disk or for its other threads: it has used 1/busyShare of the time in
// which it was not kept waiting.
func (s cpuSample) wantedMore(before cpuSample) bool {
	elapsed := s.at.Sub(before.at)
	var ran, waited time.Duration
	for id, t := range s.threads {
		old := before.threads[id]
		ran += t.Ran - old.Ran
		waited += t.Waited - old.Waited
	}
	if s.traced && waited >= elapsed/2 && !before.resting() && !s.resting() { // in place of neverRested
		return true
	}
	ran -= s.checks - before.checks
	return waited >= minBusyTime && ran >= max(minStarvedTime, elapsed/starvedShare, (elapsed-waited)/busyShare)
}
