package watchdog

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/call"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
	"github.com/weir-run/weir/internal/fwatchdog/parent"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/socket"
	"github.com/weir-run/weir/limiter"
)

const (
	// maxHeaderBytes is the largest max_header.
	maxHeaderBytes = 16 << 20
	// metricsTimeout is the read and write timeout of the metrics port.
	metricsTimeout = 10 * time.Second
	// maxHTTP2Streams limits the concurrent requests of one HTTP/2 connection. gRPC clients use a single
	// connection, and hold back further calls.
	maxHTTP2Streams = 1000
)

// initComponents builds each component from those above it. Only the supervisor also calls back into later ones, with its
// events, and that begins in Run.
func (w *Watchdog) initComponents() (err error) {
	if parent.Connected() {
		w.parentAdmission = parent.NewWakeAdmission(filepath.Dir(w.cfg.LockPath))
	}
	w.resources, err = w.newResourceGuards()
	if err != nil {
		return err
	}
	w.oom = &oomLog{kills: resource.NewOOMKills(), log: w.log, gate: &w.resources.Gate, shared: w.cfg.replica}
	w.reaper = w.newReaper()

	w.admission = w.newAdmission()
	w.metrics = newMetrics()
	w.chain = w.newRequestChain()
	w.chain.Run, err = w.newRunner() // in mode http, it also builds w.proxy and w.supervisor
	if err != nil {
		return err
	}
	if w.cfg.JWTAuth {
		err = w.chain.SetAuthMiddleware(func(next http.Handler) (http.Handler, error) { return newJWTAuthHandler(issuerTimeout, w.cfg, next) })
		if err != nil {
			return err
		}
	}

	w.initLockFile()
	w.probes = w.newProbes()
	w.memory = w.newMemoryReleaser()
	w.registerGauges()

	if err := w.openPorts(); err != nil {
		return err
	}
	w.server = w.newServer()
	w.metricsServer = w.newMetricsServer()
	w.metricsListener = w.server.Evictor.AttachTo(w.metricsServer, w.metricsListener)
	return nil
}

func (w *Watchdog) newReaper() *process.Reaper {
	reaper := process.NewReaper(w.OwnsProcess)
	if w.parentAdmission != nil {
		reaper.RaiseChildOOMScore()
	}
	reaper.OOMKilled = w.oom.consumeOOMKill
	reaper.OnDenied = func(sig os.Signal, err error) {
		w.log.logFailure(fmt.Sprintf("error: cannot send the signal %q: %v", sig, err))
	}
	return reaper
}

func (w *Watchdog) initLockFile() {
	w.lock = lockFile{path: w.cfg.LockPath, suppress: w.cfg.SuppressLock, log: w.log}
	w.lock.ready.Store(w.cfg.Mode != ModeHTTP && w.cfg.ReadyPath == "")
	w.lock.removeStale()
}

func (w *Watchdog) newMemoryReleaser() memoryReleaser {
	m := memoryReleaser{lastStart: func() time.Time { return w.admission.Stats().LastUse }, asleep: w.supervisor.IsAsleep, soon: make(chan struct{}, 1)}
	if w.cfg.Mode != ModeInproc {
		m.shrink = w.logOutput.shrinkBuffers
	}
	return m
}

// registerGauges adds the metrics that are read from the components at each scrape.
func (w *Watchdog) registerGauges() {
	w.metrics.registry.MustRegister(newGaugeCollector(gaugeSources{
		stats: w.admission.Stats,
		ready: func() bool {
			status, _ := w.probes.checkCapacity()
			return w.health.State() == health.Serving && status == http.StatusOK && !w.supervisor.RefusesConnections()
		},
		cpu:        newCPUSecondsFunc(w.supervisor.PID),
		highest:    w.cfg.autoInflightMax(),
		usage:      func() map[guard.ResourceKind]float64 { w.resources.SampleIfStale(); return w.resources.Usage() },
		shortages:  w.resources.shortageTimes,
		dropped:    w.droppedLines,
		memoryPeak: w.resources.MemoryPeak,
	}))
	w.metrics.registerGuardMetrics(w.resources, w.oom.logged.Load)
	w.metrics.registerWaitHistograms(w.admission)
	w.metrics.registerAbandonedMetrics(w.chain)
	w.metrics.registerThreadGauge(&w.chain.AsyncCalls)
	w.registerDrainMetrics()
}

