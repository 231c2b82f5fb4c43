package dispatch

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestQueueOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0)))
		first := acquireNow(t, d)
		var order []int
		for i := range 100 {
			go func() {
				r := &testRequest{d: d}
				if err := r.acquire(t.Context()); err != nil {
					t.Error(err)
					return
				}
				order = append(order, i) // no race: there is one slot
				r.release(ResultHandled)
			}()
			synctest.Wait()
		}
		first.release(ResultHandled)
		synctest.Wait()
		if len(order) != 100 || !slices.IsSorted(order) {
			t.Errorf("served in the order %v", order)
		}
		checkIdle(t, d)
	})
}

// TestRejectedRequestKeepsPosition: a request that a pod rejected comes before
// those that arrived later.
func TestRejectedRequestKeepsPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(2, 0))
		d := reg.DispatcherFor(e)
		one, two := acquireNow(t, d), acquireNow(t, d)
		var order []string
		wait := func(name string, r *testRequest, acquire func(context.Context) error) {
			go func() {
				if err := acquire(t.Context()); err != nil {
					t.Error(err)
				}
				order = append(order, name)
				r.release(ResultHandled)
			}()
			synctest.Wait()
		}
		waitAgain := func(r *testRequest) func(context.Context) error {
			return func(ctx context.Context) error { return d.Wait(ctx, &r.Waiter) }
		}
		three := &testRequest{d: d}
		wait("three", three, three.acquire)
		two.release(ResultRejected)
		wait("two", two, waitAgain(two))
		one.release(ResultRejected)
		wait("one", one, waitAgain(one))
		if len(order) != 0 {
			t.Fatalf("%v were sent to a full pod", order)
		}
		checkQueues(t, d)
		e.Pods()[0].SetStatus(fleettest.WatchdogStatus(2, 0))
		synctest.Sleep(time.Second)
		if want := []string{"one", "two", "three"}; !slices.Equal(order, want) {
			t.Errorf("served in the order %v, want %v", order, want)
		}
		checkIdle(t, d)
	})
}

// newBusyDispatcher returns a dispatcher whose only slot is in use. The test
// itself must call serveQueue, in place of runQueueLoop.
func newBusyDispatcher(t *testing.T) (d *Dispatcher, e *fleet.Entry, first *testRequest) {
	reg, f, _ := newRegistry(t, nil)
	e = fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0))
	d = reg.DispatcherFor(e)
	first = acquireNow(t, d)
	d.watching = true
	return d, e, first
}

// TestClientDisconnectsWithSlot: a request that is canceled just when it gets a slot
// passes the slot on.
func TestClientDisconnectsWithSlot(t *testing.T) {
	d, e, first := newBusyDispatcher(t)
	var one, two Waiter
	for _, w := range []*Waiter{&one, &two} {
		w.ready = make(chan struct{}, 1)
		if err := d.Admit(w, true); err != nil || !d.enqueue(w) {
			t.Fatal("not queued")
		}
	}
	first.release(ResultHandled)
	if one.endpoint == nil || two.endpoint != nil {
		t.Fatalf("slots of the two requests: %v and %v", one.endpoint, two.endpoint)
	}
	d.Cancel(&one)
	if two.endpoint == nil {
		t.Error("the second request did not get the slot")
	}
	d.Release(&two, ResultHandled)
	if _, _, more := d.serveQueue(e); more {
		t.Error("requests are still queued")
	}
	checkIdle(t, d)
}

