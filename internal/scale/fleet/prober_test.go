package fleet

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

// fakePods responds to probes by address, and records when they were made.
type fakePods struct {
	respond func(addr string, n int) (probeResult, time.Duration)

	mu     sync.Mutex
	begin  time.Time
	probes map[string][]time.Duration // since begin
	active int
	most   int // highest active
}

func (f *fakePods) probe(ctx context.Context, r *probeRequest) probeResult {
	f.mu.Lock()
	n := len(f.probes[r.addr])
	f.probes[r.addr] = append(f.probes[r.addr], time.Since(f.begin))
	f.active++
	f.most = max(f.most, f.active)
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		f.active--
		f.mu.Unlock()
	}()
	out, after := f.respond(r.addr, n)
	if after > r.timeout {
		out, after = probeResult{outcome: outcomeNoResponse, timeout: true}, r.timeout
	}
	select {
	case <-ctx.Done():
	case <-time.After(after):
	}
	return out
}

func (f *fakePods) times(addr string) []time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]time.Duration(nil), f.probes[addr]...)
}

// addr1 is the address of podOf(1).
const addr1 = "10.0.0.1:8080"

// response is that of a watchdog's /_/ready.
func response(status int, body string) probeResult {
	return probeResult{outcome: outcomeResponded, response: readyResponse{status: status, watchdog: true, maxInflight: 4, maxQueue: 2, body: body}}
}

// testProber runs a Fleet with fakePods in a synctest bubble. respond returns the result of
// the n-th probe of an address, and how long it takes.
func testProber(t *testing.T, respond func(addr string, n int) (probeResult, time.Duration), test func(*Fleet, *fakePods)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pods := &fakePods{begin: time.Now(), probes: map[string][]time.Duration{}, respond: respond}
		f := New(Config{Probe: &Prober{probe: pods.probe}})
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- f.Run(ctx) }()
		test(f, pods)
		cancel()
		if err := <-ran; err != nil {
			t.Error(err)
		}
	})
}

func within(t *testing.T, what string, got, low, high int) {
	t.Helper()
	if got < low || got > high {
		t.Errorf("%s: %d, expected %d to %d", what, got, low, high)
	}
}

// countBetween counts the probes in a period.
func countBetween(times []time.Duration, from, to time.Duration) int {
	n := 0
	for _, d := range times {
		if d >= from && d < to {
			n++
		}
	}
	return n
}

func waitStarted(e *Entry) {
	for e.StartedPodCount() == 0 {
		<-e.Changed()
	}
}

func waitNotStarted(e *Entry) {
	for e.StartedPodCount() != 0 {
		<-e.Changed()
	}
}

func TestProbesOfPodThatDoesNotStart(t *testing.T) {
	testProber(t, func(string, int) (probeResult, time.Duration) { return probeResult{outcome: outcomeUnreachable}, 0 }, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(5 * time.Minute)
		times := pods.times(addr1)
		if times[0] != 0 {
			t.Errorf("first probe after %v, expected immediately", times[0])
		}
		within(t, "in the first 40 ms", countBetween(times, 0, 40*time.Millisecond), 6, 11)
		within(t, "in the first second", countBetween(times, 0, time.Second), 43, 66)
		within(t, "in the eleventh second", countBetween(times, 10*time.Second, 11*time.Second), 3, 6)
		within(t, "in the third minute", countBetween(times, 2*time.Minute, 3*time.Minute), 50, 75)
		for i := range times[1:] {
			if pause := times[i+1] - times[i]; pause < 4*time.Millisecond || pause < 20*time.Millisecond && times[i] > 200*time.Millisecond || pause > 1200*time.Millisecond {
				t.Fatalf("a pause of %v at %v", pause, times[i])
			}
		}
	})
}

