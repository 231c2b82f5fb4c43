package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// fakeCluster makes a Provider start pods.
type fakeCluster struct {
	fleet *fleet.Fleet
	// startTime is how long a pod takes to start.
	startTime time.Duration
}

func newFakeCluster(f *fleet.Fleet, p *fleettest.Provider, startTime time.Duration) *fakeCluster {
	c := &fakeCluster{f, startTime}
	p.OnWake = c.wake
	return c
}

func (c *fakeCluster) wake(_ context.Context, ref function.Ref, replicas int) error {
	fn := *c.fleet.Get(ref).Function()
	fn.Replicas = replicas
	fn.Pods = fleettest.NewFunction(ref.Name, replicas, replicas).Pods
	c.fleet.Put(&fn)
	go func() {
		time.Sleep(c.startTime)
		for _, p := range c.fleet.Get(ref).Pods() {
			p.SetStatus(fleettest.WatchdogStatus(10, 0))
		}
	}()
	return nil
}

func (c *fakeCluster) scaleToZero(ref function.Ref) {
	fn := *c.fleet.Get(ref).Function()
	fn.Replicas, fn.Pods = 0, nil
	c.fleet.Put(&fn)
}

// sendAtOnce sends n requests, each of which runs for duration, and returns the
// errors once all have finished.
func sendAtOnce(ctx context.Context, reg *Registry, e *fleet.Entry, n int, duration time.Duration) (errs []error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			r := &testRequest{d: reg.DispatcherFor(e)}
			err := r.d.Admit(&r.Waiter, true)
			if err == nil && r.endpoint == nil {
				err = r.d.Wait(ctx, &r.Waiter)
			}
			if err == nil {
				time.Sleep(duration)
				r.release(ResultHandled)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
		})
	}
	all.Wait()
	return errs
}

// mustSendAtOnce is sendAtOnce for requests that must succeed.
func mustSendAtOnce(t *testing.T, reg *Registry, e *fleet.Entry, n int, duration time.Duration) {
	t.Helper()
	if errs := sendAtOnce(t.Context(), reg, e, n, duration); errs != nil {
		t.Fatal(errs[0])
	}
}

func TestWakeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, 2*time.Second)
		fn := fleettest.NewFunction("a", 0, 0)
		fn.Spec.Min, fn.Spec.AtStart = 2, 3
		f.Put(fn)
		e := f.Get(fn.Ref)
		for round := range 3 {
			mustSendAtOnce(t, reg, e, 500, time.Millisecond)
			if got := p.WakeCount(); got != round+1 {
				t.Errorf("%d wakes after round %d", got, round+1)
			}
			if got := e.Function().Replicas; got != 3 {
				t.Errorf("%d replicas, want max(1, min, at-start) = 3", got)
			}
			mustSendAtOnce(t, reg, e, 100, 0) // to the running function
			c.scaleToZero(fn.Ref)
		}
		if _, scales := p.TakeCalls(); scales != nil {
			t.Errorf("scaled %v", scales)
		}
		synctest.Wait()
		checkIdle(t, reg.DispatcherFor(e))
		if reg.DispatcherFor(e).waker.active {
			t.Error("scaleUp still runs")
		}
	})
}

func TestNoWake(t *testing.T) {
	t.Run("replicas were requested already", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			reg, f, p := newRegistry(t, nil)
			e := fleettest.Put(f, fleettest.NewFunction("a", 1, 0), fleet.PodStatus{})
			time.AfterFunc(time.Minute, func() { fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(1, 0)) })
			mustSendAtOnce(t, reg, e, 10, 0)
			if got := p.WakeCount(); got != 0 {
				t.Errorf("%d wakes", got)
			}
		})
	})
	t.Run("the function is fixed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			reg, f, p := newRegistry(t, nil)
			fn := fleettest.NewFunction("a", 0, 1)
			fn.Kind, fn.Fixed = function.KindURL, true
			e := fleettest.Put(f, fn, fleettest.NoWatchdogStatus)
			mustSendAtOnce(t, reg, e, 10, 0)
			e.Pods()[0].MarkUnreachable()
			if errs := sendAtOnce(t.Context(), reg, e, 1, 0); len(errs) != 1 || errorReason(errs[0]) != "not_started" {
				t.Errorf("its address does not respond: %v", errs)
			}
			if got := p.WakeCount(); got != 0 {
				t.Errorf("%d wakes", got)
			}
		})
	})
}

