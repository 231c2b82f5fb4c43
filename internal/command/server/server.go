// Package server connects the parts of weir, and starts and stops them in order.
package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/logs"
	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/command/tracing"
	"github.com/weir-run/weir/internal/dashboard"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
)

// Limits of a client's connection.
const (
	readHeaderTimeout = 10 * time.Second
	adminTimeout      = 30 * time.Second
)

// Options are what a program passes to the server besides its settings.
type Options struct {
	Version, Commit string
	Log             *slog.Logger
	// Output gets the output of local functions. Log writes to it too.
	Output *logs.Writer
	// Listeners are used for the addresses that are their keys, instead of new ones.
	Listeners map[string]net.Listener
	// RootFunction is the name of the function that gets all paths without a route, or "".
	RootFunction string
	// Local and Queue, if not nil, complete the configuration of the local provider and of the queue.
	Local func(*local.Config)
	Queue func(*queue.Config)
}

// Server is the gateway, the autoscaler and the queue. Use New, Listen, Run and Close in this order.
type Server struct {
	config  *Config
	options Options
	log     *slog.Logger
	closers []func()

	backend
	network    *ownNetwork
	memory     *memory.Budget
	fleet      *fleet.Fleet
	gateway    *gateway.Gateway
	routes     *api.API
	autoscaler *autoscaler.Autoscaler
	scraper    *scrape.Scraper
	async      *queue.LazyQueue // nil if no store is configured
	// passwordFile has the password if it was generated.
	passwordFile string
	// token logs in the commands on this machine. It is recorded in place of the user's password, and is
	// worthless when this process has ended. It is empty on Kubernetes.
	token string

	server *httpserver.Server // requests to functions, and the API
	// servicePorts get the connections to the functions' own Services while no pod is ready.
	servicePorts                 *gateway.ServicePorts
	metrics, dashboard, progress *http.Server
	// The listeners are nil before Listen. The last two stay nil if they have no address.
	listener, metricsListener, dashboardListener, progressListener net.Listener
}

