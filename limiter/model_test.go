package limiter

import (
	"context"
	"errors"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestMaxLimit(t *testing.T) {
	l := New(1<<40, 0)
	if l.Limit() != MaxLimit {
		t.Fatalf("Limit() = %d", l.Limit())
	}
	l.running = MaxLimit - 1
	if !l.TryAcquire() {
		t.Fatal("rejected below the limit")
	}
	if l.TryAcquire() {
		t.Fatal("MaxLimit exceeded")
	}
	l.Resize(0)
	if !l.TryAcquire() {
		t.Fatal("rejected without a limit")
	}
	if l.TryAcquire() {
		t.Fatal("more requests than can be counted")
	}
}

// model is a slow and simple Limiter: its wait queue is a slice, and its integrals are
// summed up step by step.
type model struct {
	limit, maxQueue          int
	running                  int
	queue                    []*modelWaiter
	runningTime, waitingTime time.Duration
	lastStart                time.Time
}

type modelWaiter struct {
	cancel context.CancelCauseFunc
	result chan error
}

var errCanceled = errors.New("canceled")

func (m *model) free() bool { return m.limit <= 0 || m.running < m.limit }

func (m *model) advance(d time.Duration) {
	m.runningTime += d * time.Duration(m.running)
	m.waitingTime += d * time.Duration(len(m.queue))
}

// grant starts and returns the waiting requests for which slots are free.
func (m *model) grant() (granted []*modelWaiter) {
	for len(m.queue) > 0 && m.free() {
		granted = append(granted, m.queue[0])
		m.queue = m.queue[1:]
		m.start()
	}
	return granted
}

func (m *model) start() {
	m.running++
	m.lastStart = time.Now()
}

// Random operations on a Limiter and on the model give the same results: who gets
// a slot, who is rejected, who waits in which order, and both integrals to the
// nanosecond.
//
//test:model
func TestModel(t *testing.T) {
	steps := programtest.Rounds(5_000, 10_000, 1_000_000)
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 2))
			limit, maxQueue := []int{3, 1, 0, 7}[seed], []int{5, 0, 2, 40}[seed]
			c := &comparison{T: t, rng: rng, l: New(limit, maxQueue), m: model{limit: limit, maxQueue: maxQueue}}
			for range steps {
				c.step()
			}
			c.finish()
		})
	}
}

type comparison struct {
	*testing.T
	rng *rand.Rand
	l   *Limiter
	m   model
}

func (c *comparison) step() {
	switch n := c.rng.IntN(100); {
	case n < 10:
		d := time.Duration(c.rng.IntN(3_000_000))
		time.Sleep(d)
		c.m.advance(d)
	case n < 42:
		c.acquire()
	case n < 55:
		c.try()
	case n < 87:
		c.release()
	case n < 93:
		c.cancel()
	case n < 96:
		c.resize()
	default:
		c.compare()
	}
	if met := c.l.Met(); met != !c.m.free() {
		c.Fatalf("Met() = %v with %d of %d running, %d waiting", met, c.m.running, c.m.limit, len(c.m.queue))
	}
	if running, waiting := c.l.Running(), c.l.Waiting(); running != c.m.running || waiting != len(c.m.queue) {
		c.Fatalf("Running() = %d, Waiting() = %d; want %d, %d", running, waiting, c.m.running, len(c.m.queue))
	}
}

// acquire calls Acquire or Wait.
func (c *comparison) acquire() {
	reported, ahead := 0, len(c.m.queue)
	report := func() {
		reported++
		if n := c.l.Waiting(); n != ahead+1 {
			c.Errorf("%d waiting when the request after %d others joined", n, ahead)
		}
	}
	call, want := c.l.Acquire, 0
	if c.rng.IntN(2) == 0 {
		call, want = func(ctx context.Context) error { return c.l.Wait(ctx, report) }, 1
	}
	switch {
	case c.m.free():
		if err := call(context.Background()); err != nil {
			c.Fatalf("%v with %d of %d running", err, c.m.running, c.m.limit)
		}
		c.m.start()
		want = 0
	case len(c.m.queue) >= c.m.maxQueue:
		if err := call(context.Background()); !errors.Is(err, ErrFull) {
			c.Fatalf("%v, want ErrFull with %d of %d running, %d of %d waiting",
				err, c.m.running, c.m.limit, len(c.m.queue), c.m.maxQueue)
		}
		want = 0
	default:
		ctx, cancel := context.WithCancelCause(context.Background())
		w := &modelWaiter{cancel: cancel, result: make(chan error, 1)}
		go func() { w.result <- call(ctx) }()
		synctest.Wait()
		c.m.queue = append(c.m.queue, w)
		c.allWait()
	}
	if reported != want {
		c.Fatalf("waiting reported %d times, want %d", reported, want)
	}
}

