// Package gateway forwards one request to a function: it gets a slot from package dispatch, sends the
// request, tries another pod if one rejects it, and converts errors into responses. The request is
// that of a client (Serve), one to the function's own Service (ServicePorts), or an asynchronous
// call (Deliver).
//
// Long bodies are sent with Expect: 100-continue, so that a pod can reject them while a retry is possible. Only
// watchdogs get that header: since Go 1.27, a Go handler loses such a body if it sets the status before reading.
package gateway

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/stream"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
)

// Config configures a Gateway.
type Config struct {
	dispatch.Config
	// AsyncMaxTime is how long the queue lets an asynchronous call run. It replaces the default
	// timeouts of fwatchdog for such calls; 0 leaves them in place.
	AsyncMaxTime time.Duration
	// CORSOrigins are the origins whose pages may use the public routes, and functions
	// with Spec.CORS. "*" allows all.
	CORSOrigins []string
	// ListenHost is the host of the address on which weir listens. Programs on this machine that connect to it have it as their own.
	ListenHost string
	// MaxBody limits a request body, in bytes. 0 is no limit.
	MaxBody int64
	// SameVersionSince returns since when all instances of weir are known to have this one's version. Nil means a single instance.
	SameVersionSince func() time.Time
	// Tracer creates the spans of requests. If nil, there are none.
	Tracer trace.Tracer
	// Propagator reads and writes the headers of traces. Nil selects W3C Trace Context.
	Propagator propagation.TextMapPropagator
	// AccessLevel is the level of the log line that each request gets.
	AccessLevel slog.Level
}

// Gateway is safe for concurrent use.
type Gateway struct {
	cfg                        Config
	dispatch                   *dispatch.Registry
	metrics                    *metrics
	errorLog, deliveryErrorLog errorLog
	leftDuringStartLog         errorLog
	draining                   atomic.Bool
	streams                    stream.Counter
	lookups                    *memory.Account
	// servicePorts is nil before NewServicePorts.
	servicePorts *ServicePorts
}

// New returns a Gateway. Run must be running while it serves requests.
func New(cfg Config) (*Gateway, error) {
	if cfg.Propagator == nil {
		cfg.Propagator = propagation.TraceContext{}
	}
	g := &Gateway{cfg: cfg}
	var err error
	g.dispatch, err = dispatch.New(cfg.Config, g.forget)
	if err != nil {
		return nil, err
	}
	g.lookups = g.dispatch.Memory().NewAccount(memory.Lookup)
	g.metrics = newMetrics(g.dispatch.Metrics())
	return g, nil
}

// Dispatchers returns the dispatchers that the gateway uses.
func (g *Gateway) Dispatchers() *dispatch.Registry { return g.dispatch }

// forget drops what is known about a deleted function.
func (g *Gateway) forget(ref function.Ref) {
	g.metrics.forget(ref)
	g.errorLog.forget(ref)
	g.deliveryErrorLog.forget(ref)
	g.leftDuringStartLog.forget(ref)
}

// Run follows changes of the fleet until ctx is canceled.
func (g *Gateway) Run(ctx context.Context) error { return g.dispatch.Run(ctx) }

// Ready reports whether the gateway knows all functions, and accepts connections to their Services. It is
// also true while the gateway drains.
func (g *Gateway) Ready() bool { return g.cfg.Fleet.IsSynced() && g.servicePortsOpen() }

// Drain makes /healthz respond with 503, so that load balancers send no new requests.
// Requests that still arrive are served.
func (g *Gateway) Drain() { g.draining.Store(true) }

// Draining reports whether Drain was called.
func (g *Gateway) Draining() bool { return g.draining.Load() }

// WaitUntilIdle returns nil once no request is in progress, or else the error of ctx. It
// includes upgraded connections, for which http.Server.Shutdown does not wait.
func (g *Gateway) WaitUntilIdle(ctx context.Context) error {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for {
		if g.dispatch.RequestsInProgress() == 0 {
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// OnlyStreamsLeft reports whether all requests have their responses, except streams. It is false until server and the
// functions' own ports have stopped accepting connections.
func (g *Gateway) OnlyStreamsLeft(server *httpserver.Server) bool {
	connections := 0 // one may have a request that has not reached the dispatcher, such as a slow upload
	for _, s := range append(g.servicePorts.httpServers(), server) {
		if s.Accepting() {
			return false
		}
		connections += s.Connections()
	}
	return connections <= g.streams.AtLeast(stream.EndlessOnHTTP1) && g.dispatch.RequestsInProgress() <= g.streams.AtLeast(stream.GRPC)
}

// Close stops background work, closes idle connections, and rejects requests
// that wait for a pod.
func (g *Gateway) Close() error { return g.dispatch.Close() }
