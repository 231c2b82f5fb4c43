package limiter_test

import (
	"context"
	"math"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/weir-run/weir/limiter"
)

// alternative is one of the compared semaphores: Limiter, the semaphore of
// x/sync and a buffered channel. The latter two neither count waiting requests
// nor integrate, and cannot limit the wait queue or be resized.
type alternative struct {
	name    string
	try     func() bool
	acquire func(context.Context) error
	release func()
}

func alternatives(limit int) []alternative {
	l := limiter.New(limit, 1<<16)
	s := semaphore.NewWeighted(int64(limit))
	c := make(chan struct{}, limit)
	return []alternative{
		{"limiter", l.TryAcquire, l.Acquire, l.Release},
		{
			"semaphore", func() bool { return s.TryAcquire(1) },
			func(ctx context.Context) error { return s.Acquire(ctx, 1) },
			func() { s.Release(1) },
		},
		{
			"channel",
			func() bool {
				select {
				case c <- struct{}{}:
					return true
				default:
					return false
				}
			},
			func(ctx context.Context) error {
				select {
				case c <- struct{}{}:
					return nil
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			},
			func() { <-c },
		},
	}
}

func each(b *testing.B, limit int, run func(*testing.B, alternative)) {
	for _, r := range alternatives(limit) {
		b.Run(r.name, func(b *testing.B) {
			b.ReportAllocs()
			run(b, r)
		})
	}
}

// One goroutine, free slots.
func BenchmarkUncontended(b *testing.B) {
	ctx := context.Background()
	each(b, 100, func(b *testing.B, r alternative) {
		for b.Loop() {
			_ = r.acquire(ctx)
			r.release()
		}
	})
}

// BenchmarkGuarded measures how much time the limiter adds to a
// request of fwatchdog, which has already read the clock for its log ("request path").
func BenchmarkGuarded(b *testing.B) {
	guarded := func(b *testing.B, pair func(l *limiter.Limiter, maxRunning int) error) {
		l := limiter.New(100, 0)
		b.ReportAllocs()
		for b.Loop() {
			if err := pair(l, math.MaxInt); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.Run("request path", func(b *testing.B) {
		now := time.Now()
		guarded(b, func(l *limiter.Limiter, maxRunning int) error {
			err := l.TryAt(now, maxRunning)
			l.ReleaseAt(now)
			return err
		})
	})
	b.Run("own clock", func(b *testing.B) {
		guarded(b, func(l *limiter.Limiter, maxRunning int) error {
			err := l.Try(maxRunning)
			l.Release()
			return err
		})
	})
}

// All processors, with enough slots.
func BenchmarkParallel(b *testing.B) {
	ctx := context.Background()
	each(b, 100, func(b *testing.B, r alternative) {
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				_ = r.acquire(ctx)
				r.release()
			}
		})
	})
}

// Every slot is taken.
func BenchmarkRejected(b *testing.B) {
	each(b, 1, func(b *testing.B, r alternative) {
		_ = r.acquire(context.Background())
		defer r.release()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				_ = r.try()
			}
		})
	})
}

// Sixteen goroutines per processor and two slots: most requests wait.
func BenchmarkWaiters(b *testing.B) {
	ctx := b.Context()
	each(b, 2, func(b *testing.B, r alternative) {
		b.SetParallelism(16)
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				_ = r.acquire(ctx)
				r.release()
			}
		})
	})
}

func BenchmarkStats(b *testing.B) {
	l := limiter.New(100, 0)
	b.ReportAllocs()
	for b.Loop() {
		l.Stats()
	}
}
