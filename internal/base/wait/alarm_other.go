//go:build !linux

package wait

import "time"

// Alarm is an ordinary timer on this system.
type Alarm struct{ timer *time.Timer }

// NewAlarm returns an Alarm that is not set. It calls ring when the time is reached, and sometimes without reason.
func NewAlarm(ring func()) (*Alarm, error) { return &Alarm{time.AfterFunc(0, ring)}, nil }

// Set makes the alarm ring after d, or not at all if d is 0.
func (a *Alarm) Set(d time.Duration) {
	a.timer.Stop()
	if d > 0 {
		a.timer.Reset(d)
	}
}

// Close releases the alarm.
func (a *Alarm) Close() { a.timer.Stop() }
