// Package gateway is weir's request path. It finds the function that a request
// names, scales it from zero if necessary, holds the request until a pod has a
// free slot, forwards it, and tries another pod if one rejects it. It also
// serves the management APIs of OpenFaaS and SlimFaas.
//
// A request passes routes.go (which function?), forward.go (attempts, errors,
// headers) and dispatcher.go (which pod, and when?).
package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/weir-run/weir/internal/fleet"
	"github.com/weir-run/weir/internal/function"
)

// Provider starts and stops the pods of functions. Its errors wrap those of
// package function.
type Provider interface {
	// Wake requests replicas for a function that has none. If replicas were
	// requested already, it changes nothing and returns nil.
	Wake(ctx context.Context, ref function.Ref, replicas int) error
	// Scale sets the number of replicas. version is the state that the number
	// was decided on; if the function has changed since, the error is
	// function.ErrConflict. An empty version matches any state.
	Scale(ctx context.Context, ref function.Ref, replicas int, version string) error
	// Event reports something to the function's owner. It must not block.
	Event(ref function.Ref, e function.Event)
}

// Config configures a Gateway. Fleet, Provider and Log are required. A limit of
// zero selects its default.
type Config struct {
	Fleet    *fleet.Fleet
	Provider Provider
	Log      *slog.Logger
	// Namespace is the namespace of names without one.
	Namespace string
	// Share returns how many gateways share the limits of the pods, and this
	// gateway's rank among them, from 0. All gateways must agree on the ranks,
	// so that their shares of a pod's limit add up to the limit. Nil means a
	// single gateway.
	Share func() (rank, gateways int)
	// Conflict returns why this gateway does not serve a namespace although it is configured
	// for it, or "". An empty namespace asks for all of them. May be nil.
	Conflict func(namespace string) string
	// Explain returns the autoscaler's last decision about a function and the
	// reason, as a value for encoding/json, or nil. May be nil.
	Explain func(function.Ref) any
	// Deployer creates and deletes functions. If nil, such requests get a 501.
	Deployer Deployer
	// Async returns the queue of asynchronous calls, or why it is not open. If nil, they are rejected.
	Async func(context.Context) (Async, error)
	// AsyncMaxBody limits the body of an asynchronous call, in bytes.
	AsyncMaxBody int64
	// AsyncMaxTime is how long the queue lets an asynchronous call run. It replaces the default
	// timeouts of fwatchdog for such calls; 0 leaves them in place.
	AsyncMaxTime time.Duration
	// Trigger is called when requests start to wait although pods are running, so
	// that the autoscaler reacts before its next tick. It must not block. May be
	// nil.
	Trigger func(function.Ref)
	// Version and Commit describe the program, Orchestration names the
	// provider. /system/info shows them.
	Version, Commit, Orchestration string

	// User and Password protect all routes that are not public. Without a
	// password, nobody may use them.
	User, Password string
	// CORSOrigins are the origins whose pages may use the public routes, and functions
	// with Spec.CORS. "*" allows all.
	CORSOrigins []string
	// Hosts are the names of weir itself, with or without a port. No function is
	// reachable by them.
	Hosts []string

	// HoldRequests, HoldBytes and HoldTime limit, for each function, how many
	// requests may wait for a pod, how many bytes of their bodies are buffered,
	// and how long a request may wait.
	HoldRequests int
	HoldBytes    int64
	HoldTime     time.Duration
	// MaxBody limits a request body, in bytes. 0 is no limit.
	MaxBody int64
	// Tracer creates the spans of requests. If nil, there are none.
	Tracer trace.Tracer
	// AccessLevel is the level of the log line that each request gets.
	AccessLevel slog.Level
}

// Defaults of Config.
const (
	DefaultHoldRequests = 10_000
	DefaultHoldBytes    = 256 << 20
	DefaultHoldTime     = 2 * time.Minute
)