func (w *Watchdog) openPorts() (err error) {
	w.listener, err = w.listenForRequests()
	if err != nil {
		return fmt.Errorf("port %d: %w", w.cfg.Port, err)
	}
	w.metricsListener, err = listen(w.cfg.ListenAddress, w.cfg.MetricsPort)
	if err != nil {
		return fmt.Errorf("metrics_port %d: %w", w.cfg.MetricsPort, err)
	}
	return w.checkUpstreamIsNotSelf()
}

func (w *Watchdog) newServer() *httpserver.Server {
	server := &httpserver.Server{
		Handler:        w.cfg.refuseReboundHosts(routeRequests(w.probes, w.chain), w.cfg.Port),
		HeaderTimeout:  w.cfg.ReadTimeout,
		ReadTimeout:    w.timeouts.Read,
		WriteTimeout:   w.timeouts.ServerWriteTimeout(),
		IdleTimeout:    contract.IdleConnectionTimeout,
		StallTimeout:   w.cfg.ClientTimeout,
		MaxHeaderBytes: int(w.cfg.MaxHeader),
		Evictor:        w.newIdleConnEvictor(),
		Logf:           w.log.errorf,
	}
	server.EnableHTTP2(call.WithHTTP2(server.Handler), maxHTTP2Streams, contract.StreamWindowSize, w.log.stdLogger())
	return server
}

func listen(address string, port int) (net.Listener, error) {
	return net.Listen("tcp", net.JoinHostPort(address, strconv.Itoa(port)))
}

func (w *Watchdog) listenForRequests() (net.Listener, error) {
	if w.cfg.Mode != ModeHTTP { // the other modes block, and sending files needs a *net.TCPConn
		return listen(w.cfg.ListenAddress, w.cfg.Port)
	}
	return socket.ListenHTTP(net.JoinHostPort(w.cfg.ListenAddress, strconv.Itoa(w.cfg.Port)))
}

// autoInflightMax is the maximum of an automatic limit, 0 for a fixed limit.
func (c *Config) autoInflightMax() int {
	if !c.AutoInflight {
		return 0
	}
	return min(c.MaxInflight, limiter.MaxLimit)
}

func (c *Config) readyPathTimeout() time.Duration {
	if c.ExecTimeout > 0 {
		return min(c.ExecTimeout, c.WriteTimeout)
	}
	return c.WriteTimeout
}

func (w *Watchdog) newMetricsServer() *http.Server {
	mux := http.NewServeMux()
	scrape := promhttp.HandlerFor(w.metrics.registry, promhttp.HandlerOpts{
		DisableCompression: true, // a compressor needs 1 MB of memory, for 10 kB of text

		Registry:            w.metrics.registry,
		MaxRequestsInFlight: 8, // so that many concurrent scrapes do not slow down requests
		ErrorLog:            w.log.stdLogger(),
	})
	mux.HandleFunc("GET /metrics", func(rw http.ResponseWriter, r *http.Request) {
		scrape.ServeHTTP(rw, r)
		if w.supervisor.IsAsleep() {
			w.memory.releaseSoon() // a scrape maps 5 MiB of the program
		}
	})
	return &http.Server{
		Handler: w.cfg.refuseReboundHosts(mux, w.cfg.MetricsPort), ErrorLog: w.log.stdLogger(), MaxHeaderBytes: httpserver.DefaultMaxHeaderBytes,
		ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout, IdleTimeout: contract.IdleConnectionTimeout,
	}
}
