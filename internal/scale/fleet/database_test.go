package fleet

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// awaitNoMoreProbes waits until no probe of p is due within half a minute.
func awaitNoMoreProbes(t *testing.T, p *Pod) {
	t.Helper()
	pr := p.entry.fleet.cfg.Probe
	programtest.Eventually(t, "no more probes", func() bool {
		pr.mu.Lock()
		defer pr.mu.Unlock()
		return p.probe.phase == phaseUnscheduled || p.probe.phase == phaseWaiting && time.Until(p.probe.nextAt) > 30*time.Second
	})
}

// awaitProbes waits for n further probes of p.
func awaitProbes(t *testing.T, p *Pod, n int) {
	t.Helper()
	pr := p.entry.fleet.cfg.Probe
	var last time.Time
	programtest.Eventually(t, "further probes", func() bool {
		pr.mu.Lock()
		defer pr.mu.Unlock()
		if p.probe.lastAt.After(last) {
			last, n = p.probe.lastAt, n-1
		}
		return n < 0
	})
}

// Each connection without a login is a line in the log of a database.
func TestConnectionsToDatabase(t *testing.T) {
	t.Parallel()
	mysql := func(c net.Conn) { _, _ = io.WriteString(c, "\x4a\x00\x00\x00\x0a"); _, _ = io.Copy(io.Discard, c) }
	postgres := func(c net.Conn) { _, _ = c.Read(make([]byte, 4)); _ = c.Close() }
	for name, tc := range map[string]struct {
		server   func(net.Conn)
		observer *function.ObserverSidecar
		probe    string
		most     int64
	}{
		"sidecar, exec probe":     {mysql, &function.ObserverSidecar{}, "exec", 0},
		"sidecar, TCP probe":      {mysql, &function.ObserverSidecar{}, "TCP", 1},
		"sidecar, no probe":       {mysql, &function.ObserverSidecar{AwaitPort: 3306}, "", 1},
		"sidecar that has waited": {mysql, &function.ObserverSidecar{AwaitPort: 3306, Awaits: true}, "passed", 0},
		"MySQL, exec probe":       {mysql, nil, "exec", 2},
		"MySQL, TCP probe":        {mysql, nil, "TCP", 2},
		"PostgreSQL, exec probe":  {postgres, nil, "exec", 4},
		"PostgreSQL, TCP probe":   {postgres, nil, "TCP", 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var connections atomic.Int64
			addr := listen(t, func(c net.Conn) { connections.Add(1); tc.server(c) })
			f := runFleet(t, &Prober{Interval: 5 * time.Millisecond, RecheckInterval: 10 * time.Millisecond})
			pod := function.Pod{Name: "a", UID: "1", Addr: addr, Observer: tc.observer, Checks: &function.ReadinessChecks{Sufficient: true}}
			switch port, _ := net.ResolveTCPAddr("tcp", addr); tc.probe {
			case "exec":
				pod.Checks = &function.ReadinessChecks{Awaited: "an exec probe"}
			case "passed":
				pod.Ready, pod.Checks = true, nil
			case "TCP":
				pod.Checks.Pending = []function.ReadinessCheck{{Port: port.Port, Timeout: programtest.WaitTimeout}}
			}
			f.Put(functionOf(refOf(1), pod))
			e := f.Get(refOf(1))
			p := e.Pods()[0]
			if tc.probe == "exec" || pod.Ready {
				awaitNoMoreProbes(t, p)
			} else {
				waitFor(t, e, "started before the kubelet knows", func() bool { return p.State() == PodStarted })
				p.mu.Lock()
				p.checks.passedAt = p.checks.passedAt.Add(-readinessRecheckInterval) // the checks are due again
				p.mu.Unlock()
				awaitProbes(t, p, 5)
			}
			pod.Ready, pod.Checks = true, nil
			f.Put(functionOf(refOf(1), pod))
			waitFor(t, e, "started", func() bool { return p.State() == PodStarted })
			awaitNoMoreProbes(t, p)
			if n := connections.Load(); n > tc.most {
				t.Errorf("%d connections, want at most %d", n, tc.most)
			}
		})
	}
}

// A sidecar of an older version is ready before the application listens.
func TestReadyPodWithoutProbeMustListen(t *testing.T) {
	t.Parallel()
	f := runFleet(t, &Prober{})
	f.Put(functionOf(refOf(1), function.Pod{Name: "a", UID: "1", Addr: programtest.FreeAddr(t), Observer: &function.ObserverSidecar{AwaitPort: 3306}, Ready: true}))
	programtest.Eventually(t, "a reason", func() bool { return f.Get(refOf(1)).Pods()[0].UnreachableReason() != "" })
}

// A worker has no port. A server that refuses a request gets none until it accepts a connection again.
func TestReadyPodWithSidecarIsStarted(t *testing.T) {
	t.Parallel()
	addr := programtest.FreeAddr(t)
	f := runFleet(t, &Prober{})
	f.Put(functionOf(refOf(1), function.Pod{Name: "a", UID: "1", Addr: addr, Observer: &function.ObserverSidecar{}, Ready: true}))
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	waitFor(t, e, "started without a port", func() bool { return p.State() == PodStarted })

	p.MarkUnreachable()
	programtest.Eventually(t, "a reason", func() bool { return p.UnreachableReason() != "" })
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	waitFor(t, e, "started again", func() bool { return p.State() == PodStarted })
	awaitNoMoreProbes(t, p)
}
