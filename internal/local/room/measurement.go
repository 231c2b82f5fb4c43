package room

import (
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// Measurement is the size of a reservation's processes in the phase that has begun at since.
type Measurement struct {
	reservation *reservation
	pid         int
	since       time.Time
	bytes       int64
	// cpu and busy leave out fwatchdog, which looks for the program's port.
	cpu  time.Duration
	busy bool
}

// Take needs no lock.
func (m *Measurement) Take() {
	tree := proctable.Tree(m.pid)
	m.bytes = proctable.TotalMemoryBytes(tree)
	for _, p := range tree {
		if p.PID != m.pid {
			m.cpu += p.CPU
			m.busy = m.busy || p.Busy
		}
	}
}

// idleMeasureInterval is how often a program is measured that is awake, but gets no requests.
const idleMeasureInterval = 30 * time.Second

func (s *reservation) needsMeasuring(use autoscaler.Usage, now time.Time) bool {
	switch age := now.Sub(s.measured); {
	case s.pid == 0:
		return false
	case s.phase == capacity.PhaseAsleep:
		return s.measured.IsZero()
	case s.start.isMemoryGrowing():
		return age >= 2*busyScheduleInterval
	case use.HasOpenRequests() || use.Last.After(s.measured) || s.replica.IsBusy:
		return age >= idleScheduleInterval/2
	default:
		return age >= idleMeasureInterval
	}
}

func (s *reservation) recordMeasurement(m *Measurement, now time.Time) {
	if !m.since.Equal(s.since) {
		return
	}
	if m.bytes > s.used+mebibyte {
		s.grew, s.changed = now, now
	}
	if s.phase == capacity.PhaseStarting && (m.busy || m.cpu != s.cpu) {
		s.changed = now
	}
	s.measured, s.cpu = now, m.cpu
	if m.bytes == 0 { // it has just ended
		return
	}
	s.used, s.peak = m.bytes, max(s.peak, m.bytes)
	if s.phase == capacity.PhaseRunning && !s.start.awaitsFirstRequest() && s.startTime > 0 {
		s.replica.function.learnMemorySize(s)
	} else if !s.start.isMemoryGrowing() {
		s.replica.function.raisePeakMemory(s)
	}
}