// A started pod is rechecked rarely, and probed often after it is lost.
func TestProbesOfStartedPod(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		switch {
		case n < 10:
			return response(503, "starting"), time.Millisecond
		case n < 22:
			return response(200, "ready"), time.Millisecond
		}
		return probeResult{outcome: outcomeUnreachable}, 0
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		e := f.Get(refOf(1))
		waitStarted(e)
		started := time.Since(pods.begin)
		if n := len(pods.times(addr1)); n != 11 {
			t.Errorf("started after probe %d, expected 11", n)
		}
		if s := *e.Pods()[0].Status(); s != (PodStatus{State: PodStarted, Kind: KindWatchdog, HasFreeSlot: true, MaxInflight: 4, MaxQueue: 2}) {
			t.Errorf("%+v", s)
		}
		waitNotStarted(e)
		lost := time.Since(pods.begin)
		within(t, "probes until it was lost", countBetween(pods.times(addr1), started, lost-1), 11, 11)
		within(t, "seconds for twelve probes", int((lost-started)/time.Second), 48, 72)
		time.Sleep(time.Second)
		within(t, "in the second after", countBetween(pods.times(addr1), lost, lost+time.Second), 43, 66)
		if s := e.Pods()[0].Status(); s.Kind != KindWatchdog || s.MaxInflight != 4 {
			t.Errorf("a lost watchdog is %+v", *s)
		}
	})
}

func TestProbesOfFullPod(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if n > 0 && n < 101 {
			return response(429, "max_inflight reached"), time.Millisecond
		}
		return response(200, "ready"), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(time.Second)
		p := f.Get(refOf(1)).Pods()[0]
		if n := len(pods.times(addr1)); n != 1 {
			t.Fatalf("%d probes of a started pod in its first second", n)
		}
		defer p.Entry().RegisterSlotWaiter()()
		begin := time.Since(pods.begin)
		p.MarkFull()
		if p.Status().HasFreeSlot || p.State() != PodStarted {
			t.Fatal("after MarkFull it has a free slot, or is not started")
		}
		for !p.Status().HasFreeSlot {
			<-p.Entry().Changed()
		}
		times := pods.times(addr1)[1:]
		if first := times[0] - begin; first < 5*time.Millisecond || first > 15*time.Millisecond {
			t.Errorf("first probe after %v, expected about 10 ms", first)
		}
		if took := times[len(times)-1] - begin; len(times) != 101 || took < 4*time.Second || took > 6*time.Second {
			t.Errorf("%d probes in %v, expected 101 in about 5 s", len(times), took)
		}
	})
}

func TestFullPodIsProbedOftenOnlyWhileRequestsWait(t *testing.T) {
	testProber(t, func(string, int) (probeResult, time.Duration) { return response(429, ""), 0 }, func(f *Fleet, pods *fakePods) {
		probesIn := func(d time.Duration) int {
			before := len(pods.times(addr1))
			synctest.Sleep(d)
			return len(pods.times(addr1)) - before
		}
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(5 * time.Second)
		for range 5 {
			within(t, "in 10 s while nobody waits", probesIn(10*time.Second), 8, 15)
			before := len(pods.times(addr1))
			done := f.Get(refOf(1)).RegisterSlotWaiter()
			time.Sleep(SlotWaitProbeInterval + 1)
			within(t, "when a request begins to wait", len(pods.times(addr1))-before, 1, 2)
			within(t, "in a second of waiting", probesIn(time.Second), 16, 26)
			done()
		}
	})
}

// A pod without enough CPU responds quickly until it has used its share, and then stalls.
func TestProbesLeaveScarceCPUToRequests(t *testing.T) {
	var recovered atomic.Bool
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if n%10 == 1 && !recovered.Load() {
			return response(429, ""), time.Second
		}
		return response(429, ""), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		defer f.Get(refOf(1)).RegisterSlotWaiter()()
		time.Sleep(time.Minute)
		within(t, "in a minute of waiting", len(pods.times(addr1)), 40, 120)
		recovered.Store(true)
		time.Sleep(time.Minute)
		within(t, "in a second after it has recovered", countBetween(pods.times(addr1), 80*time.Second, 81*time.Second), 16, 26)
	})
}