// TestNewRequestDoesNotOvertake: a new request does not take a slot that became
// free while others were waiting for it.
func TestNewRequestDoesNotOvertake(t *testing.T) {
	d, e, first := newBusyDispatcher(t)
	var one, two, three Waiter
	for _, w := range []*Waiter{&one, &two, &three} {
		w.ready = make(chan struct{}, 1)
	}
	if err := d.Admit(&one, true); err != nil || !d.enqueue(&one) {
		t.Fatal("not queued")
	}
	if err := d.Admit(&two, false); err != nil || two.endpoint != nil { // its body is being read
		t.Fatal("got a slot")
	}
	e.Pods()[0].SetStatus(fleettest.WatchdogStatus(3, 0))
	if err := d.Admit(&three, true); err != nil || three.endpoint != nil {
		t.Error("the third request got a slot before the first")
	}
	if !d.enqueue(&two) || two.endpoint != nil {
		t.Error("the second request got a slot before the first")
	}
	if _, _, more := d.serveQueue(e); more {
		t.Error("requests are still queued")
	}
	if one.endpoint == nil || two.endpoint == nil || three.endpoint != nil {
		t.Errorf("slots of the three requests: %v, %v, %v", one.endpoint, two.endpoint, three.endpoint)
	}
	d.Cancel(&three)
	d.Release(&one, ResultHandled)
	d.Release(&two, ResultHandled)
	first.release(ResultHandled)
	checkIdle(t, d)
}

// TestWaitEnds tests all reasons for which a request stops waiting without a
// slot.
func TestWaitEnds(t *testing.T) {
	// busy returns a dispatcher whose only slot is in use.
	busy := func(t *testing.T, change func(*Config)) (*Registry, *fleet.Fleet, *Dispatcher, *testRequest) {
		reg, f, _ := newRegistry(t, change)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0)))
		return reg, f, d, acquireNow(t, d)
	}
	t.Run("too many requests", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, _, d, first := busy(t, func(c *Config) { c.HoldRequests = 3 })
			for range 3 {
				go func() {
					if err := (&testRequest{d: d}).run(t.Context()); err != nil {
						t.Error(err)
					}
				}()
			}
			synctest.Wait()
			err := (&testRequest{d: d}).acquire(t.Context())
			if errorReason(err) != "hold_requests" {
				t.Errorf("the fourth request: %v", err)
			}
			first.release(ResultHandled)
			synctest.Wait()
			checkIdle(t, d)
		})
	})
	t.Run("timeout", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, _, d, first := busy(t, func(c *Config) { c.HoldTime = 3 * time.Second })
			for i := range 3 {
				go func() {
					time.Sleep(time.Duration(i) * 100 * time.Millisecond)
					start := time.Now()
					reason := errorReason((&testRequest{d: d}).acquire(t.Context()))
					if waited := time.Since(start); reason != "full" || waited != 3*time.Second {
						t.Errorf("request %d: %s after %v", i, reason, waited)
					}
				}()
			}
			time.Sleep(4 * time.Second)
			first.release(ResultHandled)
			checkIdle(t, d)
		})
	})
	t.Run("timeout while the body is read", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, _, d, first := busy(t, func(c *Config) { c.HoldTime = 3 * time.Second })
			start := time.Now()
			var slow Waiter
			if err := d.Admit(&slow, false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(500 * time.Millisecond)
			go func() { _ = (&testRequest{d: d}).acquire(t.Context()) }()
			time.Sleep(2400 * time.Millisecond)
			err := d.Wait(t.Context(), &slow) // is now the first in the queue
			if waited := time.Since(start); errorReason(err) != "full" || waited != 3*time.Second {
				t.Errorf("%v after %v", err, waited)
			}
			time.Sleep(time.Second)
			first.release(ResultHandled)
			checkIdle(t, d)
		})
	})
	t.Run("only pods that lack resources", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			reg, f, p := newRegistry(t, nil)
			e := fleettest.Put(f, fleettest.NewFunction("a", 2, 2), fleettest.NoResourcesStatus)
			err := (&testRequest{d: reg.DispatcherFor(e)}).acquire(t.Context())
			if errorReason(err) != "full" || !strings.Contains(err.Error(), "2 started") || p.WakeCount() != 0 {
				t.Errorf("%v, %d wakes", err, p.WakeCount())
			}
			time.AfterFunc(time.Second, func() { e.Pods()[1].SetStatus(fleettest.WatchdogStatus(10, 0)) })
			r := &testRequest{d: reg.DispatcherFor(e)}
			if err := r.run(t.Context()); err != nil || r.pod.Info().Name != "a-1" {
				t.Errorf("once one has resources: %v at %v", err, r.pod)
			}
		})
	})
	t.Run("client disconnects", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, _, d, first := busy(t, nil)
			ctx, leave := context.WithCancel(t.Context())
			for range 100 {
				go func() {
					if err := (&testRequest{d: d}).acquire(ctx); !errors.Is(err, context.Canceled) {
						t.Errorf("got %v", err)
					}
				}()
			}
			synctest.Wait()
			checkQueues(t, d)
			leave()
			synctest.Wait()
			first.release(ResultHandled)
			checkIdle(t, d)
		})
	})
	t.Run("function deleted", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			reg, f, d, first := busy(t, nil)
			go func() {
				if reason := errorReason((&testRequest{d: d}).acquire(t.Context())); reason != "gone" {
					t.Errorf("got %s", reason)
				}
			}()
			synctest.Wait()
			f.Delete(d.ref)
			synctest.Wait()
			reg.updateDispatchers()
			if len(reg.allDispatchers()) != 1 {
				t.Error("the dispatcher was removed although a request is running")
			}
			first.release(ResultHandled)
			checkIdle(t, d)
			reg.updateDispatchers()
			if len(reg.allDispatchers()) != 0 {
				t.Error("the dispatcher of a deleted function was not removed")
			}
		})
	})
	t.Run("gateway closed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			reg, _, d, first := busy(t, nil)
			go func() {
				if reason := errorReason((&testRequest{d: d}).acquire(t.Context())); reason != "stopping" {
					t.Errorf("got %s", reason)
				}
			}()
			synctest.Wait()
			reg.Close()
			synctest.Wait()
			first.release(ResultHandled)
			checkIdle(t, d)
		})
	})
}

