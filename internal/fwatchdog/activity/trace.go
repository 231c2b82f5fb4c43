package activity

import (
	"cmp"
	"sync"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/ptrace"
)

// trace tells the handler's short connections to itself from those of clients, by looking at each while it is still
// open: the thread that has made or accepted it waits meanwhile. A connection that it does not see remains a visit.
type trace struct {
	follower *ptrace.Follower

	mu            sync.Mutex // also for clients
	clients       *clients   // nil after the end
	client, visit Cause      // since the last call of use
}

// Trace makes Measure leave out the handler's own connections, until EndTrace, the end of the period, or wanted returns
// false. It slows the handler's system calls, and does nothing where that is not allowed; see ptrace.Follower.
func (m *Meter) Trace(wanted func() bool) {
	m.EndTrace()
	t := &trace{clients: m.clients}
	processes := m.Processes()
	t.follower = ptrace.Follow(processes, wanted, t.look)
	if t.follower != nil {
		m.trace = t
		m.cpu = m.cpu.next(processes, m.CheckTime(), m.tracer())
	}
}

// Tracing reports whether a Trace lasts.
func (m *Meter) Tracing() bool { return m.tracer() != 0 }

// tracer returns the ID of the thread that traces, or 0.
func (m *Meter) tracer() int {
	if m.trace == nil {
		return 0
	}
	return m.trace.follower.Thread()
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
		t.note(t.clients.Processes())
	}
}

func (t *trace) note(processes []proctable.Process) {
	client, visit := t.clients.use(processes, true)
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
	t.note(processes)
	client, visit, t.client, t.visit = t.client, t.visit, Cause{}, Cause{}
	return client, visit
}