func TestSlowWatchdogIsUsedAgainAtOnce(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		return response(200, "ready"), []time.Duration{0, time.Hour, time.Hour, time.Second}[min(n, 3)]
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		e := f.Get(refOf(1))
		waitStarted(e)
		waitNotStarted(e)
		waitStarted(e)
		within(t, "probes until it serves again", len(pods.times(addr1)), 4, 4)
	})
}

func TestProbesOfPodWithoutResources(t *testing.T) {
	testProber(t, func(string, int) (probeResult, time.Duration) {
		return response(503, "disk: past its mark"), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		defer f.Get(refOf(1)).RegisterSlotWaiter()()
		time.Sleep(time.Minute)
		times := pods.times(addr1)
		within(t, "in the first five seconds", countBetween(times, 0, 5*time.Second), 85, 125)
		within(t, "in the last ten of a minute", countBetween(times, 50*time.Second, time.Minute), 33, 50)
	})
}

// Many failed requests cause a probe at most every 10 ms, and do not postpone it.
func TestProbesAfterManyRejections(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) { return response(429, ""), 2 * time.Millisecond }, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		synctest.Wait()
		p := f.Get(refOf(1)).Pods()[0]
		for range 10_000 {
			p.MarkFull()
			time.Sleep(100 * time.Microsecond)
		}
		within(t, "probes in a second of rejections", len(pods.times(addr1)), 18, 101)
		n := len(pods.times(addr1))
		for range 10_000 {
			p.MarkUnreachable()
			time.Sleep(100 * time.Microsecond)
		}
		within(t, "probes in a second of failed connections", len(pods.times(addr1))-n, 18, 101)
	})
}

// A result is discarded if a request has found something else since the probe began.
func TestOutdatedResultsAreDiscarded(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		return response(200, "ready"), 100 * time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(50 * time.Millisecond)
		p := f.Get(refOf(1)).Pods()[0]
		p.MarkUnreachable()
		time.Sleep(60 * time.Millisecond)
		if p.State() != PodStarting {
			t.Error("started by a probe from before MarkUnreachable")
		}
		time.Sleep(100 * time.Millisecond)
		if p.State() != PodStarted {
			t.Error("not started by a probe from after MarkUnreachable")
		}
		// Endless rejections do not hide the results forever.
		for range 100 {
			p.MarkFull()
			time.Sleep(10 * time.Millisecond)
			if p.Status().HasFreeSlot {
				return
			}
		}
		t.Error("no free slot for a second, though the pod responds 200")
	})
}

func TestOneTimeoutIsTolerated(t *testing.T) {
	timeouts := map[int]bool{1: true, 3: true, 4: true}
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if timeouts[n] {
			return probeResult{}, time.Hour
		}
		return response(200, "ready"), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		e := f.Get(refOf(1))
		waitStarted(e)
		waitNotStarted(e)
		if n := len(pods.times(addr1)); n != 5 {
			t.Errorf("lost after probe %d, expected 5: the second consecutive timeout", n)
		}
		waitStarted(e)
	})
}

