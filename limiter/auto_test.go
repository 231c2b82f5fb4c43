package limiter_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/limiter"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestAutoLimitStart(t *testing.T) {
	for _, c := range []struct{ highest, want int }{
		{-1, 1}, {0, 1}, {1, 1}, {2, 2}, {1000, 4}, {1 << 40, 4},
	} {
		l := limiter.New(0, 0)
		limiter.NewAutoLimit(l, c.highest)
		if got := l.Limit(); got != c.want {
			t.Errorf("NewAutoLimit(l, %d) starts at %d, want %d", c.highest, got, c.want)
		}
	}
}

// Run uses all observations, reports each change, and keeps the last limit when its
// context ends.
func TestAutoLimitRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(0, 0)
		a := limiter.NewAutoLimit(l, 50)
		var changes []limiter.Change
		var tripped atomic.Bool
		a.OnChange = func(c limiter.Change) { changes = append(changes, c) }
		a.GuardTripped = tripped.Load
		ctx, cancel := context.WithCancel(t.Context())
		returned := make(chan struct{})
		go func() { a.Run(ctx); close(returned) }()

		// work keeps every slot busy with requests of 10 ms.
		work := func(d time.Duration, timeouts bool) {
			for range d / (10 * time.Millisecond) {
				n := 0
				for l.TryAcquire() {
					n++
				}
				time.Sleep(10 * time.Millisecond)
				for range n {
					if timeouts {
						a.ObserveTimeout()
					}
					a.Observe(10 * time.Millisecond)
					l.Release()
				}
			}
			synctest.Wait()
		}
		synctest.Sleep(time.Minute + time.Millisecond) // so that work never runs at the same time as a tick of Run
		if len(changes) > 0 {
			t.Fatalf("%+v without traffic", changes)
		}
		work(10*time.Second, false)
		if l.Limit() != 50 {
			t.Fatalf("limit %d for a handler without a limit, want 50; %+v", l.Limit(), changes)
		}
		if c := changes[0]; c.From != 4 || c.To <= 4 || c.Cause != limiter.CauseTryHigher || c.Duration != 10*time.Millisecond || c.InFlight <= 0 || c.InFlight > 4.01 {
			t.Fatalf("first change %+v", c)
		}
		for i, c := range changes[1:] {
			if c.From != changes[i].To {
				t.Fatalf("change %+v follows %+v", c, changes[i])
			}
		}
		tripped.Store(true)
		work(10*time.Second, false)
		if got := l.Limit(); got > 25 || changes[len(changes)-1].Cause != limiter.CauseGuard {
			t.Fatalf("limit %d after 10 s with a tripped guard; %+v", got, changes[len(changes)-1])
		}
		tripped.Store(false)
		work(30*time.Second, false)
		if l.Limit() != 50 {
			t.Fatalf("limit %d after the guard cleared, want 50", l.Limit())
		}
		work(time.Minute, true)
		if l.Limit() > 2 { // 2 is tried from time to time
			t.Fatalf("limit %d when all requests time out, want 1", l.Limit())
		}
		cancel()
		<-returned
		last := l.Limit()
		work(10*time.Second, false)
		if l.Limit() != last {
			t.Fatal("the limit changed after Run had returned")
		}
	})
}

// With a wait queue, Observe may never see the limiter full. ObserveWait then
// shows that the limit is reached.
func TestAutoLimitGrowsWhenRequestsWait(t *testing.T) {
	for _, waited := range []time.Duration{0, time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			l := limiter.New(0, 0)
			a := limiter.NewAutoLimit(l, 50)
			ctx, cancel := context.WithCancel(t.Context())
			go a.Run(ctx)
			for range 500 {
				for range 3 {
					l.TryAcquire()
				}
				time.Sleep(10 * time.Millisecond)
				for range 3 {
					a.ObserveWait(waited)
					a.Observe(10 * time.Millisecond)
					l.Release()
				}
			}
			if got := l.Limit(); (got > 4) != (waited > 0) {
				t.Errorf("limit %d where requests waited %v", got, waited)
			}
			cancel()
		})
	}
}

// All methods at once, with the real clock, for the race detector.
func TestAutoLimitConcurrently(t *testing.T) {
	before := runtime.NumGoroutine()
	const highest = 9
	l := limiter.New(0, 100)
	a := limiter.NewAutoLimit(l, highest)
	var tripped atomic.Bool
	a.GuardTripped = tripped.Load
	var changes atomic.Int32
	a.OnChange = func(c limiter.Change) {
		changes.Add(1)
		if c.To < 1 || c.To > highest {
			t.Errorf("%+v", c)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running, clients sync.WaitGroup
	running.Go(func() { a.Run(ctx) })
	deadline := time.Now().Add(programtest.WaitTimeout)
	for i := range 20 {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(7, uint64(i)))
			for changes.Load() < 2 && time.Now().Before(deadline) {
				arrived := time.Now()
				if l.Acquire(ctx) != nil {
					continue
				}
				started := time.Now()
				a.ObserveWait(started.Sub(arrived))
				time.Sleep(time.Duration(random.IntN(2)) * time.Millisecond)
				if random.IntN(10) == 0 {
					a.ObserveTimeout()
				}
				tripped.Store(changes.Load() > 0)
				a.Observe(time.Since(started))
				l.Release()
			}
		})
	}
	clients.Wait()
	cancel()
	running.Wait()
	if changes.Load() < 2 || l.Running() != 0 {
		t.Errorf("%d changes, %d still running", changes.Load(), l.Running())
	}
	programtest.WaitFor(t, "all goroutines have returned", func() error {
		if n := runtime.NumGoroutine(); n > before {
			return fmt.Errorf("%d goroutines, %d before", n, before)
		}
		return nil
	})
}

func TestAutoLimitDoesNotAllocate(t *testing.T) {
	a := limiter.NewAutoLimit(limiter.New(0, 0), 10)
	if n := testing.AllocsPerRun(1000, func() {
		a.ObserveWait(time.Millisecond)
		a.ObserveTimeout()
		a.Observe(time.Millisecond)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkObserve measures what AutoLimit adds to each request.
func BenchmarkObserve(b *testing.B) {
	a := limiter.NewAutoLimit(limiter.New(0, 0), 1000)
	b.ReportAllocs()
	for b.Loop() {
		a.Observe(time.Millisecond)
	}
}

func BenchmarkObserveParallel(b *testing.B) {
	a := limiter.NewAutoLimit(limiter.New(0, 0), 1000)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			a.Observe(time.Millisecond)
		}
	})
}
