package limiter_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/limiter"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestWithoutWaitQueue(t *testing.T) {
	l := limiter.New(2, 0)
	for range 2 {
		if err := l.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Acquire(t.Context()); !errors.Is(err, limiter.ErrFull) {
		t.Fatalf("Acquire() = %v, want ErrFull", err)
	}
	if l.TryAcquire() || !l.Met() {
		t.Fatal("a third request runs with a limit of two")
	}
	l.Release()
	if l.Met() {
		t.Fatal("Met() with a free slot")
	}
	if err := l.Acquire(t.Context()); err != nil {
		t.Fatalf("Acquire() = %v with a free slot", err)
	}
}

func TestUnlimited(t *testing.T) {
	l := limiter.New(-3, 4)
	for range 1000 {
		if err := l.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if s := l.Stats(); s.Running != 1000 || l.Met() || l.Limit() != 0 {
		t.Fatalf("%+v, Met %v, Limit %d", s, l.Met(), l.Limit())
	}
	l.Resize(10) // running requests continue
	if s := l.Stats(); s.Running != 1000 || !l.Met() || l.Limit() != 10 {
		t.Fatalf("%+v, Met %v, Limit %d", s, l.Met(), l.Limit())
	}
	for range 990 {
		l.Release()
	}
	if l.TryAcquire() {
		t.Fatal("an eleventh request runs with a limit of ten")
	}
	l.Release()
	if !l.TryAcquire() {
		t.Fatal("the tenth slot is not free")
	}
}

func TestReleaseWithoutAcquirePanics(t *testing.T) {
	l := limiter.New(1, 1)
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
		if s := l.Stats(); s.Running != 0 {
			t.Errorf("%d running", s.Running)
		}
	}()
	l.Release()
}

// Waiting requests start in order of arrival, and new requests never overtake
// them.
func TestOrderOfArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(1, 10)
		if !l.TryAcquire() {
			t.Fatal("rejected")
		}
		var order []int
		for i := range 10 {
			go func() {
				if err := l.Acquire(t.Context()); err != nil {
					t.Error(err)
				}
				order = append(order, i) // guarded by the single slot
				l.Release()
			}()
			synctest.Wait()
		}
		if err := l.Acquire(t.Context()); !errors.Is(err, limiter.ErrFull) {
			t.Errorf("Acquire() = %v with ten waiting", err)
		}
		l.Release()
		if l.TryAcquire() {
			t.Error("a new request overtook the waiting ones")
			l.Release()
		}
		synctest.Wait()
		if want := []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}; !slices.Equal(order, want) {
			t.Errorf("order %v", order)
		}
		if s := l.Stats(); s.Running != 0 || s.Waiting != 0 {
			t.Errorf("%+v", s)
		}
	})
}

func TestAcquireWithEndedContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(1, 1)
		disconnected := errors.New("client disconnected")
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(disconnected)
		if err := l.Acquire(ctx); err != nil {
			t.Fatalf("Acquire() = %v with a free slot", err)
		}
		if err := l.Acquire(ctx); !errors.Is(err, disconnected) {
			t.Fatalf("Acquire() = %v, want the cause", err)
		}
		timeout, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		if err := l.Acquire(timeout); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Acquire() = %v, want a timeout", err)
		}
		if s := l.Stats(); s.Waiting != 0 || s.WaitingSeconds != 60 || s.RunningSeconds != 60 {
			t.Fatalf("%+v", s)
		}
		if !l.Met() {
			t.Fatal("a slot is free")
		}
		l.Release()
		if l.Met() || !l.TryAcquire() {
			t.Fatal("the slot is not free although nobody waits")
		}
	})
}

// A request whose context ends while it is granted a slot does not keep the slot.
func TestContextEndsWhileSlotIsGranted(t *testing.T) {
	l := limiter.New(1, 2)
	for range programtest.Rounds(200, 1000, 100_000) {
		if err := l.Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var waiter sync.WaitGroup
		waiter.Go(func() {
			if l.Acquire(ctx) == nil {
				l.Release()
			}
		})
		for l.Stats().Waiting == 0 {
			runtime.Gosched()
		}
		cancel() // wakes the waiter, which usually has not left the queue before the next line
		l.Release()
		waiter.Wait()
		if s := l.Stats(); s.Running != 0 || s.Waiting != 0 {
			t.Fatalf("%+v", s)
		}
	}
}

