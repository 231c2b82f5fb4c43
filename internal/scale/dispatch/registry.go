// Package dispatch decides which pod gets a request, and when. It holds requests until a pod has a
// free slot, scales functions from zero, and reports the load. It reads and writes no HTTP.
//
// Each function has a Dispatcher, and each request a Waiter. A request calls Dispatcher.Admit, then Wait unless it has a
// slot, Release after each attempt, and CountFinished at its end.
package dispatch

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/memory"
)

// Provider starts the pods of functions. Its errors wrap those of package function.
type Provider interface {
	// Wake requests replicas for a function that has none. If replicas were
	// requested already, it wakes those that hibernate, and returns nil.
	Wake(ctx context.Context, ref function.Ref, replicas int) error
	// Event reports something to the function's owner. It must not block.
	Event(ref function.Ref, e function.Event)
}

// Config configures a Registry. Fleet, Provider and Log are required. A limit of
// zero selects its default.
type Config struct {
	Fleet    *fleet.Fleet
	Provider Provider
	Log      *slog.Logger
	// Share returns how many gateways share the limits of the pods, and this
	// gateway's rank among them, from 0. All gateways must agree on the ranks,
	// so that their shares of a pod's limit add up to the limit. Nil means a
	// single gateway.
	Share func() (rank, gateways int)
	// Trigger is called when requests start to wait although pods are running, so
	// that the autoscaler reacts before its next tick. It must not block. May be
	// nil.
	Trigger func(function.Ref)

	// Memory is that of weir itself. Nil means no limit.
	Memory *memory.Budget
	// HoldRequests, HoldBytes and HoldTime limit, for each function, how many
	// requests may wait for a pod, how many bytes of their bodies are buffered,
	// and how long a request may wait.
	HoldRequests int
	HoldBytes    int64
	HoldTime     time.Duration
}

// Defaults of Config.
const (
	DefaultMaxWaitingRequests = 10_000
	DefaultMaxBufferedBytes   = 256 << 20
	DefaultMaxWaitTime        = 2 * time.Minute
)

// Registry has the dispatchers of all functions. It is safe for concurrent use.
type Registry struct {
	cfg Config
	// id is random and started is the time of New. Reports contain them, so
	// that their readers notice a restart.
	id      string
	started time.Time
	metrics *metrics
	// forget is called for functions that were deleted.
	forget func(function.Ref)

	// ctx is the context of background work, such as scaling from zero. Close
	// cancels it.
	ctx  context.Context
	stop context.CancelFunc

	mu          sync.RWMutex
	dispatchers map[function.Ref]*Dispatcher
	// removed has the time at which a dispatcher was removed, for
	// removedDispatcherTTL.
	removed map[function.Ref]time.Time

	// startWithAny lists the functions that are woken by a request to any
	// other. It is nil until Run has read the fleet.
	startWithAny atomic.Pointer[[]*fleet.Entry]
	// ignored are the dependencies that are not waited for, with the reason.
	ignored atomic.Pointer[map[function.DependencyEdge]function.InvalidSetting]
}

// New returns a Registry. Run must be running while it has requests. forget is called, possibly
// several times, after a function was deleted, so that the caller can drop what it knows about it.
func New(cfg Config, forget func(function.Ref)) (*Registry, error) {
	if cfg.Fleet == nil || cfg.Provider == nil || cfg.Log == nil {
		return nil, errors.New("dispatch: Config needs Fleet, Provider and Log")
	}
	if cfg.HoldRequests <= 0 {
		cfg.HoldRequests = DefaultMaxWaitingRequests
	}
	if cfg.Memory == nil {
		cfg.Memory = memory.New(memory.Config{})
	}
	if cfg.HoldBytes <= 0 {
		cfg.HoldBytes = DefaultMaxBufferedBytes
	}
	if cfg.HoldTime <= 0 {
		cfg.HoldTime = DefaultMaxWaitTime
	}
	if cfg.Share == nil {
		cfg.Share = func() (int, int) { return 0, 1 }
	}
	r := &Registry{
		cfg: cfg, id: rand.Text(), started: time.Now(), forget: forget,
		dispatchers: map[function.Ref]*Dispatcher{}, removed: map[function.Ref]time.Time{},
	}
	r.metrics = newMetrics(r)
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r, nil
}

// WaitLimits returns how many requests of a function may wait, and for how long.
func (r *Registry) WaitLimits() (requests int, timeout time.Duration) {
	return r.cfg.HoldRequests, r.cfg.HoldTime
}

// Context returns a context that Close cancels.
func (r *Registry) Context() context.Context { return r.ctx }

// DispatcherFor returns the dispatcher of a function, which it creates if
// necessary.
func (r *Registry) DispatcherFor(e *fleet.Entry) *Dispatcher {
	ref := e.Function().Ref
	r.mu.RLock()
	d := r.dispatchers[ref]
	r.mu.RUnlock()
	if d != nil && d.entry.Load() == e {
		return d
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d = r.dispatchers[ref]
	if d == nil {
		d = newDispatcher(r, e)
		r.dispatchers[ref] = d
	} else if !e.Deleted() && d.entry.Swap(e) != e {
		d.triggerRecheck()
	}
	return d
}

func (r *Registry) allDispatchers() []*Dispatcher {
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := make([]*Dispatcher, 0, len(r.dispatchers))
	for _, d := range r.dispatchers {
		all = append(all, d)
	}
	return all
}

// sweepInterval is the minimum time between two calls of updateDispatchers.
const sweepInterval = 200 * time.Millisecond

// Run follows changes of the fleet until ctx is canceled.
func (r *Registry) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		changed := r.cfg.Fleet.Changed()
		r.updateDispatchers()
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
		timer.Reset(sweepInterval)
	}
}

// updateDispatchers updates what depends on the fleet as a whole, and removes the
// dispatchers of deleted functions.
func (r *Registry) updateDispatchers() {
	startWithAny := []*fleet.Entry{}
	for e := range r.cfg.Fleet.All() {
		if e.Function().Spec.StartWithAny {
			startWithAny = append(startWithAny, e)
		}
	}
	r.startWithAny.Store(&startWithAny)
	r.updateIgnoredDependencies()
	for _, d := range r.allDispatchers() {
		if d.refreshEndpoints() {
			r.removeDispatcher(d)
		}
	}
}

// removeDispatcher removes a dispatcher, unless it is in use again.
func (r *Registry) removeDispatcher(d *Dispatcher) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if d.refreshEndpoints() {
		delete(r.dispatchers, d.ref)
		r.metrics.forget(d.ref)
		now := time.Now()
		maps.DeleteFunc(r.removed, func(_ function.Ref, at time.Time) bool { return now.Sub(at) > removedDispatcherTTL })
		r.removed[d.ref] = now
		d.close()
	}
}

// AnyWaiting reports whether a request waits for a pod.
func (r *Registry) AnyWaiting() bool {
	for _, d := range r.allDispatchers() {
		if d.Load().Waiting > 0 {
			return true
		}
	}
	return false
}

// RequestsInProgress returns the number of requests that wait for a pod or run in one.
func (r *Registry) RequestsInProgress() (n int) {
	for _, d := range r.allDispatchers() {
		load := d.Load()
		n += load.Running + load.Waiting + load.HealthChecks + load.Connections
	}
	return n
}

// Close stops background work, closes idle connections, and rejects requests
// that wait for a pod.
func (r *Registry) Close() error {
	r.stop()
	for _, d := range r.allDispatchers() {
		d.close()
	}
	return nil
}