// TestTrigger: the autoscaler is notified once when requests start to wait for
// running pods, but not if they wait for the first pod.
func TestTrigger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var triggered []function.Ref
		reg, f, _ := newRegistry(t, func(c *Config) { c.Trigger = func(ref function.Ref) { triggered = append(triggered, ref) } })
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0)))
		first := acquireNow(t, d)
		for range 10 {
			go func() { _ = (&testRequest{d: d}).run(t.Context()) }()
		}
		synctest.Wait()
		first.release(ResultHandled)
		ctx, leave := context.WithCancel(t.Context())
		f.Put(fleettest.NewFunction("starting", 1, 0))
		go func() { _ = (&testRequest{d: reg.DispatcherFor(f.Get(fleettest.RefOf("starting")))}).acquire(ctx) }()
		synctest.Wait()
		leave()
		synctest.Wait()
		if len(triggered) != 1 || triggered[0] != d.ref {
			t.Errorf("triggered %v", triggered)
		}
	})
}

// TestRecreatedFunction: a function that is deleted and created again keeps its
// requests and counters.
func TestRecreatedFunction(t *testing.T) {
	reg, f, _ := newRegistry(t, nil)
	fn := fleettest.NewFunction("a", 1, 1)
	d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 0)))
	first := acquireNow(t, d)
	f.Delete(fn.Ref)
	reg.updateDispatchers()
	if reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 0))) != d {
		t.Fatal("the function has a new dispatcher")
	}
	acquireNow(t, d).release(ResultHandled)
	if got := d.demand(time.Now()); got.Running != 1 || got.Requests != 2 || got.Pods["a-0"].Running != 1 {
		t.Errorf("%+v", got)
	}
	first.release(ResultHandled)
	checkIdle(t, d)
}

// randomTest sends random requests to one dispatcher while its pods change, and
// checks the limits of the pods.
type randomTest struct {
	t     *testing.T
	fleet *fleet.Fleet
	d     *Dispatcher
	fn    *function.Function
	limit int // of each pod

	mu             sync.Mutex
	running, async map[string]int // by pod; async counts only asynchronous calls
	finished       int
}

