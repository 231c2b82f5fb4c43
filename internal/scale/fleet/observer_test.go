package fleet

import (
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// The application may be a database. It serves whether or not the observer is ready.
func TestObservedPodGetsNoConnections(t *testing.T) {
	t.Parallel()
	var connections atomic.Int64
	addr := listen(t, func(net.Conn) { connections.Add(1) })
	f := runFleet(t, &Prober{RecheckInterval: 10 * time.Millisecond})
	put := func(ready bool, checks *function.ReadinessChecks) {
		f.Put(functionOf(refOf(1), function.Pod{Name: "a", UID: "1", Addr: addr, Observer: &function.ObserverSidecar{}, Ready: ready, Checks: checks}))
	}
	put(false, &function.ReadinessChecks{Awaited: "an exec probe"})
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	waitFor(t, e, "a probe", func() bool { return p.Status().Kind == KindNoWatchdog })
	if p.State() != PodStarting {
		t.Fatal("started before its exec probe has passed")
	}
	put(false, &function.ReadinessChecks{Sufficient: true})
	waitFor(t, e, "started without its observer", func() bool { return p.State() == PodStarted })
	put(true, nil)
	put(false, &function.ReadinessChecks{Sufficient: true})
	if p.State() != PodStarted {
		t.Error("out of service because its observer has crashed")
	}
	put(true, nil)
	awaitNoMoreProbes(t, p)
	if connections.Load() > 0 || p.Status().Assumed {
		t.Errorf("%d connections; %+v", connections.Load(), p.Status())
	}
}

func TestObserverBesideWatchdog(t *testing.T) {
	t.Parallel()
	app := startApplication(t)
	app.ready.Store(true)
	// of-watchdog passes such a check too early.
	check := checkAt(app.Server, contract.ReadyPath)
	check.NeedsWatchdog = true
	if runReadinessCheck(t.Context(), "127.0.0.1", check) == nil {
		t.Error("another program passes the check")
	}
	addr := programtest.FreeAddr(t)
	startWatchdog(t, addr, "mode=http", "upstream_url="+app.URL, "fprocess=sleep 600")
	own, _ := net.ResolveTCPAddr("tcp", addr)
	check.Port = own.Port
	f := runFleet(t, &Prober{})
	f.Put(functionOf(refOf(1), function.Pod{
		Name: "a", UID: "1", Addr: addr, Observer: &function.ObserverSidecar{BesideWatchdog: true},
		Checks: &function.ReadinessChecks{Pending: []function.ReadinessCheck{check}, Sufficient: true},
	}))
	e := f.Get(refOf(1))
	waitFor(t, e, "started before the kubelet knows", func() bool { return e.StartedPodCount() == 1 })
	if s := e.Pods()[0].Status(); s.Kind != KindNoWatchdog || !s.Assumed {
		t.Errorf("the gateway would not retry what fwatchdog rejects: %+v", s)
	}
}
