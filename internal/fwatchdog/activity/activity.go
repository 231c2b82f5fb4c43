// Package activity finds out whether a handler works although it gets no requests from fwatchdog: whether its
// processes compute, and whether clients use its ports directly. It finds nothing without Linux's /proc.
package activity

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Cause is why a handler is busy. It is zero if it is not.
type Cause struct {
	Kind string
	Text string // can follow "because"
}

// The kinds of a Cause. A Meter does not report Request.
const (
	CPU     = "cpu"
	Port    = "port"
	Request = "request"
)

const (
	// Processes are busy if they use 1/busyShare of a processor. Idle servers use under 1 %, and file watchers
	// that poll about 3 %.
	busyShare = 10
	// minBusyTime keeps one collection of garbage from counting in a short measurement.
	minBusyTime = 50 * time.Millisecond
)

// Meter measures periods without requests. Set the fields before Begin. One goroutine at a time may use it.
type Meter struct {
	Processes func() []proctable.Process
	// Counts reports whether connections to a port of the handler are use.
	Counts func(port uint16) bool
	// Dials counts this process's own connections to the handler.
	Dials func() (begun, ended int64)
	// CheckTime is how long health checks have been in the handler so far. Their CPU time is no work.
	CheckTime func() time.Duration

	at      time.Time     // of the last measurement; zero outside of a period
	cpu     time.Duration // at that time, without CheckTime
	clients clients
}

// Measuring reports whether a period has begun.
func (m *Meter) Measuring() bool { return !m.at.IsZero() }

// Begin begins a period, and ends the last one.
func (m *Meter) Begin() {
	processes := m.Processes()
	m.at, m.cpu = time.Now(), m.cpuTime(processes)
	m.clients.begin(m, processes)
}

// End ends a period, and releases what it has needed.
func (m *Meter) End() {
	m.at = time.Time{}
	m.clients.end()
}

// Measure returns what the handler has done since the last call, or since Begin.
func (m *Meter) Measure() Cause {
	processes := m.Processes()
	before, elapsed := m.cpu, time.Since(m.at)
	m.at, m.cpu = time.Now(), m.cpuTime(processes)
	if port := m.clients.usedPort(m, processes); port != 0 {
		return Cause{Port, fmt.Sprintf("clients use its own port %d directly", port)}
	}
	if used := m.cpu - before; used >= max(elapsed/busyShare, minBusyTime) {
		return Cause{CPU, fmt.Sprintf("its processes use %d %% of a processor", 100*used/elapsed)}
	}
	return Cause{}
}

func (m *Meter) cpuTime(processes []proctable.Process) time.Duration {
	total := -m.CheckTime()
	for _, p := range processes {
		total += p.CPU
	}
	return total
}
