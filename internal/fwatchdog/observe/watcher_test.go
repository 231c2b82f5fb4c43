package observe

import (
	"errors"
	"math"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// fakeKernel closes one connection each millisecond while flood is set.
type fakeKernel struct {
	absent, broken, flood, off atomic.Bool
	read                       time.Time
	events                     atomic.Int64
	listener                   atomic.Pointer[netip.AddrPort] // instead of port 80
}

func (k *fakeKernel) Dump(_ bool, visit func(*sockdiag.TCPSocket)) (time.Duration, error) {
	if k.broken.Load() {
		return 0, errors.New("broken")
	}
	local := netip.AddrPortFrom(pod, 80)
	if l := k.listener.Load(); l != nil {
		local = *l
	}
	visit(&sockdiag.TCPSocket{State: sockdiag.StateListen, Local: local})
	return 0, nil
}

func (k *fakeKernel) EachClosed(visit func(*sockdiag.TCPSocket)) error {
	for ; time.Since(k.read) >= ms; k.read = k.read.Add(ms) {
		if k.flood.Load() && !k.off.Load() {
			k.events.Add(1)
			visit(&sockdiag.TCPSocket{Local: netip.AddrPortFrom(pod, 80), Peer: netip.AddrPortFrom(other, 1), Counters: sockdiag.Counters{In: 50, DataIn: 1}})
		}
	}
	return nil
}

func (k *fakeKernel) Wait(limit time.Duration) { time.Sleep(min(limit, ms)) }
func (k *fakeKernel) Subscribe(on bool) error  { k.off.Store(!on); return nil }
func (k *fakeKernel) Close()                   {}

func watch(t *testing.T, k *fakeKernel) *socketWatcher {
	k.read = time.Now()
	w := &socketWatcher{logf: t.Logf, classifier: newClassifier(Config{Port: 9781}, time.Now()), open: func() (socketMonitor, error) {
		if k.absent.Load() {
			return nil, errors.New("absent")
		}
		return k, nil
	}}
	w.openMonitor(true)
	done := make(chan struct{})
	go func() { defer close(done); w.run(t.Context()) }()
	t.Cleanup(func() { <-done })
	return w
}

func TestUnsureUntilTheKernelWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := new(fakeKernel)
		k.absent.Store(true)
		w := watch(t, k)
		for _, step := range []struct{ absent, broken bool }{{true, false}, {false, false}, {false, true}, {false, false}} {
			k.absent.Store(step.absent)
			k.broken.Store(step.broken)
			time.Sleep(10 * second)
			if r := w.currentReport(nil, false); r.unsupported != step.absent || r.stale != step.broken {
				t.Errorf("%+v: %+v", step, r)
			}
		}
	})
}

func TestFloodIsEstimated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := new(fakeKernel)
		k.flood.Store(true)
		w := watch(t, k)
		time.Sleep(10 * second)
		if r := w.currentReport(nil, false); math.Abs(r.requests-10000) > 500 || k.events.Load() > 2000 || time.Since(r.lastActive) > 10*ms {
			t.Errorf("%v of 10000 requests from %d events, the last %v ago", r.requests, k.events.Load(), time.Since(r.lastActive))
		}
		k.flood.Store(false)
		time.Sleep(10 * second)
		if idle := time.Since(w.currentReport(nil, false).lastActive); idle < 8*second || k.off.Load() {
			t.Errorf("10 s after the flood: idle for %v, events off: %v", idle, k.off.Load())
		}
	})
}

func TestWaitForTheListenerIsBounded(t *testing.T) {
	app, own := netip.AddrPortFrom(pod, 80), netip.AddrPortFrom(pod, 9781)
	for name, c := range map[string]struct {
		rules            *contract.ObserverRules
		listener         netip.AddrPort
		unprobed, absent bool
		want             time.Duration
	}{
		"with a probe":           {listener: own},
		"it listens":             {rules: &contract.ObserverRules{AwaitPort: 80}, listener: app, unprobed: true},
		"a worker":               {rules: &contract.ObserverRules{}, listener: own, unprobed: true},
		"only an exporter":       {rules: &contract.ObserverRules{AwaitPort: 81}, listener: app, want: listenTimeout},
		"only on loopback":       {rules: &contract.ObserverRules{AwaitPort: 80}, listener: netip.AddrPortFrom(home, 80), want: listenTimeout},
		"no sock_diag":           {rules: &contract.ObserverRules{AwaitPort: 81}, unprobed: true, absent: true},
		"without weir":           {listener: app, unprobed: true, want: rulesTimeout},
		"a worker, without weir": {listener: own, unprobed: true, want: noRulesTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, start := new(fakeKernel), time.Now()
			k.absent.Store(c.absent)
			k.listener.Store(&c.listener)
			w := watch(t, k)
			for w.currentReport(c.rules, false); !w.isApplicationReady(c.unprobed) && time.Since(start) <= listenTimeout; {
				time.Sleep(second)
			}
			if took := time.Since(start); took != c.want {
				t.Errorf("%s: ready after %v, want %v", name, took, c.want)
			}
		})
	}
}

// stallingKernel loses events while the observer gets no processor.
type stallingKernel struct{ fakeKernel }

func (*stallingKernel) EachClosed(func(*sockdiag.TCPSocket)) error {
	time.Sleep(second)
	return errors.New("no buffer space")
}

func TestLossCountsUntilItIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &socketWatcher{logf: t.Logf, classifier: newClassifier(Config{Port: 9781}, time.Now()), kernel: new(stallingKernel)}
		if r := w.currentReport(nil, false); !r.lost || time.Since(r.lastActive) > 0 {
			t.Errorf("lost: %v, and the last activity was %v ago", r.lost, time.Since(r.lastActive))
		}
	})
}