// TestWakeContinuesWithoutClient: the first client may disconnect before the provider
// has responded. The other requests still wait for the same wake.
func TestWakeContinuesWithoutClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, time.Second)
		e := fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{})
		p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
			select {
			case <-time.After(time.Second):
				return c.wake(ctx, ref, n)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		ctx, leave := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, leave)
		if errs := sendAtOnce(ctx, reg, e, 1, 0); len(errs) != 1 || !errors.Is(errs[0], context.Canceled) {
			t.Fatal(errs)
		}
		mustSendAtOnce(t, reg, e, 5, 0)
		if got := p.WakeCount(); got != 1 {
			t.Errorf("%d wakes", got)
		}
	})
}

// TestWakeRetry: a failed wake is repeated, and succeeds soon after the provider is
// available again.
func TestWakeRetry(t *testing.T) {
	for _, outage := range []time.Duration{time.Second, 10 * time.Second, 31 * time.Second, 63500 * time.Millisecond, 100 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			reg, f, p := newRegistry(t, nil)
			c := newFakeCluster(f, p, 0)
			end := time.Now().Add(outage)
			p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
				if time.Now().Before(end) {
					return fmt.Errorf("%w: connection refused to 10.0.0.1:6443", function.ErrUnavailable)
				}
				return c.wake(ctx, ref, n)
			}
			mustSendAtOnce(t, reg, fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{}), 100, 0)
			if late := time.Since(end); late > time.Second {
				t.Errorf("outage of %v: woken %v after its end", outage, late)
			}
			if got, limit := p.WakeCount(), int(outage/time.Second)+6; got > limit {
				t.Errorf("outage of %v: %d wakes, want at most %d", outage, got, limit)
			}
			synctest.Wait()
			if events := p.TakeEvents(); len(events) != 2 || !events[0].Warning || events[1].Warning {
				t.Errorf("events %+v, want one failure and one success", events)
			}
		})
	}
}

func TestWakeError(t *testing.T) {
	for _, c := range []struct {
		err  error
		text []string
	}{
		{fmt.Errorf("%w: deployments.apps \"a\" is forbidden: User \"x\" cannot patch", function.ErrForbidden), []string{"not allowed", "give weir the permission"}},
		{fmt.Errorf("%w: dial tcp 10.0.0.1:6443: connection refused", function.ErrUnavailable), []string{"provider unavailable", "keeps trying"}},
		{fmt.Errorf("a.ns: %w: 64 are taken", function.ErrNoCapacity), []string{function.ErrNoCapacity.Error(), "lower their max"}},
		{errors.New("something else at 10.0.0.1"), []string{"provider failed"}},
	} {
		t.Run(c.err.Error(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, p := newRegistry(t, nil)
				p.OnWake = func(context.Context, function.Ref, int) error { return c.err }
				e := fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{})
				start := time.Now()
				errs := sendAtOnce(t.Context(), reg, e, 3, 0)
				if waited := time.Since(start); waited != DefaultMaxWaitTime {
					t.Errorf("waited %v", waited)
				}
				for _, err := range errs {
					var r *Error
					if !errors.As(err, &r) || r.Reason != "not_woken" {
						t.Fatalf("%+v", err)
					}
					for _, want := range append(c.text, "a.ns") {
						if !strings.Contains(r.Text, want) {
							t.Errorf("%q does not contain %q", r.Text, want)
						}
					}
					if strings.Contains(r.Text, "10.0.0.1") || strings.Contains(r.Text, "User") {
						t.Errorf("%q reveals details of the provider", r.Text)
					}
				}
				if events := p.TakeEvents(); len(errs) != 3 || len(events) != 1 || !strings.Contains(events[0].Message, c.err.Error()) {
					t.Errorf("%d errors, events %+v", len(errs), events)
				}
				before := p.WakeCount()
				time.Sleep(time.Hour) // no request waits
				if got := p.WakeCount(); got > before+1 {
					t.Errorf("%d more wakes without a request", got-before)
				}
			})
		})
	}
}

