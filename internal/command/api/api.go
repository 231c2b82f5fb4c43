// Package api has weir's routes, which include the management APIs of OpenFaaS and SlimFaas. It finds
// the function that a request names, checks the password, and reads and writes JSON. Package gateway
// forwards requests to functions.
package api

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue"
)

// Scaler sets the number of replicas of functions. Its errors wrap those of package function.
type Scaler interface {
	// Scale sets the number of replicas. version is the state that the number
	// was decided on; if the function has changed since, the error is
	// function.ErrConflict. An empty version matches any state.
	Scale(ctx context.Context, ref function.Ref, replicas int, version string) error
}

// Config configures an API. Fleet, Scaler and Log are required.
type Config struct {
	Fleet  *fleet.Fleet
	Scaler Scaler
	Log    *slog.Logger
	// Namespace is the namespace of names without one.
	Namespace string
	// Namespaces are the others that weir serves. "*" stands for all.
	Namespaces []string
	// Root is the name of the function that gets all paths without a route, or "".
	Root string
	// Conflict returns why this instance does not serve a namespace although it is configured
	// for it, or "". An empty namespace asks for all of them. May be nil.
	Conflict func(namespace string) string
	// Explain returns the autoscaler's last decision about a function and the
	// reason, as a value for encoding/json, and the symptoms that it has found. May be nil.
	Explain func(function.Ref) (any, fleet.Symptoms)
	// Deployer creates and deletes functions. If nil, such requests get a 501.
	Deployer Deployer
	// Logs reads the logs of functions. It is required without a Deployer, which is the default.
	Logs LogReader
	// Async returns the queue of asynchronous calls, or why it is not open. If nil, they are rejected.
	Async func(context.Context) (AsyncQueue, error)
	// Retries describes the asynchronous calls of a function that wait for a retry. May be nil.
	Retries func(function.Ref) queue.RetryStats
	// Progress counts the asynchronous calls of a function. May be nil.
	Progress func(function.Ref) queue.Progress
	// DeadLetterCount counts those of all functions, also of removed ones. May be nil.
	DeadLetterCount func() int
	// Notices returns the recent notices of the store. May be nil.
	Notices func() []queue.StoreNotice
	// AsyncMaxBody limits the body of an asynchronous call, in bytes. 0 selects DefaultAsyncMaxBody.
	AsyncMaxBody int64
	// AsyncCORS opens the asynchronous routes of all functions to the gateway's CORSOrigins, not only of those with Spec.CORS.
	AsyncCORS bool
	// Version and Commit describe the program, Orchestration names the
	// provider. /system/info shows them.
	Version, Commit, Orchestration string

	// User and Password protect all routes that are not public. Without a
	// password, nobody may use them.
	User, Password string
	// Token is a second password of User, for the commands on this machine. May be empty.
	Token string
	// Hosts are the names of weir itself, with or without a port. No function is
	// reachable by them.
	Hosts []string
}

// API is the handler of all routes, and of functions that are addressed by Host.
type API struct {
	cfg     Config
	gateway *gateway.Gateway
	// closed is done when the gateway is closed, which ends event streams.
	closed context.Context
	auth   *authenticator
	// own are the names of weir itself, without a namespace if they have none.
	own map[function.Ref]bool
	// ownLocal are its names below localhost, without that domain.
	ownLocal map[function.Ref]bool
	// feeds has the *statusFeed of each audience that has had a stream.
	feeds                sync.Map
	eventSlots, logSlots streamSlots
	// waiting counts the requests that wait until the fleet is synced.
	waiting atomic.Int64
}

// New returns an API that sends requests to functions through g.
func New(g *gateway.Gateway, cfg Config) *API {
	if cfg.AsyncMaxBody <= 0 {
		cfg.AsyncMaxBody = DefaultAsyncMaxBody
	}
	if cfg.Conflict == nil {
		cfg.Conflict = func(string) string { return "" }
	}
	if cfg.Logs == nil {
		cfg.Logs = cfg.Deployer
	}
	a := &API{cfg: cfg, gateway: g, closed: g.Dispatchers().Context(), auth: newAuthenticator(cfg.User, cfg.Password, cfg.Token),
		own: map[function.Ref]bool{{Name: "localhost"}: true}, ownLocal: map[function.Ref]bool{}, logSlots: make(streamSlots, maxLogStreams)}
	a.eventSlots = make(streamSlots, maxEventStreams)
	for _, host := range cfg.Hosts {
		host = hostName(host)
		if ref, ok := parseLocalhost(host); ok {
			a.ownLocal[ref] = true
		}
		if ref, ok := parseHost(host); ok {
			a.own[ref] = true
		}
	}
	return a
}

// invoke forwards a request to its function.
func (a *API) invoke(w http.ResponseWriter, r *request) {
	a.auth.removePassword(r.Request)
	a.gateway.Serve(w, r.Request, r.entry, r.prefix, r.rest)
}

// wake scales a function from zero without a request to it.
func (a *API) wake(w http.ResponseWriter, r *request) {
	if fn := r.entry.Function(); fn.Spec.Stopped {
		gateway.WriteError(w, &gateway.ErrorResponse{Status: http.StatusServiceUnavailable, Reason: contract.ErrorFunctionStopped, Text: dispatch.StoppedError(fn.Ref).Text})
		return
	}
	running := r.entry.StartedPodCount() > 0
	a.gateway.Dispatchers().Wake(r.entry) // restarts the idle time of a running function
	switch {
	case r.Method == http.MethodPost: // as SlimFaas does
		w.WriteHeader(http.StatusNoContent)
	case running:
		gateway.WriteText(w, http.StatusOK, "awake")
	default:
		gateway.WriteText(w, http.StatusAccepted, "waking")
	}
}

// wakeAll is wake for all functions that are not stopped.
func (a *API) wakeAll(w http.ResponseWriter, r *request) {
	if !a.isFleetSynced() {
		writeNotSyncedError(w)
		return
	}
	for e := range a.functionsOf(r.scope, a.callerOf(r.Request)) {
		if !e.Function().Spec.Stopped {
			a.gateway.Dispatchers().Wake(e)
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

// healthz reports whether new requests should be sent to this gateway.
func (a *API) healthz(w http.ResponseWriter, _ *request) {
	switch {
	case a.gateway.Draining():
		gateway.WriteError(w, &gateway.ErrorResponse{Status: http.StatusServiceUnavailable, Reason: string(dispatch.ReasonShuttingDown), Text: "draining"})
	case !a.gateway.Ready():
		writeNotSyncedError(w)
	case a.cfg.Conflict("") != "":
		gateway.WriteText(w, http.StatusServiceUnavailable, a.cfg.Conflict(""))
	default:
		gateway.WriteText(w, http.StatusOK, "OK")
	}
}