// New returns a server that does not listen yet.
func New(s *Config, o Options) (_ *Server, err error) {
	log := o.Log
	w := &Server{config: s, options: o, log: log}
	defer func() {
		if err != nil {
			w.Close()
		}
	}()
	if s.BasicAuthSecret != "" {
		stopKeeping, err := usePasswordSecret(s, o)
		if err != nil {
			return nil, err
		}
		w.closers = append(w.closers, stopKeeping)
	}
	unlock, err := lockDataDir(s.DataDir)
	if err != nil {
		return nil, err
	}
	traces, stopTracing := tracing.Start(log, o.Version)
	w.closers = append(w.closers, unlock, stopTracing)
	w.generatePassword()
	if s.Provider == "local" {
		w.token = rand.Text()
	}
	w.fleet = fleet.New(fleet.Config{Log: log, Probe: &fleet.Prober{Log: log}})
	w.backend, err = w.newBackend()
	if err != nil {
		return nil, err
	}
	w.scraper, w.memory = scrape.New(), w.newMemoryBudget()
	listenHost, _, _ := net.SplitHostPort(s.Listen) // ReadConfig has checked it
	w.network = newOwnNetwork(listenAddresses(""), os.Getenv("KUBERNETES_SERVICE_HOST"))
	gatewayConfig := gateway.Config{
		Config: dispatch.Config{
			Fleet: w.fleet, Provider: w.provider, Log: log, Share: w.instanceRank, Memory: w.memory,
			HoldRequests: s.HoldRequests, HoldBytes: s.HoldBytes, HoldTime: s.HoldTimeout,
			Trigger: func(ref function.Ref) { w.autoscaler.Trigger(ref) }, // which is created later
		},
		AsyncMaxTime: s.AsyncMaxTime, CORSOrigins: splitList(s.CorsOrigins), MaxBody: s.MaxBody, ListenHost: listenHost,
		AccessLevel: slog.LevelDebug, Tracer: traces.Tracer, Propagator: traces.Propagator,
	}
	if w.cluster != nil {
		gatewayConfig.SameVersionSince = w.cluster.SameVersionSince
		w.network.podName = w.cluster.PodNameByIP
	}
	w.gateway, err = gateway.New(gatewayConfig)
	if err != nil {
		return nil, err
	}
	apiConfig := api.Config{
		Fleet: w.fleet, Scaler: w.provider, Log: log, Namespace: w.namespace, AsyncMaxBody: s.AsyncMaxBody,
		Version: o.Version, Commit: o.Commit, Orchestration: s.Provider,
		User: s.BasicAuthUser, Password: s.BasicAuthPassword, Token: w.token, Logs: w.logs, Hosts: append(w.ownHosts(), s.Release),
		Explain: w.explainReplicas, AsyncCORS: s.corsOriginsSet, Root: o.RootFunction,
	}
	if w.cluster != nil {
		apiConfig.Namespaces = splitList(s.Namespace)
		apiConfig.Deployer = w.cluster
		apiConfig.Conflict = w.cluster.WhyNotServed
		w.cluster.CountRequestsWith(w.gateway.Dispatchers().RequestCount)
	}
	autoscalerConfig := autoscaler.Config{Fleet: w.fleet, Provider: w.provider, DrainPods: w.provider.DrainPods, Counters: w.scraper, Observers: w.scraper, Log: log}
	if w.cluster != nil {
		autoscalerConfig.IgnoredPeers, autoscalerConfig.PodAt = w.cluster.IgnoredPeers, w.cluster.PodNameByIP
		autoscalerConfig.PrepareZero = w.cluster.PrepareScaleToZero
	}
	if s.hasStore() {
		w.async = w.newQueue()
		apiConfig.Async = func(ctx context.Context) (api.AsyncQueue, error) { return w.async.Queue(ctx) }
		apiConfig.Retries, apiConfig.Progress, apiConfig.Notices = w.async.Retries, w.async.Progress, w.async.Notices
		apiConfig.DeadLetterCount = w.async.DeadLetterCount
		autoscalerConfig.Backlog = w.async.Backlog
	}
	if s.hasStore() && !s.usesEmbeddedNATS() { // with the embedded store, a longer stop is a longer outage
		autoscalerConfig.CallDrainTime, autoscalerConfig.CallDrainSetting = s.ShutdownTimeout, "WEIR_SHUTDOWN_TIMEOUT"
		if w.cluster != nil {
			autoscalerConfig.CallDrainSetting = "shutdownTimeout in weir's chart"
		}
	}
	autoscalerConfig.LocalDemand, autoscalerConfig.Wake = w.gateway.Dispatchers().Report, w.gateway.Dispatchers().Wake
	w.autoscaler = autoscaler.New(autoscalerConfig)
	routes := api.New(w.gateway, apiConfig)
	w.followPasswordFile(routes.SetPassword)
	w.routes = routes
	w.server = w.newServer(w.refuseForeignHosts(routes, &w.listener))
	w.servicePorts = w.gateway.NewServicePorts(w.newServer)
	w.servicePorts.TakeCredentials = routes.TakeCredentials
	w.servicePorts.OwnHandler = w.ownPortHandler
	w.servicePorts.OwnHost = listenHost
	mux := http.NewServeMux()
	collectors := append(w.autoscaler.Metrics(), prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "weir_log_lines_dropped_total", Help: "Log lines that were dropped because nobody read them.",
	}, func() float64 { return float64(o.Output.Dropped()) }))
	collectors = append(collectors, w.memory.Metrics()...)
	if w.async != nil {
		collectors = append(collectors, w.async)
	}
	mux.Handle("GET /metrics", w.gateway.MetricsHandler(collectors...))
	mux.Handle(profilesPath, routes.RequireAuth(profilesHandler()))
	mux.Handle(contract.PeerDemandReportPath, routes.LoadReportHandler())
	mux.HandleFunc("GET "+contract.LeaderActivityPath, w.autoscaler.ServeActivities)
	mux.HandleFunc("GET "+contract.LeaderExplanationPath, w.autoscaler.ServeExplanation)
	mux.HandleFunc("GET "+contract.PeerReadyPath, func(rw http.ResponseWriter, _ *http.Request) {
		if w.gateway.Ready() {
			rw.WriteHeader(http.StatusNoContent)
		} else {
			rw.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	// For the liveness probe: weir also responds with 200 while it drains.
	mux.HandleFunc("GET /healthz", func(rw http.ResponseWriter, _ *http.Request) { _, _ = rw.Write([]byte("ok\n")) })
	w.metrics = w.newAdminServer(mux, &w.metricsListener)
	w.progress = w.newAdminServer(routes.ProgressHandler(), &w.progressListener)
	w.dashboard = w.newAdminServer(dashboard.Handler(dashboard.Config{
		API: routes, Ready: w.gateway.Ready, Activities: w.autoscaler.Activities, Version: o.Version, Async: s.hasStore(),
	}), &w.dashboardListener)
	return w, nil
}

// Close closes the ports, exports the last traces and releases WEIR_DATA_DIR.
func (w *Server) Close() {
	for _, closer := range slices.Backward(w.closers) {
		closer()
	}
}

// newAdminServer returns a server for the metrics, the dashboard or progress reports.
func (w *Server) newAdminServer(handler http.Handler, listener *net.Listener) *http.Server {
	handler = w.refuseForeignHosts(handler, listener)
	return &http.Server{
		Handler: gateway.WithErrorCodes(handler), ReadHeaderTimeout: readHeaderTimeout, ReadTimeout: readHeaderTimeout, WriteTimeout: adminTimeout,
		MaxHeaderBytes: httpserver.DefaultMaxHeaderBytes, ErrorLog: slog.NewLogLogger(w.log.Handler(), slog.LevelWarn),
	}
}

const (
	// maxHTTP2Streams limits the concurrent requests of one HTTP/2 connection.
	maxHTTP2Streams = 250
	// streamWindowSize is how much of the body of such a request is received before a pod reads it.
	streamWindowSize = 256 << 10
)

// newServer returns a server for clients of functions.
func (w *Server) newServer(handler http.Handler) *httpserver.Server {
	s := w.config
	server := &httpserver.Server{
		Handler: handler, HeaderTimeout: readHeaderTimeout, IdleTimeout: s.IdleTimeout, StallTimeout: s.ClientTimeout,
		MaxHeaderBytes: int(s.MaxHeader), Evictor: newEvictor(w.memory), AwaitMemory: w.memory.PauseInput,
		Logf: func(format string, args ...any) { w.log.Warn(fmt.Sprintf(format, args...)) },
	}
	server.OnReject = gateway.SetErrorCode
	server.EnableHTTP2(handler, maxHTTP2Streams, streamWindowSize, slog.NewLogLogger(w.log.Handler(), slog.LevelWarn))
	return server
}

// Listen opens the ports, except those in Options.Listeners.
func (w *Server) Listen() (err error) {
	listen := func(variable, address string, open func(string) (net.Listener, error)) (l net.Listener) {
		l = w.options.Listeners[address]
		if l != nil || err != nil || address == "" {
			return l
		}
		l, err = open(address)
		if err != nil {
			err = fmt.Errorf("%s: %w", variable, err)
			return nil
		}
		w.closers = append(w.closers, func() { _ = l.Close() })
		return l
	}
	w.listener = listen("WEIR_LISTEN", w.config.Listen, socket.ListenHTTP)
	w.metricsListener = listen("WEIR_METRICS_LISTEN", w.config.MetricsListen, ListenTCP)
	w.dashboardListener = listen("WEIR_DASHBOARD_LISTEN", w.config.DashboardListen, ListenTCP)
	if err == nil {
		err = w.listenForProgress()
	}
	if err == nil && w.dashboardListener != nil {
		w.log.Info("dashboard", "url", w.DashboardURL(), "user", w.config.BasicAuthUser)
	}
	return err
}

// ListenTCP opens a port that needs no event loop.
func ListenTCP(address string) (net.Listener, error) { return net.Listen("tcp", address) }

// Run serves until drain is done, and then finishes the running requests. If force is done,
// it aborts them. It stops each part before the parts that it depends on: server,
// asynchronous calls, gateway, autoscaler, provider. Only local replicas stop sooner; see localstop.go.
func (w *Server) Run(drain, force context.Context) error {
	defer w.scraper.Close()
	defer w.registerInstance(drain)()
	if w.local != nil {
		defer context.AfterFunc(force, w.local.ForceStop)()
	}
	infra, stopInfra := context.WithCancel(context.Background())
	defer stopInfra()
	scaling, stopScaling := context.WithCancel(infra)
	defer stopScaling()
	providing, stopProvider := context.WithCancel(infra)
	defer stopProvider()
	queueing, stopQueue := context.WithCancel(infra)
	defer stopQueue()

	failed := make(chan error, 10) // one for each part
	var all, autoscaling, calls sync.WaitGroup
	start := func(group *sync.WaitGroup, ctx context.Context, name string, run func(context.Context) error) {
		group.Go(func() {
			if err := run(ctx); err != nil && ctx.Err() == nil {
				failed <- fmt.Errorf("%s: %w", name, err)
			}
		})
	}
	start(&all, infra, "memory", w.memory.Run)
	start(&all, infra, "fleet", w.fleet.Run)
	providerEnded := make(chan struct{})
	start(&all, providing, "provider", func(ctx context.Context) error {
		defer close(providerEnded)
		return w.provider.Run(ctx, w.fleet)
	})
	start(&all, infra, "gateway", w.gateway.Run)
	start(&all, infra, "service ports", w.servicePorts.Run)
	start(&autoscaling, scaling, "autoscaler", w.autoscaler.Run)
	if w.async != nil {
		start(&calls, queueing, "asynchronous calls", w.runQueue)
	}
	for _, s := range []struct {
		server   interface{ Serve(net.Listener) error }
		listener net.Listener
	}{{w.server, w.listener}, {w.metrics, w.metricsListener}, {w.dashboard, w.dashboardListener}, {w.progress, w.progressListener}} {
		if s.listener == nil {
			continue
		}
		all.Go(func() {
			if err := s.server.Serve(s.listener); !errors.Is(err, http.ErrServerClosed) {
				failed <- err
			}
		})
	}
	w.log.Info("weir serves", "version", w.options.Version, "commit", w.options.Commit, "provider", w.config.Provider,
		"listen", w.listener.Addr().String(), "metrics", w.metricsListener.Addr().String())
	w.logLoginHint()

	stopProviding := func() (ended <-chan struct{}) {
		// The provider releases the leader's Lease when it stops. The autoscaler must
		// not change anything after that.
		stopScaling()
		autoscaling.Wait()
		stopProvider()
		return providerEnded
	}
	var err error
	select {
	case err = <-failed:
	case <-drain.Done():
		w.drain(force, context.Cause(drain), stopProviding)
	}
	_ = w.server.Close()
	_ = w.servicePorts.Close()
	_ = w.dashboard.Close()
	// The queue stores the results of its calls before the gateway closes.
	stopQueue()
	calls.Wait()
	_ = w.progress.Close()
	_ = w.gateway.Close()
	stopProviding()
	stopInfra()
	_ = w.metrics.Close()
	all.Wait()
	w.log.Info("weir stopped")
	return err
}

// Reload makes the local provider read its stack again. If the new one is invalid,
// the old one stays in use.
func (w *Server) Reload() {
	if w.local == nil {
		w.log.Info("SIGHUP ignored: only WEIR_PROVIDER=local has a file to reload")
		return
	}
	w.logReload(w.local.Reload())
}

// ApplyChanges is Reload for the watcher of weir up. It leaves out the versions that did not start, and have not changed.
func (w *Server) ApplyChanges() { w.logReload(w.local.ApplyChanges()) }

func (w *Server) logReload(err error) {
	if err != nil {
		w.log.Error("stack not reloaded; the old one stays in use", "error", err)
		return
	}
	w.log.Info("stack reloaded")
}

// instanceRank returns the number of instances of weir in this release, and the rank of this one.
func (w *Server) instanceRank() (rank, instances int) {
	if w.cluster != nil {
		return w.cluster.InstanceRank()
	}
	return 0, 1
}

// explainReplicas returns the autoscaler's explanation of a function's replicas. Its symptoms are not for clients, who get the verdict.
func (w *Server) explainReplicas(ref function.Ref) (any, fleet.Symptoms) {
	e := w.autoscaler.Explain(ref)
	symptoms := e.Symptoms
	e.Symptoms = fleet.Symptoms{}
	return e, symptoms
}
