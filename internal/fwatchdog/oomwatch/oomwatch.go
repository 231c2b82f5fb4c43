// Package oomwatch notices that requests keep getting the handler killed for lack of memory, and then has the guard limit them.
//
// A kill counts only if it has hit several requests, because a limit cannot save a single one. One such kill changes nothing, so
// a leak or a rare huge input costs no speed. The second within oomlimit.KillMemory begins the limit, and while that applies,
// each further kill begins it anew.
//
// The victim may also be a background job. So requests must fail right after the kill, and an error status that the server has
// been sending anyway is no evidence.
//
// With memory.oom.group, as is usual on Kubernetes, the kernel kills fwatchdog too, and the next container cannot see why.
// So under a memory limit, fwatchdog keeps a note in a file while several requests run, and removes it as soon as it is told to
// stop. A note that is there at the start counts as a kill. Where a forced restart or a crash looks the same, the memory must
// also have been nearly full, and fwatchdog must have been a possible victim: by default, Docker's containers lose only their
// largest process.
package oomwatch

import (
	"context"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

const (
	// noteInterval is how often the note is renewed, and how long requests may take to fail after a kill.
	noteInterval = time.Second
	// sameKillTime is the time within which kills count as one. The kernel may need several victims to free enough memory.
	sameKillTime = 500 * time.Millisecond
	// usualFailureTime is how long a failure without a kill makes error statuses no evidence.
	usualFailureTime = 10 * time.Second
	// exitAfterKillTime is how long fwatchdog may take to exit after the kill of its handler.
	exitAfterKillTime = 10 * time.Second
)

// Guard is the part of a guard.Guard that a Watcher needs.
type Guard interface {
	NextSample() <-chan struct{}
	OOMEvidence(now time.Time) guard.OOMEvidence
	BeginOOMLimit(oomlimit.Restart)
}

// Watcher watches one handler. Set its fields, and call Start.
type Watcher struct {
	Guard Guard
	// NewKills returns the number of OOM kills in the cgroup since its last call.
	NewKills func() uint64
	// HasMemoryLimit means that the container has one. Otherwise, whatever has killed fwatchdog was hardly a lack of memory.
	HasMemoryLimit bool
	// OnlyOOMIsSudden means that fwatchdog gets notice of any other end.
	OnlyOOMIsSudden bool
	// MayBeVictim reports whether an OOM kill could end fwatchdog itself now.
	MayBeVictim func() bool
	Notes       *NoteFiles
	Warnf       func(format string, args ...any)

	lastCheck   time.Time
	lastKill    time.Time // that has counted
	lastRepeat  time.Time // the last kill in this run that has begun the limit
	lastSeveral time.Time // when several requests were last seen running
	// lastAnyKill is the last kill, even if it has not counted. lastUsualFailure is the last failure that no kill explains.
	lastAnyKill, lastUsualFailure time.Time
	// A kill between suspectFrom and suspectUntil counts once requests fail. Without that, its victim was not part of the handler.
	suspectFrom, suspectUntil time.Time
	written                   note
	// mayBeVictim is the result of MayBeVictim at victimChecked.
	mayBeVictim   bool
	victimChecked time.Time
}

// Start reads the note of the last run, and then watches in the background. stopping must end when fwatchdog is told to stop.
// Call finish after the last request has ended.
func (w *Watcher) Start(stopping context.Context) (finish func()) {
	w.resume(time.Now())
	finished := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer w.Notes.close()
		w.run(stopping, finished)
	}()
	return func() {
		close(finished)
		<-done
	}
}

// resume takes over what the last run knew.
func (w *Watcher) resume(now time.Time) {
	w.lastCheck = now
	last := w.Notes.read()
	if age := now.Sub(last.At); age < 0 || age >= oomlimit.KillMemory {
		w.Notes.remove()
		return
	}
	w.written = last
	w.lastKill = last.Kill
	isRepeated := false
	if last.Several && w.HasMemoryLimit {
		isRepeated = w.countKill(last.At)
	}
	if isRepeated || last.Limited {
		w.beginLimit(last.At, now, "the last runs of this container have ended while requests ran, as they do when it is out of memory (OOM kill)")
	}
	w.check(now)
}

func (w *Watcher) run(stopping context.Context, finished <-chan struct{}) {
	for {
		var due <-chan time.Time
		if w.written.Several || !w.suspectUntil.IsZero() {
			due = time.After(noteInterval)
		}
		select {
		case <-w.Guard.NextSample():
		case <-due:
		case <-stopping.Done(): // a kill after the grace period must not count
			w.Notes.remove()
			return
		case <-finished:
			w.leaveNote(stopping, time.Now())
			return
		}
		w.check(time.Now())
	}
}

