package limiter_test

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/limiter"
	"github.com/weir-run/weir/test/support/programtest"
)

// attempt is one attempt to get a slot. from and to are readings of a counter:
// before the call, and after the rejection, the timeout or Release.
type attempt struct {
	from, to uint64
	rejected bool
}

// traffic runs many goroutines that use a Limiter in every possible way, and records what
// they observe.
type traffic struct {
	l *limiter.Limiter
	// maxRunning is passed to Try; 0 means no limit.
	maxRunning int

	events     atomic.Uint64
	running    atomic.Int64
	maxSeen    atomic.Int64 // highest value of running
	minTime    atomic.Int64 // time in which slots were certainly held
	maxTime    atomic.Int64 // time in which slots were possibly held
	misreports atomic.Int64 // attempts for which Wait reported wrongly that they wait
}

// once makes one attempt, with a random timeout, and may panic with the slot.
func (tr *traffic) once(rng *rand.Rand) (a attempt) {
	ctx, cancel := context.Background(), context.CancelFunc(func() {})
	if rng.IntN(3) == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(rng.IntN(50))*time.Microsecond)
	}
	defer cancel()
	a.from = tr.events.Add(1)
	defer func() { a.to = tr.events.Add(1) }()

	called := time.Now()
	defer func() { tr.maxTime.Add(int64(time.Since(called))) }()
	if err := tr.acquire(ctx); err != nil {
		a.rejected = errors.Is(err, limiter.ErrFull) || errors.Is(err, limiter.ErrNotAllowed)
		if !a.rejected && !errors.Is(err, context.DeadlineExceeded) {
			panic(err)
		}
		return a
	}
	defer tr.l.Release()
	acquired := time.Now()
	defer func() { tr.minTime.Add(int64(time.Since(acquired))) }()
	now := tr.running.Add(1)
	defer tr.running.Add(-1)
	for old := tr.maxSeen.Load(); now > old && !tr.maxSeen.CompareAndSwap(old, now); old = tr.maxSeen.Load() {
	}

	switch rng.IntN(8) {
	case 0:
		defer func() { _ = recover() }()
		panic("test")
	case 1:
		for range rng.IntN(4) {
			runtime.Gosched()
		}
	}
	return a
}

// acquire gets a slot as fwatchdog does: with Try, then with Wait.
func (tr *traffic) acquire(ctx context.Context) error {
	maxRunning := math.MaxInt
	if tr.maxRunning > 0 {
		maxRunning = tr.maxRunning
	}
	err := tr.l.Try(maxRunning)
	if !errors.Is(err, limiter.ErrFull) {
		return err
	}
	reported := 0
	err = tr.l.Wait(ctx, func() { reported++ })
	full := errors.Is(err, limiter.ErrFull)
	timedOut := err != nil && !full
	if reported > 1 || full && reported > 0 || timedOut && reported == 0 {
		tr.misreports.Add(1)
	}
	return err
}

// run starts goroutines that make n attempts each. Every fourth calls Goexit while it has
// a slot.
func (tr *traffic) run(goroutines, n int) []attempt {
	attempts := make([][]attempt, goroutines)
	var all sync.WaitGroup
	for g := range goroutines {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(g), 7))
			for range n {
				attempts[g] = append(attempts[g], tr.once(rng))
			}
			if g%4 > 0 {
				return
			}
			called, last := time.Now(), attempt{from: tr.events.Add(1)}
			if tr.acquire(context.Background()) == nil {
				defer func() {
					tr.maxTime.Add(int64(time.Since(called)))
					last.to = tr.events.Add(1)
					attempts[g] = append(attempts[g], last)
				}()
				defer tr.l.Release()
				runtime.Goexit()
			}
		})
	}
	all.Wait()
	return slices.Concat(attempts...)
}

// wronglyRejected counts rejected attempts during which fewer than capacity other
// attempts were between their call and their end. For any order of events, a slot or a
// queue position was free.
func wronglyRejected(attempts []attempt, capacity int) (wrong int) {
	var from, to []uint64
	for _, a := range attempts {
		if !a.rejected {
			from, to = append(from, a.from), append(to, a.to)
		}
	}
	slices.Sort(from)
	slices.Sort(to)
	for _, a := range attempts {
		started, _ := slices.BinarySearch(from, a.to)
		ended, _ := slices.BinarySearch(to, a.from)
		if a.rejected && started-ended < capacity {
			wrong++
		}
	}
	return wrong
}

