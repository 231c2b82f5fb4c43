package watchdog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/grpccall"
	"github.com/weir-run/weir/internal/proxy"
)

// What requests and probes do with handler_idle_timeout. sleep.go stops and starts the handler.

// sleeper knows whether the handler is in use. A request is counted before it looks at the startup
// gate, and the gate closes only under the same lock while none is counted. So each request either keeps
// the handler running, or waits for the next start: none is sent to a process that is being stopped.
type sleeper struct {
	timeout time.Duration
	gate    *startupGate

	mu        sync.Mutex
	requests  int // in the gate or in the handler
	probes    int // in the handler
	idleSince time.Time
	asleep    atomic.Bool // from the decision to stop until the handler serves again; set under mu
	// trial is the last wake-up until the handler has completed a response, and otherwise nil. An open port
	// proves little: servers such as gunicorn load the application only afterwards.
	trial atomic.Pointer[startAttempt]

	sleeps      prometheus.Counter
	wakes       *prometheus.CounterVec
	wakeSeconds prometheus.Histogram
}

// Values of the label result.
const wakeOK, wakeFailed = "ok", "failed"

func (c *Config) checkSleep(report reportFunc) {
	switch value := c.HandlerIdleTimeout.String(); {
	case c.HandlerIdleTimeout <= 0:
	case c.Mode != ModeHTTP:
		report("handler_idle_timeout", value, "off, or mode=http: in other modes, no process runs between requests")
	case len(c.Command) == 0:
		report("handler_idle_timeout", value, "off, or a command in fprocess or after --: fwatchdog can only stop a handler that it has started")
	}
}

// enableSleep sets w.sleeper, and changes the runners for it.
func (w *Watchdog) enableSleep() {
	s := &sleeper{
		timeout: w.cfg.HandlerIdleTimeout, gate: w.startup,
		sleeps: prometheus.NewCounter(prometheus.CounterOpts{Name: contract.MetricSleeps, Help: help(contract.MetricSleeps)}),
		wakes:  prometheus.NewCounterVec(prometheus.CounterOpts{Name: contract.MetricWakes, Help: help(contract.MetricWakes)}, []string{"result"}),
		wakeSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: contract.MetricWakeSeconds, Help: help(contract.MetricWakeSeconds), Buckets: prometheus.ExponentialBuckets(0.01, 2, 15)}),
	}
	s.wakes.WithLabelValues(wakeOK)
	s.wakes.WithLabelValues(wakeFailed)
	asleep := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: contract.MetricAsleep, Help: help(contract.MetricAsleep)}, func() float64 {
		if s.asleep.Load() {
			return 1
		}
		return 0
	})
	w.metrics.registry.MustRegister(asleep, s.sleeps, s.wakes, s.wakeSeconds)
	w.sleeper, w.run = s, s.wrap(w.startup.wrap(s.withTrial(w.proxy.Serve)), w.proxy.Serve)
	w.readyPath.run = w.proxy.Serve // in the gate, it would wake the handler
}

// wrap returns a runner that counts requests while they are in gated. Probes go to direct.
func (s *sleeper) wrap(gated, direct runner) runner {
	return func(rw http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		if isProbe(rw) {
			err := direct(rw, r, exec, write)
			if ww := rw.(*response); err != nil && s.asleep.Load() && !ww.begun() && !errors.Is(err, context.Canceled) {
				answerProbe(ww, r) // the stop has interrupted it
				return nil
			}
			return err
		}
		s.mu.Lock()
		s.requests++
		s.mu.Unlock()
		defer s.endRequest()
		return gated(rw, r, exec, write)
	}
}

// trialExitWait is how long a request whose connection has failed during a trial waits for the handler's exit.
const trialExitWait = 2 * time.Second

// withTrial returns a runner that ends the trial after a response, and names the reason if the trial fails.
func (s *sleeper) withTrial(next runner) runner {
	return func(rw http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		trial := s.trial.Load()
		err := next(rw, r, exec, write)
		switch {
		case trial == nil:
		case err == nil:
			s.trial.CompareAndSwap(trial, nil)
		case errors.Is(err, proxy.ErrBadResponse), errors.Is(err, proxy.ErrUnreachable):
			select {
			case <-trial.done: // not errWakeFailed, which says that the handler has not received the request
				return fmt.Errorf("%v: %v; %w", errWakeFailed, trial.err, err)
			case <-r.Context().Done():
			case <-time.After(trialExitWait):
				s.trial.CompareAndSwap(trial, nil) // it still runs, and further errors must not be delayed
			}
		}
		return err
	}
}

// failTrial is called after the handler has exited. If that was during a trial, it closes the gate and
// returns true.
func (s *sleeper) failTrial(exit error) bool {
	trial := s.trial.Swap(nil)
	if trial == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asleep.Store(true)
	s.gate.close(nil)
	s.wakes.WithLabelValues(wakeFailed).Inc()
	trial.err = exit
	close(trial.done)
	return true
}

func (s *sleeper) endRequest() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests--; s.requests == 0 {
		s.idleSince = time.Now()
	}
}

// beginProbe reports whether a probe may go to the handler. If so, call endProbe afterwards. s may be nil.
func (s *sleeper) beginProbe() bool {
	if s == nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asleep.Load() {
		return false
	}
	s.probes++
	return true
}

func (s *sleeper) endProbe() {
	if s != nil {
		s.mu.Lock()
		s.probes--
		s.mu.Unlock()
	}
}

func (s *sleeper) probing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.probes > 0
}

// minBusyPause keeps a very short timeout from causing a busy loop during a long request.
const minBusyPause = 10 * time.Millisecond

// timeLeft returns how long the handler stays awake at least.
func (s *sleeper) timeLeft() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests > 0 {
		return max(s.timeout, minBusyPause)
	}
	return s.timeout - time.Since(s.idleSince)
}

// fallAsleep closes the gate if the handler has been idle for the timeout, and reports whether it has.
func (s *sleeper) fallAsleep() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests > 0 || time.Since(s.idleSince) < s.timeout {
		return false
	}
	s.asleep.Store(true)
	s.gate.close(nil)
	return true
}

// markAwake begins the idle time anew, and lets probes reach the handler.
func (s *sleeper) markAwake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleSince = time.Now()
	s.asleep.Store(false)
}

// unlessAsleep returns the result of a readiness check of the handler. A handler that sleeps is ready:
// otherwise it would not get the request that wakes it.
func (w *Watchdog) unlessAsleep(ctx context.Context, check func(context.Context) (int, string)) (status int, reason string) {
	if w.sleeper.beginProbe() {
		defer w.sleeper.endProbe()
		if status, reason = check(ctx); w.sleeper == nil || !w.sleeper.asleep.Load() {
			return status, reason
		}
	}
	w.refused.Store(false)
	return http.StatusOK, "ready"
}

// asleepBody is a comment in Prometheus' text format, so a scrape succeeds without samples.
const asleepBody = "# OK: fwatchdog answers for this handler while it sleeps\n"

// answerProbe responds in place of a sleeping handler, as weir does for a function at zero.
func answerProbe(ww *response, r *http.Request) {
	ww.fromHandler = false
	h := ww.Header()
	h[contract.HeaderInternal] = internalWatchdog
	h.Set(contract.HeaderMonitor, "asleep")
	h.Set("Cache-Control", "no-store")
	if r.Method == http.MethodPost {
		grpccall.Succeed(ww, contract.GRPCServing)
		return
	}
	h.Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	h.Set("Content-Length", strconv.Itoa(len(asleepBody)))
	_, _ = io.WriteString(ww, asleepBody) // fails only if the client disconnected
}