// Gateway is safe for concurrent use.
type Gateway struct {
	cfg Config
	// id is random and started is the time of New. Reports contain them, so
	// that their readers notice a restart.
	id      string
	started time.Time
	metrics *metrics

	// ctx is the context of background work, such as scaling from zero. Close
	// cancels it.
	ctx  context.Context
	stop context.CancelFunc

	draining atomic.Bool

	mu          sync.RWMutex
	dispatchers map[function.Ref]*dispatcher
	// removed has the time at which a dispatcher was removed, for
	// removedRetention.
	removed map[function.Ref]time.Time

	// startWithAny lists the functions that are woken by a request to any
	// other. It is nil until Run has read the fleet.
	startWithAny atomic.Pointer[[]*fleet.Entry]
	// servicePorts is nil before NewServicePorts.
	servicePorts *ServicePorts
	// ignored are the dependencies that are not waited for, with the reason.
	ignored atomic.Pointer[map[function.Edge]function.InvalidSetting]
}

// New returns a Gateway. Run must be running while it serves requests.
func New(cfg Config) (*Gateway, error) {
	if cfg.Fleet == nil || cfg.Provider == nil || cfg.Log == nil {
		return nil, errors.New("gateway: Config needs Fleet, Provider and Log")
	}
	if cfg.HoldRequests <= 0 {
		cfg.HoldRequests = DefaultHoldRequests
	}
	if cfg.HoldBytes <= 0 {
		cfg.HoldBytes = DefaultHoldBytes
	}
	if cfg.HoldTime <= 0 {
		cfg.HoldTime = DefaultHoldTime
	}
	if cfg.AsyncMaxBody <= 0 {
		cfg.AsyncMaxBody = DefaultAsyncMaxBody
	}
	if cfg.Conflict == nil {
		cfg.Conflict = func(string) string { return "" }
	}
	if cfg.Share == nil {
		cfg.Share = func() (int, int) { return 0, 1 }
	}
	g := &Gateway{
		cfg: cfg, id: rand.Text(), started: time.Now(),
		dispatchers: map[function.Ref]*dispatcher{}, removed: map[function.Ref]time.Time{},
	}
	g.metrics = newMetrics(g)
	g.ctx, g.stop = context.WithCancel(context.Background())
	return g, nil
}

// sweepInterval is the minimum time between two sweeps.
const sweepInterval = 200 * time.Millisecond

// Run follows changes of the fleet until ctx is canceled.
func (g *Gateway) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		changed := g.cfg.Fleet.Changed()
		g.updateDispatchers()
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
func (g *Gateway) updateDispatchers() {
	startWithAny := []*fleet.Entry{}
	for e := range g.cfg.Fleet.All() {
		if e.Function().Spec.StartWithAny {
			startWithAny = append(startWithAny, e)
		}
	}
	g.startWithAny.Store(&startWithAny)
	g.updateIgnoredDependencies()
	for _, d := range g.allDispatchers() {
		if d.refresh() {
			g.removeDispatcher(d)
		}
	}
}

// removeDispatcher removes a dispatcher, unless it is in use again.
func (g *Gateway) removeDispatcher(d *dispatcher) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if d.refresh() {
		delete(g.dispatchers, d.ref)
		g.metrics.forget(d.ref)
		now := time.Now()
		maps.DeleteFunc(g.removed, func(_ function.Ref, at time.Time) bool { return now.Sub(at) > removedRetention })
		g.removed[d.ref] = now
		d.close()
	}
}

// Drain makes /healthz respond with 503, so that load balancers send no new requests.
// Requests that still arrive are served.
func (g *Gateway) Drain() { g.draining.Store(true) }

// Draining reports whether Drain was called.
func (g *Gateway) Draining() bool { return g.draining.Load() }

// Wait returns nil once no request is in progress, or else the error of ctx. It
// includes upgraded connections, for which http.Server.Shutdown does not wait.
func (g *Gateway) Wait(ctx context.Context) error {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		if g.inProgress() == 0 {
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// inProgress returns the number of requests that wait for a pod or run in one.
func (g *Gateway) inProgress() (n int) {
	for _, d := range g.allDispatchers() {
		d.mu.Lock()
		n += d.running.n + d.waiting.n
		d.mu.Unlock()
	}
	return n
}

// Close stops background work, closes idle connections, and rejects requests
// that wait for a pod.
func (g *Gateway) Close() error {
	g.stop()
	for _, d := range g.allDispatchers() {
		d.close()
	}
	return nil
}
