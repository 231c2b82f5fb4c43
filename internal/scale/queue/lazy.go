package queue

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// firstOpenTimeout is how long operations wait for the first attempt to open the store.
const firstOpenTimeout = 5 * time.Second

// LazyQueueConfig configures a LazyQueue.
type LazyQueueConfig struct {
	// Open opens the store. It returns the configuration of the queue, and what closes the store.
	Open func(context.Context) (Config, io.Closer, error)
	// Interval is the time between two attempts.
	Interval time.Duration
	// Setting names the store in Log.
	Setting string
	Log     *slog.Logger
}

// LazyQueue is a Queue whose store opens in the background, because NATS servers may start later than
// weir, and a damaged store must not stop synchronous requests.
type LazyQueue struct {
	cfg   LazyQueueConfig
	queue atomic.Pointer[Queue] // nil until the store is open
	// openErr is the last error of opening the store.
	openErr atomic.Pointer[error]
	// tried is closed after the first attempt to open the store.
	tried chan struct{}
}

// NewLazyQueue returns a queue that Run opens.
func NewLazyQueue(cfg LazyQueueConfig) *LazyQueue {
	return &LazyQueue{cfg: cfg, tried: make(chan struct{})}
}

// Run opens the store and processes calls until ctx is done.
func (l *LazyQueue) Run(ctx context.Context, pods Deliverer) error {
	endFirstTry := sync.OnceFunc(func() { close(l.tried) })
	log, logged := l.cfg.Log, ""
	config, store, err := l.cfg.Open(ctx)
	for ; err != nil; config, store, err = l.cfg.Open(ctx) {
		if ctx.Err() != nil {
			return nil
		}
		l.openErr.Store(new(err))
		endFirstTry()
		if text := err.Error(); text != logged {
			logged = text
			log.Error("store of asynchronous calls not opened: they are rejected; all other requests are served", "setting", l.cfg.Setting, "error", err, "next_attempt", l.cfg.Interval)
		}
		if wait.Sleep(ctx, l.cfg.Interval) != nil {
			return nil
		}
	}
	if logged != "" {
		log.Info("store of asynchronous calls opened; calls are accepted", "setting", l.cfg.Setting)
	}
	defer func() {
		if err := store.Close(); err != nil {
			log.Error("closing the store of asynchronous calls failed", "error", err)
		}
	}()
	q, err := New(config)
	if err != nil {
		return err
	}
	l.queue.Store(q)
	endFirstTry()
	return q.Run(ctx, pods)
}

// Queue returns the queue, or an error that wraps ErrNotOpen and says why. After the start it waits for the
// first attempt to open the store.
func (l *LazyQueue) Queue(ctx context.Context) (*Queue, error) {
	if q := l.queue.Load(); q != nil {
		return q, nil
	}
	select {
	case <-l.tried:
	case <-time.After(firstOpenTimeout):
	case <-ctx.Done():
	}
	if q := l.queue.Load(); q != nil {
		return q, nil
	}
	if err := l.openErr.Load(); err != nil {
		return nil, fmt.Errorf("%w: %w: %w", storage.ErrUnavailable, storage.ErrNotOpen, *err)
	}
	return nil, fmt.Errorf("%w: %w", storage.ErrUnavailable, storage.ErrNotOpen)
}

// Drain is Queue.Drain if the store is open.
func (l *LazyQueue) Drain(ctx context.Context) error {
	if q := l.queue.Load(); q != nil {
		return q.Drain(ctx)
	}
	return nil
}

// Backlog is Queue.Backlog if the store is open.
func (l *LazyQueue) Backlog(ref function.Ref) fleet.Backlog {
	if q := l.queue.Load(); q != nil {
		return q.Backlog(ref)
	}
	return fleet.Backlog{}
}

// Retries is Queue.Retries if the store is open.
func (l *LazyQueue) Retries(ref function.Ref) RetryStats {
	if q := l.queue.Load(); q != nil {
		return q.Retries(ref)
	}
	return RetryStats{}
}

// Progress is Queue.Progress if the store is open.
func (l *LazyQueue) Progress(ref function.Ref) Progress {
	if q := l.queue.Load(); q != nil {
		return q.Progress(ref)
	}
	return Progress{}
}

// DeadLetterCount counts those of all lanes, or is 0 until the store is open.
func (l *LazyQueue) DeadLetterCount() (n int) {
	if q := l.queue.Load(); q != nil {
		for _, f := range q.allQueues() {
			f.mu.Lock()
			n += f.progress.Dead
			f.mu.Unlock()
		}
	}
	return n
}

// Notices is Queue.Notices if the store is open.
func (l *LazyQueue) Notices() []StoreNotice {
	if q := l.queue.Load(); q != nil {
		return q.Notices()
	}
	return nil
}

// Describe sends nothing: the queue's metrics are unknown until it is open.
func (*LazyQueue) Describe(chan<- *prometheus.Desc) {}

// Collect collects the queue's metrics.
func (l *LazyQueue) Collect(to chan<- prometheus.Metric) {
	q := l.queue.Load()
	if q == nil {
		collectStoreHealth(storage.Health{Unavailable: true}, to)
		return
	}
	if store, ok := q.cfg.Store.(storage.HealthReporter); ok {
		collectStoreHealth(store.Health(), to)
	}
	for _, c := range q.Metrics() {
		c.Collect(to)
	}
}