func TestPodsWithoutWatchdog(t *testing.T) {
	var closed atomic.Bool
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		switch {
		case closed.Load():
			return probeResult{outcome: outcomeUnreachable}, 0
		case n == 0:
			return probeResult{outcome: outcomeResponded, response: readyResponse{status: 404}}, time.Millisecond
		}
		return probeResult{outcome: outcomeConnected}, 0
	}, func(f *Fleet, pods *fakePods) {
		setReady := func(ready bool) {
			info := podOf(1)
			info.Ready = ready
			f.Put(functionOf(refOf(1), info))
		}
		setReady(false)
		time.Sleep(time.Minute)
		p := f.Get(refOf(1)).Pods()[0]
		if s := *p.Status(); s != (PodStatus{Kind: KindNoWatchdog}) {
			t.Fatalf("not ready: %+v", s)
		}
		if n := len(pods.times(addr1)); n != 1 {
			t.Errorf("%d probes, expected 1: only the provider knows when it is ready", n)
		}
		setReady(true)
		time.Sleep(100 * time.Millisecond)
		if s := *p.Status(); s != (PodStatus{Kind: KindNoWatchdog, State: PodStarted, HasFreeSlot: true}) {
			t.Errorf("ready: %+v", s)
		}
		setReady(false)
		if p.State() != PodStarting || p.Status().HasFreeSlot {
			t.Error("started, but not ready")
		}
		setReady(true)
		time.Sleep(100 * time.Millisecond)
		closed.Store(true)
		time.Sleep(10 * time.Second)
		if p.State() != PodStarting {
			t.Error("started, but its port is closed")
		}
		closed.Store(false)
		time.Sleep(2 * time.Second)
		if p.State() != PodStarted {
			t.Error("not started, but its port is open")
		}
	})
}

// A ready pod that accepts connections but does not respond is assumed to have no
// fwatchdog. It is probed again, because it may be a watchdog without CPU.
func TestPodWithoutResponse(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if n < 8 {
			return probeResult{}, time.Hour
		}
		return response(200, "ready"), 0
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		p := f.Get(refOf(1)).Pods()[0]
		time.Sleep(20 * time.Second)
		if s := p.Status(); s.Kind != KindNoWatchdog || s.State != PodStarted {
			t.Fatalf("%+v", *s)
		}
		within(t, "probes until then", len(pods.times(addr1)), 3, 4)
		time.Sleep(10 * time.Minute)
		if s := p.Status(); s.Kind != KindWatchdog || s.State != PodStarted {
			t.Errorf("after the first response: %+v", *s)
		}
	})
}

func TestSleepersAreNotProbed(t *testing.T) {
	testProber(t, func(string, int) (probeResult, time.Duration) { return response(200, "ready"), 0 }, func(f *Fleet, pods *fakePods) {
		sleeper := podOf(1)
		sleeper.Asleep = true
		f.Put(functionOf(refOf(1), sleeper))
		time.Sleep(time.Minute)
		within(t, "probes while it sleeps", len(pods.times(addr1)), 1, 1)
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(time.Minute)
		within(t, "probes after its wake-up", len(pods.times(addr1)), 10, 17)
	})
}

func TestStoppingPodsAreNotProbed(t *testing.T) {
	testProber(t, func(addr string, n int) (probeResult, time.Duration) {
		if addr == addr1 {
			return response(503, "draining"), 0
		}
		return response(200, "ready"), 0
	}, func(f *Fleet, pods *fakePods) {
		two, three, four := podOf(2), podOf(3), podOf(4)
		two.Stopping = true
		four.Addr = ""
		f.Put(functionOf(refOf(1), podOf(1), two, three, four))
		time.Sleep(time.Second)
		all := f.Get(refOf(1)).Pods()
		if all[0].State() != PodStopping {
			t.Error("a draining pod is not stopping")
		}
		all[2].MarkStopping()
		time.Sleep(time.Minute)
		f.Put(functionOf(refOf(1), podOf(1), two, three, four))
		all[0].MarkUnreachable()
		time.Sleep(time.Minute)
		for addr, want := range map[string]int{addr1: 1, "10.0.0.2:8080": 0, "10.0.0.3:8080": 1, "": 0} {
			if n := len(pods.times(addr)); n != want {
				t.Errorf("%q: %d probes, expected %d", addr, n, want)
			}
		}
	})
}

