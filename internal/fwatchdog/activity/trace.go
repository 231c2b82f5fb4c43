package activity

import (
	"cmp"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/ptrace"
)

// maxFindings ends a trace, which would only slow the clients. The first may be a connection that is older than the trace.
const maxFindings = 2

// trace tells the handler's short connections to itself from those of clients, by looking at each while it is still
// open: the thread that has made or accepted it waits meanwhile. A connection that it does not see remains a visit.
type trace struct {
	follower *ptrace.Follower
	findings atomic.Int32 // the looks that have found a client or a visit

	mu            sync.Mutex          // also for clients
	clients       *clients            // nil after the end
	processes     []proctable.Process // of the last measurement
	client, visit Cause               // since the last measurement
}

// Trace makes Measure leave out the handler's own connections, until there are clients, the period ends, EndTrace is
// called or wanted returns false. It slows the handler, and does nothing where ptrace.Follow cannot.
func (m *Meter) Trace(wanted func() bool) (began bool) {
	m.EndTrace()
	processes := m.Processes()
	t := &trace{clients: m.clients, processes: processes}
	t.follower = ptrace.Follow(processes, func() bool { return t.findings.Load() < maxFindings && wanted() }, t.look)
	if t.follower != nil {
		m.trace = t
		m.cpu = m.nextCPU(processes)
	}
	return m.trace != nil
}

// Tracing reports whether a Trace lasts.
func (m *Meter) Tracing() bool { return m.trace != nil && !m.trace.follower.Ended() }

// nextCPU returns the sample that follows m.cpu.
func (m *Meter) nextCPU(processes []proctable.Process) cpuSample {
	s := m.cpu.next(processes, m.CheckTime())
	if m.trace != nil {
		if t, looks, ok := m.trace.follower.Usage(); ok {
			s.addTracer(t, looks)
		}
	}
	return s
}

// EndTrace does nothing if there is none.
func (m *Meter) EndTrace() {
	if t := m.trace; t != nil {
		t.follower.End()
		t.mu.Lock()
		defer t.mu.Unlock()
		t.clients, m.trace = nil, nil
	}
}

func (t *trace) look() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.clients != nil {
		t.note(true)
	}
}

func (t *trace) note(traced bool) {
	client, visit := t.clients.use(t.processes, traced)
	if client.Kind != "" || visit.Kind != "" {
		t.findings.Add(1)
	}
	t.client, t.visit = cmp.Or(t.client, client), cmp.Or(t.visit, visit)
}

// useOfSockets is clients.use, with what a trace has found since the last call.
func (m *Meter) useOfSockets(processes []proctable.Process) (client, visit Cause) {
	t := m.trace
	if t == nil {
		return m.clients.use(processes, false)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.processes = processes
	t.note(m.Tracing())
	client, visit, t.client, t.visit = t.client, t.visit, Cause{}, Cause{}
	return client, visit
}
