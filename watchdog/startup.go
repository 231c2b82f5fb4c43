package watchdog

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/limiter"
)

// minStartupWaiters is how many requests may always wait for the handler to start, even
// if max_inflight is lower. A small container can hold this many connections.
const minStartupWaiters = 1000

// errNotListening means that the request was not passed to the handler because
// it does not accept connections yet.
var errNotListening = errors.New("the handler does not accept connections yet")

// startupGate makes requests wait until the handler accepts connections. They hold a
// slot while they wait. The resource guard counts them only after that.
type startupGate struct {
	resources *resources
	opened    atomic.Bool
	failed    atomic.Bool   // the handler will not start
	done      chan struct{} // closed when opened or failed
	once      sync.Once
	max       int64

	leaving sync.Mutex // one request leaves at a time
	waiting atomic.Int64
}

func newStartupGate(maxWaiting int, resources *resources) *startupGate {
	return &startupGate{done: make(chan struct{}), max: int64(maxWaiting), resources: resources}
}

func (g *startupGate) open() {
	g.once.Do(func() {
		if !g.failed.Load() {
			g.resources.sampleNow() // what the handler holds before its first request
		}
		g.opened.Store(true)
		close(g.done)
	})
}

// fail lets all requests pass, so that they get the error of the missing handler.
func (g *startupGate) fail() {
	g.failed.Store(true)
	g.open()
}

// wrap returns a runner that waits for the gate and then calls next. A request waits at
// most until its exec deadline or the limit on silence. Then its deadlines are extended by the waiting time.
func (g *startupGate) wrap(next runner) runner {
	return func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		if g.opened.Load() {
			return next(w, r, exec, write)
		}
		begin := time.Now()
		err := g.wait(r.Context(), exec)
		if errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("%w: %v", errNotListening, timeoutOf(w))
		}
		if err != nil {
			return err
		}
		if c := clockOf(w); c != nil {
			exec, write = c.extend(time.Since(begin))
		}
		return next(w, r, exec, write)
	}
}

func (g *startupGate) wait(ctx context.Context, deadline time.Time) error {
	if g.waiting.Add(1) > g.max {
		g.waiting.Add(-1)
		return fmt.Errorf("%w, and %d requests are waiting for it", errNotListening, g.max)
	}
	waiting := true
	leave := func() {
		if waiting {
			g.waiting.Add(-1)
		}
		waiting = false
	}
	defer leave()
	var timeout <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-g.done:
	case <-timeout:
		return context.DeadlineExceeded
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if g.failed.Load() {
		return nil
	}
	// The resource guard determines how many of the waiting requests may start.
	return g.resources.retryWhileMeasuring(ctx, func(maxRunning int) error {
		g.leaving.Lock()
		defer g.leaving.Unlock()
		if g.resources.running() >= maxRunning {
			return limiter.ErrNotAllowed
		}
		leave()
		return nil
	})
}