// A result does not apply to the next pod at the same address.
func TestPodIsReplacedDuringProbe(t *testing.T) {
	testProber(t, func(string, int) (probeResult, time.Duration) { return response(200, "ready"), 100 * time.Millisecond }, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		e := f.Get(refOf(1))
		old := e.Pods()[0]
		time.Sleep(50 * time.Millisecond)
		next := podOf(1)
		next.UID = "next"
		f.Put(functionOf(refOf(1), next))
		time.Sleep(75 * time.Millisecond) // the first probe has ended
		if old.State() != PodStopping || e.StartedPodCount() != 0 {
			t.Errorf("the old pod is %v, and %d are started", old.State(), e.StartedPodCount())
		}
		time.Sleep(time.Second)
		if old.State() != PodStopping || e.StartedPodCount() != 1 || len(pods.times(addr1)) != 2 {
			t.Errorf("the old pod is %v, %d are started, after %d probes", old.State(), e.StartedPodCount(), len(pods.times(addr1)))
		}
	})
}

func TestLocalErrorsDoNotChangeStatus(t *testing.T) {
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if n > 0 {
			return probeResult{err: syscall.EMFILE}, 0
		}
		return response(200, "ready"), 0
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(time.Minute)
		p := f.Get(refOf(1)).Pods()[0]
		if p.State() != PodStarted || !p.Status().HasFreeSlot {
			t.Errorf("%+v", *p.Status())
		}
		p.MarkUnreachable()
		time.Sleep(time.Second)
		if p.State() != PodStarting {
			t.Errorf("%v without a response since MarkUnreachable", p.State())
		}
	})
}

// A pod that a request waits for is found quickly, although thousands of others time out,
// crash or are full.
//
//test:slow
func TestNewPodAmongMany(t *testing.T) {
	testProber(t, func(addr string, n int) (probeResult, time.Duration) {
		switch addr {
		case "timeout":
			return probeResult{}, time.Hour
		case "refused":
			return probeResult{outcome: outcomeUnreachable}, time.Millisecond
		case "full":
			return response(429, ""), 5 * time.Millisecond
		}
		return response(200, "ready"), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		// A pod leaves the class urgent after its first timeout. Within urgentProbePeriod, the slots of
		// that class are enough for 5,120 timeouts; with more, a new pod waits for them.
		for i := range programtest.Rounds(1500, 5000, 14_000) {
			info := podOf(i)
			info.Addr = []string{"timeout", "refused", "full"}[i%3]
			f.Put(functionOf(refOf(i), info))
		}
		time.Sleep(11 * time.Second)
		for round := range 3 {
			ref := function.Ref{Name: "new", Namespace: "test"}
			begin := time.Now()
			f.Put(functionOf(ref, podOf(-1-round)))
			waitStarted(f.Get(ref))
			if took := time.Since(begin); took > 50*time.Millisecond {
				t.Errorf("round %d: started after %v, expected at most 50 ms", round, took)
			}
			f.Delete(ref)
			time.Sleep(time.Second)
		}
		pods.mu.Lock()
		defer pods.mu.Unlock()
		if pods.most > DefaultMaxConcurrentProbes {
			t.Errorf("%d concurrent probes, expected at most %d", pods.most, DefaultMaxConcurrentProbes)
		}
	})
}

// The same, if thousands of others are new too, more than the rate allows.
//
//test:slow
func TestNewPodAmongManyNewPods(t *testing.T) {
	testProber(t, func(addr string, n int) (probeResult, time.Duration) {
		if addr == "refused" {
			return probeResult{outcome: outcomeUnreachable}, time.Millisecond
		}
		return response(200, "ready"), time.Millisecond
	}, func(f *Fleet, pods *fakePods) {
		for i := range 5000 {
			info := podOf(i)
			info.Addr = "refused"
			f.Put(functionOf(refOf(i), info))
		}
		time.Sleep(2 * time.Second)
		begin := time.Now()
		f.Put(functionOf(refOf(-1), podOf(-1)))
		waitStarted(f.Get(refOf(-1)))
		if took := time.Since(begin); took > 20*time.Millisecond {
			t.Errorf("started after %v, expected at most 20 ms", took)
		}
		within(t, "probes in two seconds", len(pods.times("refused")), 18_000, 22_000)
	})
}