func (c *comparison) try() {
	maxRunning := c.rng.IntN(12) - 1
	var want error
	switch {
	case !c.m.free():
		want = ErrFull
	case c.m.running >= maxRunning:
		want = ErrNotAllowed
	}
	if got := c.l.Try(maxRunning); got != want {
		c.Fatalf("Try(%d) = %v, want %v with %d of %d running, %d waiting", maxRunning, got, want, c.m.running, c.m.limit, len(c.m.queue))
	}
	if want == nil {
		c.m.start()
	}
}

func (c *comparison) release() {
	if c.m.running == 0 {
		return
	}
	c.l.Release()
	c.m.running--
	c.granted(c.m.grant())
}

func (c *comparison) cancel() {
	if len(c.m.queue) == 0 {
		return
	}
	i := c.rng.IntN(len(c.m.queue))
	w := c.m.queue[i]
	c.m.queue = slices.Delete(c.m.queue, i, i+1)
	w.cancel(errCanceled)
	synctest.Wait()
	if err := c.result(w); !errors.Is(err, errCanceled) {
		c.Fatalf("%v for a canceled request", err)
	}
	c.allWait()
}

func (c *comparison) resize() {
	limit := c.rng.IntN(10) - 1
	c.l.Resize(limit)
	c.m.limit = limit
	c.granted(c.m.grant())
	if got := c.l.Limit(); got != max(0, limit) {
		c.Fatalf("Limit() = %d after Resize(%d)", got, limit)
	}
}

func (c *comparison) granted(waiters []*modelWaiter) {
	if len(waiters) > 0 {
		synctest.Wait()
	}
	for _, w := range waiters {
		if err := c.result(w); err != nil {
			c.Fatalf("%v for the first waiting request", err)
		}
		w.cancel(nil) // must have no effect any more
	}
	c.allWait()
}

func (c *comparison) result(w *modelWaiter) error {
	select {
	case err := <-w.result:
		return err
	default:
		c.Fatal("a request still waits")
		return nil
	}
}

func (c *comparison) allWait() {
	for i, w := range c.m.queue {
		if len(w.result) > 0 {
			c.Fatalf("%v for request %d in the wait queue", <-w.result, i)
		}
	}
}

func (c *comparison) compare() {
	s := c.l.Stats()
	if s.Running != c.m.running || s.Waiting != len(c.m.queue) {
		c.Fatalf("%d running, %d waiting; want %d, %d", s.Running, s.Waiting, c.m.running, len(c.m.queue))
	}
	if got := c.l.runningTime.duration(); got != c.m.runningTime {
		c.Fatalf("integral of running %v, want %v", got, c.m.runningTime)
	}
	if got := c.l.waitingTime.duration(); got != c.m.waitingTime {
		c.Fatalf("integral of waiting %v, want %v", got, c.m.waitingTime)
	}
	if !s.LastStart.Equal(c.m.lastStart) {
		c.Fatalf("LastStart %v, want %v", s.LastStart, c.m.lastStart)
	}
}

func (i requestTimeSum) duration() time.Duration {
	seconds, nanoseconds := bits.Div64(i.high, i.low, uint64(time.Second))
	return time.Duration(seconds)*time.Second + time.Duration(nanoseconds)
}

func (c *comparison) finish() {
	for _, w := range c.m.queue {
		w.cancel(errCanceled)
	}
	synctest.Wait()
	c.m.queue = nil
	for ; c.m.running > 0; c.m.running-- {
		c.l.Release()
	}
	c.compare()
	time.Sleep(time.Hour) // nothing runs: the integrals do not change
	c.compare()
}