func TestConcurrentRequests(t *testing.T) {
	for _, c := range []struct {
		name                        string
		limit, maxQueue, maxRunning int
	}{
		{"limit of 1", 1, 0, 0},
		{"limit of 3", 3, 0, 0},
		{"short wait queue", 2, 4, 0},
		{"long wait queue", 4, 100, 0},
		{"unlimited", 0, 0, 0},
		{"caller's limit below the limit", 8, 4, 3},
		{"only the caller's limit", 0, 0, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			const goroutines = 16
			tr := &traffic{l: limiter.New(c.limit, c.maxQueue), maxRunning: c.maxRunning}
			slots, capacity := c.limit, c.limit+c.maxQueue
			switch {
			case c.maxRunning > 0: // no attempt gets as far as the wait queue
				slots, capacity = c.maxRunning, c.maxRunning
			case c.limit == 0:
				slots, capacity = goroutines, goroutines+1
			}
			stop := checkStats(t, tr.l, slots)
			attempts := tr.run(goroutines, programtest.Rounds(100, 200, 20_000))
			stop()

			if n := tr.maxSeen.Load(); n > int64(slots) {
				t.Errorf("%d requests ran at once with %d slots", n, slots)
			}
			if n := tr.misreports.Load(); n > 0 {
				t.Errorf("Wait reported %d times wrongly whether a request waits", n)
			}
			if n := wronglyRejected(attempts, capacity); n > 0 {
				t.Errorf("%d of %d attempts were rejected although there was room", n, len(attempts))
			}
			checkIdle(t, tr.l, c.limit)
			got := tr.l.Stats().RunningSeconds
			low, high := time.Duration(tr.minTime.Load()).Seconds(), time.Duration(tr.maxTime.Load()).Seconds()
			if got < low || got > high {
				t.Errorf("integral of running %g s, want %g to %g s", got, low, high)
			}
		})
	}
}

// checkStats reads the statistics until stop is called: the integrals never
// decrease, and neither the number of running requests nor its mean exceeds the
// limit.
func checkStats(t *testing.T, l *limiter.Limiter, limit int) (stop func()) {
	quit := make(chan struct{})
	var checking sync.WaitGroup
	for range 2 {
		checking.Go(func() {
			before := time.Now()
			last := l.Stats()
			for {
				select {
				case <-quit:
					return
				default:
				}
				next := time.Now()
				s := l.Stats()
				elapsed := time.Since(before).Seconds()
				if s.RunningSeconds < last.RunningSeconds || s.WaitingSeconds < last.WaitingSeconds {
					t.Errorf("an integral decreased: %+v after %+v", s, last)
				}
				if s.Running < 0 || s.Waiting < 0 || s.LastStart.Before(last.LastStart.Add(-time.Millisecond)) {
					t.Errorf("%+v after %+v", s, last)
				}
				// The rounding error of a float of some seconds is far below a nanosecond.
				if n := s.RunningSeconds - last.RunningSeconds; s.Running > limit || n > float64(limit)*elapsed+1e-9 {
					t.Errorf("%d running, %g request-seconds within %g s, with a limit of %d", s.Running, n, elapsed, limit)
				}
				if s.Waiting > 0 && s.Running < limit {
					t.Errorf("%d wait while %d of %d slots are taken", s.Waiting, s.Running, limit)
				}
				last, before = s, next
				runtime.Gosched()
			}
		})
	}
	return func() {
		close(quit)
		checking.Wait()
	}
}

// checkIdle checks that nothing runs or waits and that every slot is free.
func checkIdle(t *testing.T, l *limiter.Limiter, limit int) {
	t.Helper()
	s := l.Stats()
	if s.Running != 0 || s.Waiting != 0 {
		t.Errorf("%d running, %d waiting at the end", s.Running, s.Waiting)
	}
	if again := l.Stats(); again.RunningSeconds != s.RunningSeconds || again.WaitingSeconds != s.WaitingSeconds {
		t.Errorf("the integrals grow while nothing runs: %+v, then %+v", s, again)
	}
	for i := range limit {
		if !l.TryAcquire() {
			t.Fatalf("slot %d of %d is not free", i+1, limit)
		}
	}
	if limit > 0 && l.TryAcquire() {
		t.Errorf("more than %d slots", limit)
	}
	for range limit {
		l.Release()
	}
}

// Once the number of running requests has fallen to a lowered limit, it stays
// there until the limit is raised.
func TestConcurrentResize(t *testing.T) {
	l := limiter.New(8, 6)
	tr := &traffic{l: l}
	quit := make(chan struct{})
	var resizing sync.WaitGroup
	resizing.Go(func() {
		rng := rand.New(rand.NewPCG(1, 1))
		for {
			limit := rng.IntN(9)
			l.Resize(limit)
			if limit > 0 {
				for l.Stats().Running > limit {
					runtime.Gosched()
				}
				for range 5 {
					if n := l.Stats().Running; n > limit {
						t.Errorf("%d running with a limit of %d", n, limit)
					}
				}
			}
			select {
			case <-quit:
				return
			default:
			}
		}
	})
	tr.run(16, programtest.Rounds(100, 200, 20_000))
	close(quit)
	resizing.Wait()
	l.Resize(5)
	checkIdle(t, l, 5)
}