// The rate of rechecks does not grow with the number of pods.
//
//test:slow
func TestRecheckRate(t *testing.T) {
	const number = 2000
	testProber(t, func(string, int) (probeResult, time.Duration) { return response(200, "ready"), time.Millisecond }, func(f *Fleet, pods *fakePods) {
		for i := range number {
			f.Put(functionOf(refOf(i), podOf(i)))
		}
		time.Sleep(10 * time.Second)
		count := func() (n int) {
			for i := range number {
				n += len(pods.times(podOf(i).Addr))
			}
			return n
		}
		before := count()
		time.Sleep(time.Minute)
		within(t, "rechecks in a minute", count()-before, 11_000, 12_100)
		for i := range number {
			if n := len(pods.times(podOf(i).Addr)); n < 5 || n > 10 {
				t.Fatalf("a pod was probed %d times in 70 s, expected about 7", n)
			}
		}
	})
}

// Pods are probed only while Run runs.
func TestProbesDuringRunOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := &fakePods{begin: time.Now(), probes: map[string][]time.Duration{}, respond: func(string, int) (probeResult, time.Duration) {
			return probeResult{outcome: outcomeUnreachable}, 0
		}}
		f := New(Config{Probe: &Prober{probe: pods.probe}})
		f.Put(functionOf(refOf(1), podOf(1)))
		time.Sleep(time.Second)
		if len(pods.probes) != 0 {
			t.Error("probed before Run")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := f.Run(ctx); err != nil {
			t.Error(err)
		}
		n := len(pods.times(addr1))
		within(t, "probes during Run", n, 24, 50)
		f.Put(functionOf(refOf(2), podOf(2)))
		f.Get(refOf(1)).Pods()[0].MarkUnreachable()
		f.Delete(refOf(1))
		time.Sleep(time.Second)
		if len(pods.times(addr1)) != n || len(pods.times("10.0.0.2:8080")) != 0 {
			t.Error("probed after Run")
		}
	})
}

func TestUnreachableReason(t *testing.T) {
	refused := syscall.ECONNREFUSED
	testProber(t, func(_ string, n int) (probeResult, time.Duration) {
		if n < 5 {
			return probeResult{outcome: outcomeUnreachable, err: refused}, time.Millisecond
		}
		return response(200, ""), 0
	}, func(f *Fleet, pods *fakePods) {
		f.Put(functionOf(refOf(1), podOf(1)))
		p := f.Get(refOf(1)).Pods()[0]
		if got := p.UnreachableReason(); got != "" {
			t.Errorf("before the first probe: %q", got)
		}
		time.Sleep(5 * time.Millisecond)
		if got := p.UnreachableReason(); got != refused.Error() {
			t.Errorf("after a failed probe: %q", got)
		}
		time.Sleep(time.Minute)
		if got := p.UnreachableReason(); got != "" || p.State() != PodStarted {
			t.Errorf("after a successful probe: %q, %s", got, p.State())
		}
	})
}

// openFiles counts the file descriptors of this process.
func openFiles(t testing.TB) int {
	t.Helper()
	all, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skipf("cannot count file descriptors: %v", err)
	}
	return len(all)
}

// serveReady responds to requests like a watchdog, whose handler has not started while
// starting is set.
func serveReady(c net.Conn, starting *atomic.Bool) {
	for in := bufio.NewReader(c); ; {
		if _, err := http.ReadRequest(in); err != nil {
			return
		}
		status, body := "200 OK", "ready"
		if starting.Load() {
			status, body = "503 Service Unavailable", "starting"
		}
		fmt.Fprintf(c, "HTTP/1.1 %s\r\nContent-Length: %d\r\n%s\r\n%s", status, len(body), limitHeaders, body)
	}
}