func TestResizeStartsWaitingRequests(t *testing.T) {
	for _, to := range []int{4, 0} {
		t.Run(fmt.Sprint(to), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := limiter.New(1, 10)
				for range 6 {
					go func() {
						if err := l.Acquire(t.Context()); err != nil {
							t.Error(err)
						}
						time.Sleep(time.Second)
						l.Release()
					}()
				}
				synctest.Wait()
				l.Resize(to)
				synctest.Wait()
				want := 6
				if to > 0 {
					want = to
				}
				if s := l.Stats(); s.Running != want || s.Waiting != 6-want {
					t.Errorf("%+v after Resize(%d)", s, to)
				}
				time.Sleep(5 * time.Second)
				if s := l.Stats(); s.Running != 0 || s.Waiting != 0 || s.RunningSeconds != 6 {
					t.Errorf("%+v at the end", s)
				}
			})
		})
	}
}

func TestIntegralsDoNotOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(0, 0)
		for range 1000 {
			l.TryAcquire()
		}
		var s limiter.Stats
		for range 20 { // a thousand requests for two years are 6e19 ns
			time.Sleep(3_000_000 * time.Second)
			s = l.Stats()
		}
		if s.RunningSeconds != 6e10 {
			t.Fatalf("%g request-seconds, want 6e10", s.RunningSeconds)
		}
	})
}

func TestLastStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(1, 1)
		if s := l.Stats(); !s.LastStart.IsZero() {
			t.Fatalf("LastStart %v before the first request", s.LastStart)
		}
		time.Sleep(time.Minute)
		l.TryAcquire()
		acquired := time.Now()
		time.Sleep(time.Minute)
		if s := l.Stats(); !s.LastStart.Equal(acquired) {
			t.Fatalf("LastStart %v, want %v", s.LastStart, acquired)
		}
		go func() { _ = l.Acquire(t.Context()) }()
		synctest.Wait()
		time.Sleep(time.Minute)
		l.Release()
		granted := time.Now()
		if s := l.Stats(); !s.LastStart.Equal(granted) {
			t.Fatalf("LastStart %v after a waiting request got the slot, want %v", s.LastStart, granted)
		}
		synctest.Wait()
		l.Release()
	})
}

// Wait calls its function when the request is in the wait queue, and only then.
func TestWaitReportsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(1, 1)
		unexpected := func() { t.Error("waiting reported") }
		if err := l.Wait(t.Context(), unexpected); err != nil {
			t.Fatalf("Wait() = %v with a free slot", err)
		}
		waiting := make(chan int, 2) // room for a duplicate
		result := make(chan error)
		go func() { result <- l.Wait(t.Context(), func() { waiting <- l.Waiting() }) }()
		synctest.Wait()
		if len(waiting) != 1 {
			t.Fatalf("waiting reported %d times", len(waiting))
		}
		if n := <-waiting; n != 1 {
			t.Errorf("%d requests in the wait queue", n)
		}
		if err := l.Wait(t.Context(), unexpected); !errors.Is(err, limiter.ErrFull) {
			t.Errorf("Wait() = %v with a full wait queue", err)
		}
		select {
		case err := <-result:
			t.Errorf("Wait() = %v while the slot is taken", err)
		default:
		}
		l.Release()
		if err := <-result; err != nil || len(waiting) > 0 {
			t.Errorf("Wait() = %v, waiting reported %d more times", err, len(waiting))
		}
		l.Release()
	})
}