// TestScaledToZeroWhileWaiting: the function is woken again.
func TestScaledToZeroWhileWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, 10*time.Second)
		e := fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{})
		time.AfterFunc(5*time.Second, func() { c.scaleToZero(e.Function().Ref) })
		start := time.Now()
		mustSendAtOnce(t, reg, e, 10, 0)
		if got := p.WakeCount(); got != 2 {
			t.Errorf("%d wakes", got)
		}
		if took := time.Since(start); took > 16*time.Second {
			t.Errorf("took %v", took)
		}
		time.Sleep(time.Minute)
	})
}

// TestRequestedReplicasDoNotAppear: the provider is called again.
func TestRequestedReplicasDoNotAppear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, 0)
		p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
			if p.WakeCount() < 3 {
				return nil
			}
			return c.wake(ctx, ref, n)
		}
		mustSendAtOnce(t, reg, fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{}), 10, 0)
		if got := p.WakeCount(); got != 3 {
			t.Errorf("%d wakes", got)
		}
	})
}

// TestScaledToZeroDuringWake: the function may be at zero again before
// Provider.Wake returns. The next request must not wait for the old wake.
func TestScaledToZeroDuringWake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, time.Millisecond) // so that the requests wait
		p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
			err := c.wake(ctx, ref, n)
			time.Sleep(replicasAppearTimeout / 10)
			return err
		}
		e := fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{})
		for round := range 3 {
			start := time.Now()
			mustSendAtOnce(t, reg, e, 10, 0)
			if took := time.Since(start); took >= replicasAppearTimeout {
				t.Errorf("round %d took %v", round, took)
			}
			c.scaleToZero(e.Function().Ref)
		}
		time.Sleep(time.Minute)
		if got := p.WakeCount(); got != 3 {
			t.Errorf("%d wakes", got)
		}
	})
}

// Requests that wait for a slot long after a wake-up say nothing about how long it took.
func TestStartTimeIsThatOfAWaitingRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, 2*time.Second)
		e := fleettest.Put(f, fleettest.NewFunction("a", 0, 0), fleet.PodStatus{})
		reg.Wake(e)
		time.Sleep(time.Hour)
		mustSendAtOnce(t, reg, e, 20, time.Second)
		c.scaleToZero(e.Function().Ref)
		mustSendAtOnce(t, reg, e, 20, time.Second)

		metrics := prometheus.NewRegistry()
		metrics.MustRegister(reg.metrics.wakeStarted)
		all, _ := metrics.Gather()
		if h := all[0].GetMetric()[0].GetHistogram(); h.GetSampleCount() != 1 || h.GetSampleSum() != 2 {
			t.Errorf("got %d starts in %v s, want 1 in 2 s", h.GetSampleCount(), h.GetSampleSum())
		}
	})
}

// BenchmarkWake measures the time from the first request to a function without
// replicas until the provider is called, with 1 and 10,000 functions.
func BenchmarkWake(b *testing.B) {
	for _, functions := range []int{1, 10_000} {
		b.Run(fmt.Sprint(functions), func(b *testing.B) {
			reg, f, p := newRegistry(b, nil)
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			go func() { _ = reg.Run(ctx) }()
			for i := range functions {
				fleettest.Put(f, fleettest.NewFunction(fmt.Sprintf("f%d", i), 1, 1), fleettest.WatchdogStatus(10, 0))
			}
			called := make(chan time.Time, 1)
			p.OnWake = func(_ context.Context, ref function.Ref, n int) error {
				called <- time.Now()
				fleettest.Put(f, fleettest.NewFunction(ref.Name, 1, 1), fleettest.WatchdogStatus(10, 0))
				return nil
			}
			var total time.Duration
			for i := range b.N {
				name := fmt.Sprintf("f%d", i%functions)
				d := reg.DispatcherFor(f.Get(fleettest.RefOf(name)))
				for active := true; active; { // the previous wake
					d.mu.Lock()
					active = d.waker.active
					d.mu.Unlock()
				}
				f.Put(fleettest.NewFunction(name, 0, 0))
				start := time.Now()
				if err := (&testRequest{d: d}).run(ctx); err != nil {
					b.Fatal(err)
				}
				total += (<-called).Sub(start)
			}
			b.ReportMetric(float64(total.Nanoseconds())/float64(b.N), "wake-ns/op")
		})
	}
}