// Probes of many pods at real addresses use a limited number of connections, and leave
// neither connections nor goroutines behind.
//
//test:slow
func TestProbesReleaseResources(t *testing.T) {
	const functions = 20
	number := programtest.Rounds(200, 2000, 2000)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur < 2*uint64(number) {
		t.Skipf("the limit of open files is %d, %d are needed", limit.Cur, 2*number)
	}
	var starting atomic.Bool
	starting.Store(true)
	all := make([][]function.Pod, functions)
	for i := range number {
		l, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 1+i/200/200, 1+i/200%200, 1+i%200))
		if errors.Is(err, syscall.EADDRNOTAVAIL) {
			t.Skip("this machine has only one loopback address")
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer func() { _ = c.Close() }()
					serveReady(c, &starting)
				}()
			}
		}()
		all[i%functions] = append(all[i%functions], function.Pod{Name: fmt.Sprint(i), UID: fmt.Sprint(i), Addr: l.Addr().String()})
	}
	settle := func(when string, goroutines, files int) {
		t.Helper()
		deadline := time.Now().Add(waitTimeout)
		for runtime.NumGoroutine() > goroutines || openFiles(t) > files {
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d goroutines and %d open files, expected at most %d and %d", when, runtime.NumGoroutine(), openFiles(t), goroutines, files)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	_ = openFiles(t)
	goroutines, files := runtime.NumGoroutine(), openFiles(t)

	pr := &Prober{}
	f := New(Config{Probe: pr})
	ctx, cancel := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- f.Run(ctx) }()
	for i, pods := range all {
		f.Put(functionOf(refOf(i), pods...))
	}
	for i := range functions {
		e := f.Get(refOf(i))
		waitFor(t, e, "all known as watchdogs", func() bool {
			for _, p := range e.Pods() {
				if p.Status().Kind != KindWatchdog {
					return false
				}
			}
			return true
		})
	}
	if n := openFiles(t) - files; n > 2*2*DefaultMaxConcurrentProbes+50 { // this process has both ends
		t.Errorf("%d open files while all start, expected two for each of %d probes and as many idle connections", n, DefaultMaxConcurrentProbes)
	}
	starting.Store(false)
	for i := range functions {
		e := f.Get(refOf(i))
		waitFor(t, e, "all started", func() bool { return e.StartedPodCount() == number/functions })
	}
	// Run, and rechecks in progress.
	settle("started", goroutines+1+healthyPodProbesPerSecond/2, files+healthyPodProbesPerSecond/2)
	for i := range functions {
		f.Delete(refOf(i))
	}
	settle("deleted", goroutines+1, files)
	cancel()
	if err := <-ran; err != nil {
		t.Error(err)
	}
	if pr.idleConns != 0 {
		t.Errorf("%d idle connections are counted", pr.idleConns)
	}
	settle("after Run", goroutines, files)
}

// Run closes idle connections, and aborts probes that hang.
func TestRunReturnsDuringProbes(t *testing.T) {
	var starting atomic.Bool
	starting.Store(true)
	watchdog := listen(t, func(c net.Conn) { serveReady(c, &starting) })
	hangs := listen(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
	files := openFiles(t)
	f := New(Config{Probe: &Prober{Timeout: time.Hour}})
	ctx, cancel := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- f.Run(ctx) }()
	f.Put(functionOf(refOf(1), function.Pod{UID: "1", Addr: watchdog}, function.Pod{UID: "2", Addr: hangs}))
	e := f.Get(refOf(1))
	waitFor(t, e, "known as a watchdog", func() bool { return e.Pods()[0].Status().Kind == KindWatchdog })
	cancel()
	if err := <-ran; err != nil {
		t.Error(err)
	}
	programtest.Eventually(t, "all connections are closed", func() bool { return openFiles(t) <= files })
}