// The slot may be granted, the context may end, and the function may panic while
// Wait reports that the request waits. No slot or queue position may be lost.
func TestWaitWhileReporting(t *testing.T) {
	disconnected := errors.New("client disconnected")
	for _, granted := range []bool{false, true} {
		for _, end := range []string{"", "context", "panic"} {
			if end == "" && !granted {
				continue // would wait forever
			}
			t.Run(fmt.Sprintf("granted %v, ended by %q", granted, end), func(t *testing.T) {
				l := limiter.New(1, 1)
				ctx, cancel := context.WithCancelCause(t.Context())
				defer cancel(nil)
				if !l.TryAcquire() {
					t.Fatal("rejected")
				}
				err, recovered := error(nil), any(nil)
				func() {
					defer func() { recovered = recover() }()
					err = l.Wait(ctx, func() {
						if granted {
							l.Release()
							if running, waiting := l.Running(), l.Waiting(); running != 1 || waiting != 0 {
								t.Errorf("%d running, %d waiting after the slot was granted", running, waiting)
							}
						}
						switch end {
						case "context":
							cancel(disconnected)
						case "panic":
							panic("test")
						}
					})
				}()
				switch {
				case end == "panic":
					if recovered == nil {
						t.Error("the panic was lost")
					}
				case err == nil && granted: // with an ended context, both results are correct
					l.Release()
				case !errors.Is(err, disconnected) || end != "context":
					t.Errorf("Wait() = %v", err)
				}
				if !granted {
					l.Release()
				}
				if running, waiting := l.Running(), l.Waiting(); running != 0 || waiting != 0 {
					t.Errorf("%d running, %d waiting", running, waiting)
				}
			})
		}
	}
}

func TestTryWithCallersLimit(t *testing.T) {
	l := limiter.New(3, 1)
	for _, c := range []struct {
		maxRunning int
		want       error
	}{
		{-1, limiter.ErrNotAllowed}, {0, limiter.ErrNotAllowed}, {1, nil}, {1, limiter.ErrNotAllowed}, {2, nil},
		{math.MaxInt, nil}, {math.MaxInt, limiter.ErrFull}, {0, limiter.ErrFull},
	} {
		if err := l.Try(c.maxRunning); err != c.want {
			t.Errorf("Try(%d) = %v, want %v with %d running", c.maxRunning, err, c.want, l.Running())
		}
	}
}

func TestDoesNotAllocate(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l, full := limiter.New(2, 4), limiter.New(1, 0)
	if !full.TryAcquire() {
		t.Fatal("rejected")
	}
	for _, c := range []struct {
		name string
		run  func() bool
	}{
		{"Try and Release", func() bool {
			err := l.Try(1)
			l.Release()
			return err == nil
		}},
		{"Acquire and Release", func() bool {
			err := l.Acquire(ctx)
			l.Release()
			return err == nil
		}},
		{"Try returns ErrFull", func() bool { return full.Try(5) == limiter.ErrFull }},
		{"Try returns ErrNotAllowed", func() bool { return l.Try(0) == limiter.ErrNotAllowed }},
		{"Wait returns ErrFull", func() bool { return full.Wait(ctx, func() {}) == limiter.ErrFull }},
		{"Stats", func() bool { return l.Stats().Running == 0 }},
	} {
		ok := true
		if n := testing.AllocsPerRun(1000, func() { ok = c.run() && ok }); n != 0 || !ok {
			t.Errorf("%s: %g allocations, as expected: %v", c.name, n, ok)
		}
	}
}

// Two goroutines share one slot, so that nearly every request waits.
func TestWaitDoesNotAllocate(t *testing.T) {
	l := limiter.New(1, 4)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	waiting := func() {}
	var other sync.WaitGroup
	quit := make(chan struct{})
	other.Go(func() {
		for {
			select {
			case <-quit:
				return
			default:
			}
			if l.Wait(ctx, waiting) == nil {
				runtime.Gosched()
				l.Release()
			}
		}
	})
	n := testing.AllocsPerRun(2000, func() {
		if err := l.Wait(ctx, waiting); err != nil {
			t.Error(err)
		}
		runtime.Gosched()
		l.Release()
	})
	close(quit)
	other.Wait()
	if n != 0 && !programtest.Race { // the race detector empties pools on purpose
		t.Errorf("%g allocations per wait", n)
	}
	if s := l.Stats(); s.WaitingSeconds == 0 {
		t.Error("no request waited")
	}
}

// If callers read the clock in another order than they take the mutex, the
// integral still counts each moment once.
func TestOldTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limiter.New(2, 0)
		early := time.Now()
		time.Sleep(time.Second)
		if l.TryAt(time.Now(), 2) != nil || l.TryAt(early, 2) != nil {
			t.Fatal("rejected")
		}
		time.Sleep(time.Second)
		l.ReleaseAt(time.Now())
		l.ReleaseAt(early)
		time.Sleep(time.Second)
		if got := l.Stats().RunningSeconds; got != 2 {
			t.Errorf("%v request-seconds, want 2", got)
		}
	})
}