// request sends one request, up to three times if attempts fail.
func (rt *randomTest) request(r *rand.Rand) {
	sleep := func(limit time.Duration) { time.Sleep(time.Duration(r.Int64N(int64(limit)))) }
	sleep(2 * time.Second)
	timeout := time.Hour
	if r.IntN(5) == 0 {
		timeout = time.Duration(r.Int64N(int64(time.Second)))
	}
	ctx, cancel := context.WithTimeout(rt.t.Context(), timeout)
	defer cancel()
	req := &testRequest{d: rt.d}
	req.Kind = callIf(r.IntN(2) == 0)
	err := req.acquire(ctx)
	for attempt := 0; err == nil; attempt++ {
		pod := req.pod
		rt.start(req)
		sleep(200 * time.Millisecond)
		result := ResultHandled
		if attempt < 3 && r.IntN(4) == 0 {
			result = []AttemptResult{ResultRejected, ResultRejected, ResultUnreachable, ResultDraining, ResultConnectionBroken, ResultNotSent}[r.IntN(6)]
		}
		rt.add(req, -1)
		req.release(result)
		if result == ResultHandled {
			break
		}
		go func() { // as the prober does
			time.Sleep(25 * time.Millisecond)
			pod.SetStatus(fleettest.WatchdogStatus(rt.limit, 0))
		}()
		err = rt.d.Wait(ctx, &req.Waiter)
	}
	rt.mu.Lock()
	defer rt.mu.Unlock()
	rt.finished++
}

// start counts a request that has a slot, and checks the limits.
func (rt *randomTest) start(req *testRequest) {
	rt.add(req, 1)
	share := rt.limit
	if req.Kind == KindAsyncCall {
		rank, gateways := rt.d.registry.cfg.Share()
		share = fleet.InstanceQuota(rt.limit, rank, gateways, req.pod.Info().UID)
	}
	name := req.pod.Info().UID
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if rt.running[name] > rt.limit || rt.async[name] > share {
		rt.t.Errorf("pod %s has %d requests with a limit of %d, and %d asynchronous calls with a share of %d",
			name, rt.running[name], rt.limit, rt.async[name], share)
	}
}

func (rt *randomTest) add(req *testRequest, n int) {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	name := req.pod.Info().UID
	rt.running[name] += n
	if req.Kind == KindAsyncCall {
		rt.async[name] += n
	}
}

// changePods replaces some of the three pods.
func (rt *randomTest) changePods(r *rand.Rand, round int) {
	fn := *rt.fn
	fn.Pods = nil
	for _, p := range rt.fn.Pods {
		if r.IntN(4) > 0 {
			fn.Pods = append(fn.Pods, p)
		}
	}
	for len(fn.Pods) < 3 {
		name := fmt.Sprintf("new-%d-%d", round, len(fn.Pods))
		fn.Pods = append(fn.Pods, function.Pod{Name: name, UID: name, Addr: "127.0.0.1:1"})
	}
	rt.fn = &fn
	rt.fleet.Put(&fn)
	for _, p := range rt.fleet.Get(fn.Ref).Pods() {
		delay := time.Duration(r.Int64N(int64(100 * time.Millisecond)))
		go func() {
			time.Sleep(delay)
			p.SetStatus(fleettest.WatchdogStatus(rt.limit, 0))
		}()
	}
}

func TestRandomRequests(t *testing.T) {
	for seed := range uint64(programtest.Rounds(3, 20, 1000)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const requests = 400
				r := rand.New(rand.NewPCG(seed, 4))
				gateways := 1 + r.IntN(3)
				rank := r.IntN(gateways)
				reg, f, _ := newRegistry(t, func(c *Config) { c.Share = func() (int, int) { return rank, gateways } })
				fn := fleettest.NewFunction("a", 3, 3)
				rt := &randomTest{t: t, fleet: f, fn: fn, limit: 1 + r.IntN(6), running: map[string]int{}, async: map[string]int{}}
				rt.d = reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(rt.limit, 0)))
				for range requests {
					go rt.request(rand.New(rand.NewPCG(r.Uint64(), 1)))
				}
				for round := range 40 {
					time.Sleep(50 * time.Millisecond)
					rt.changePods(r, round)
					synctest.Wait()
					checkQueues(t, rt.d)
				}
				synctest.Sleep(10 * time.Minute)
				if rt.finished != requests {
					t.Errorf("%d of %d requests finished", rt.finished, requests)
				}
				checkIdle(t, rt.d)
			})
		})
	}
}
