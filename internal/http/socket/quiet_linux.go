package socket

import (
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// At a few requests per second, Go's timers would cost more than the requests: see wait.Alarm. A quiet loop
// therefore sets an alarm for taskStallThreshold when it wakes up, and stops it when its work is done. It starts the
// stallTimer and the timers of deadlines only if the alarm rings.

// A loop is quiet after a sleep of quietSleepThreshold, for as many tasks as one request needs.
const quietSleepThreshold, quietTaskCount = 5 * time.Millisecond, 8

// startStallDetection is called before a task runs while the stall timer is not set.
func (l *eventLoop) startStallDetection() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sinceSleep++
	if l.sinceSleep <= quietTaskCount {
		l.setAlarm(taskStallThreshold)
		return
	}
	l.sinceSleep = 0
	l.armStallTimer()
	// An ordinary system call wakes the runtime's monitor thread, which lets others run if the loop never waits.
	_, _ = unix.Poll(nil, 0)
}

// setAlarm does not move an alarm that is set. The caller holds mu.
func (l *eventLoop) setAlarm(d time.Duration) {
	if l.alarmed != (d > 0) {
		l.alarmed = d > 0
		l.alarm.Set(d)
	}
}

// startPostponedTimers starts the timers that the alarm has replaced.
func (l *eventLoop) startPostponedTimers() {
	l.mu.Lock()
	postponed := l.postponed
	l.postponed = nil
	l.setAlarm(0)
	l.mu.Unlock()
	for _, d := range postponed {
		d.checkDeadline()
	}
	if l.running.Load() != nil {
		l.runsBefore.Store(l.runs.Load())
		l.armStallTimer()
	}
}

// postponeTimer is armTimer without setting a timer. It returns false unless the alarm will ring before the deadline.
func (d *ioDirection) postponeTimer() (wasPostponed bool) {
	l := d.stream.loop
	if l.stallTimerSet.Load() || time.Until(d.deadline) <= taskStallThreshold {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	d.armed = l.alarmed
	if d.armed && !d.timed {
		l.postponed, d.postponed = append(l.postponed, d), true
	}
	return d.armed
}

// cancelPostponedTimer is called at the end of a wait whose timer was postponed.
func (d *ioDirection) cancelPostponedTimer() {
	l := d.stream.loop
	l.mu.Lock()
	defer l.mu.Unlock()
	l.postponed = slices.DeleteFunc(l.postponed, func(other *ioDirection) bool { return other == d })
	d.postponed, d.armed = false, d.armed && d.timed
}