// check looks for a new kill, and brings the note up to date.
func (w *Watcher) check(now time.Time) {
	w.noticeKill(now)
	evidence := w.Guard.OOMEvidence(now)
	if evidence.SeveralRun && w.suddenEndMeansOOM(now, evidence) {
		w.lastSeveral = now
	}
	next := note{At: now, Kill: w.lastKill, Limited: evidence.Limited, Several: now.Sub(w.lastSeveral) < noteInterval}
	hasChanged := next.Several != w.written.Several || next.Limited != w.written.Limited || !next.Kill.Equal(w.written.Kill)
	needsTime := next.Several || next.Limited // the next run takes At for the time of the kill
	isOld := now.Sub(w.written.At) >= noteInterval
	if hasChanged {
		w.write(next)
	} else if needsTime && isOld {
		w.write(next)
	}
}

// suddenEndMeansOOM reports whether the next run is to take a sudden end of this one for an OOM kill.
func (w *Watcher) suddenEndMeansOOM(now time.Time, evidence guard.OOMEvidence) bool {
	switch {
	case !w.HasMemoryLimit:
		return false
	case w.OnlyOOMIsSudden:
		return true
	case !evidence.NearlyFull:
		return false
	case now.Sub(w.victimChecked) >= noteInterval: // it reads too many files for each sample
		w.mayBeVictim = w.MayBeVictim()
		w.victimChecked = now
	}
	return w.mayBeVictim
}

func (w *Watcher) write(n note) {
	w.Notes.write(n)
	w.written = n
}

// noticeKill counts the kill of a worker or of the handler, which fwatchdog has survived.
func (w *Watcher) noticeKill(now time.Time) {
	lastFailure := w.Guard.OOMEvidence(now).LastFailure // before the kills, so that they include its cause
	if w.NewKills() > 0 {
		w.lastAnyKill = now
		w.suspectFrom = w.lastCheck
		w.suspectUntil = now.Add(noteInterval)
	} else if lastFailure.Sub(w.lastAnyKill) > noteInterval {
		w.lastUsualFailure = lastFailure
	}
	w.lastCheck = now
	if w.suspectUntil.IsZero() {
		return
	}
	evidence := w.Guard.OOMEvidence(now)
	isUnusual := w.suspectFrom.Sub(w.lastUsualFailure) > usualFailureTime || !evidence.LastInterruption.Before(w.suspectFrom)
	isRepeated := false
	switch {
	case isUnusual && evidence.Limited && !evidence.LastFailure.Before(w.suspectFrom):
		// Also if it has hit a single request, because the limit would never rise after that request's peak.
		w.countKill(now)
		isRepeated = true
	case isUnusual && !evidence.LastFailureOfSeveral.Before(w.suspectFrom):
		isRepeated = w.countKill(now)
	case now.Before(w.suspectUntil):
		return
	}
	w.suspectUntil = time.Time{}
	if isRepeated {
		w.lastRepeat = now
		w.beginLimit(now, now, "the handler has run out of memory again (OOM kill)")
	}
}

// countKill reports whether another kill is recent.
func (w *Watcher) countKill(at time.Time) (isRepeated bool) {
	sinceLast := at.Sub(w.lastKill)
	if sinceLast < sameKillTime {
		return false
	}
	w.lastKill = at
	return sinceLast < oomlimit.KillMemory
}

func (w *Watcher) beginLimit(killed, now time.Time, cause string) {
	w.Guard.BeginOOMLimit(oomlimit.Restart{Killed: killed, RunningSince: now})
	w.Warnf("%s: running one request at a time, and more as they fit, while the others wait. "+
		"To avoid such kills, raise the memory limit, or set %s to what the metric %s will show, and %s to 100",
		cause, contract.SettingName("max_inflight"), contract.MetricSuggestedInflight, contract.SettingName("max_queue"))
}

// leaveNote is called when fwatchdog exits by itself, as it does after the kill of its handler.
func (w *Watcher) leaveNote(stopping context.Context, now time.Time) {
	w.noticeKill(now)
	if stopping.Err() != nil || now.Sub(w.lastKill) >= oomlimit.KillMemory {
		w.Notes.remove()
		return
	}
	// After any other exit, the next run has no limit: a server that keeps crashing would never get rid of it.
	w.write(note{At: now, Kill: w.lastKill, Limited: now.Sub(w.lastRepeat) < exitAfterKillTime})
}
