package watchdog

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
)

// Readiness: /_/ready.

// readyHandler serves /_/ready. It adds the limits that gateways need.
func (w *Watchdog) readyHandler() http.Handler {
	ready, light := w.health.Ready(w.ready), w.classifier.Light.String()
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		rw.Header().Set(contract.HeaderMaxInflight, strconv.Itoa(w.admission.Limit()))
		rw.Header().Set(contract.HeaderMaxQueue, strconv.Itoa(w.cfg.MaxQueue))
		if light != "" {
			rw.Header().Set(contract.HeaderLight, light)
		}
		ready.ServeHTTP(rw, r)
	})
}

// ready returns the response of /_/ready while the watchdog serves.
func (w *Watchdog) ready(r *http.Request) (status int, reason string) {
	if w.supervisor != nil && w.supervisor.State() == handler.Starting {
		// The handler listens, but requests still wait for the sample of its idle memory.
		started, _ := w.supervisor.Want()
		select {
		case <-started:
		case <-r.Context().Done():
		}
	}
	if status, reason := w.capacity(); status != http.StatusOK {
		return status, reason
	}
	if w.cfg.ReadyPath == "" {
		return w.unlessAsleep(r.Context(), w.checkHandler)
	}
	return w.unlessAsleep(r.Context(), w.readyPath.status)
}

// unlessAsleep returns the result of a readiness check of the handler. A handler that sleeps is ready.
func (w *Watchdog) unlessAsleep(ctx context.Context, check func(context.Context) (int, string)) (status int, reason string) {
	if w.supervisor.BeginCheck() {
		defer w.supervisor.EndCheck()
		status, reason = check(ctx)
		if !w.supervisor.Sleeps() {
			return status, reason
		}
	}
	return http.StatusOK, "ready"
}

// checkHandler returns 503 if the handler of mode http accepts no connections.
func (w *Watchdog) checkHandler(ctx context.Context) (status int, reason string) {
	if w.supervisor != nil {
		if err := w.supervisor.Check(ctx); err != nil {
			return http.StatusServiceUnavailable, "the handler accepts no connections: " + err.Error()
		}
	}
	return http.StatusOK, "ready"
}

// capacity returns 200 if another request would run, or with a queue, if at most
// ready_queue requests are waiting.
func (w *Watchdog) capacity() (status int, reason string) {
	if reason := w.programProblem.Load(); reason != nil {
		return http.StatusServiceUnavailable, *reason
	}
	return w.admission.Ready()
}

// readyPathTTL is how long a response of the function's ready_path is reused. Frequent
// probes of kubelet and gateway then cause at most two requests per second.
const readyPathTTL = 500 * time.Millisecond

// readyPathCheck requests the function's ready_path. Concurrent probes share one
// request, which continues if they are canceled.
type readyPathCheck struct {
	path    string
	run     runner
	timeout time.Duration
	onReady func() // called after each success, if it is set

	mu      sync.Mutex
	pending chan struct{} // closed when the request in progress is finished; nil if there is none
	code    int
	updated time.Time
}

func (c *readyPathCheck) status(ctx context.Context) (int, string) {
	c.mu.Lock()
	if c.pending == nil && (c.updated.IsZero() || time.Since(c.updated) > readyPathTTL) {
		c.pending = make(chan struct{})
		go c.request(c.pending)
	}
	pending := c.pending
	c.mu.Unlock()
	if pending != nil {
		select {
		case <-pending:
		case <-ctx.Done():
			return http.StatusServiceUnavailable, "ready_path has not responded yet"
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.code, "ready_path responded with " + strconv.Itoa(c.code)
}

// freshStatus is status without the reuse of an earlier response.
func (c *readyPathCheck) freshStatus(ctx context.Context) int {
	c.mu.Lock()
	c.updated = time.Time{}
	c.mu.Unlock()
	status, _ := c.status(ctx)
	return status
}

func (c *readyPathCheck) request(done chan struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	code := http.StatusServiceUnavailable
	defer func() {
		if recover() != nil { // an inproc handler may panic
			code = http.StatusInternalServerError
		}
		cancel()
		c.mu.Lock()
		c.code, c.updated, c.pending = code, time.Now(), nil
		c.mu.Unlock()
		close(done)
	}()
	target, err := url.ParseRequestURI(c.path)
	if err != nil {
		return // Config.Validate rejects such a path
	}
	r := (&http.Request{
		Method: http.MethodGet, URL: target, RequestURI: c.path,
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{}, Body: http.NoBody, Host: "localhost",
		RemoteAddr: "127.0.0.1:0",
	}).WithContext(ctx)
	w := statusRecorder{header: http.Header{}}
	deadline, _ := ctx.Deadline()
	if err := c.run(&w, r, deadline, deadline); err != nil {
		return
	}
	code = max(w.status, http.StatusOK)
	if code/100 == 2 && c.onReady != nil {
		c.onReady()
	}
}

// statusRecorder is a ResponseWriter that stores the status and discards the
// rest.
type statusRecorder struct {
	header http.Header
	status int
}

func (s *statusRecorder) Header() http.Header { return s.header }

func (s *statusRecorder) WriteHeader(status int) {
	if s.status == 0 && status >= 200 {
		s.status = status
	}
}

func (s *statusRecorder) Write(p []byte) (int, error) {
	s.WriteHeader(http.StatusOK)
	return len(p), nil
}

func (s *statusRecorder) FlushError() error { return nil }
func (s *statusRecorder) Flush()            {}

// Changes of readiness in the log.

const (
	// readinessPollInterval is the interval of checks while the watchdog is not ready. Shorter changes
	// are not logged, because kubelets and gateways do not notice them either.
	readinessPollInterval = 500 * time.Millisecond
	// At most readinessBurst lines are logged without delay. After that, one line is
	// logged per readinessLogInterval.
	readinessBurst       = 10
	readinessLogInterval = 10 * time.Second
)

// logReadiness logs when the watchdog becomes not ready and ready again, even if
// nobody sends probes, until ctx is done. It ignores the function's ready_path.
// While it is ready, it checks that after each measurement, which needs no timer.
func (w *Watchdog) logReadiness(ctx context.Context) {
	l := newReadinessLog(w.log.logf)
	for ctx.Err() == nil {
		sampled := w.resources.NextSample()
		if status, _ := w.capacity(); status == http.StatusOK && l.logged == status && l.current == status && !w.supervisor.Refuses() {
			select {
			case <-ctx.Done():
			case <-sampled:
			}
		} else if wait.For(ctx, readinessPollInterval) == nil && w.health.State() == health.Serving {
			status, reason := w.capacity()
			if status == http.StatusOK && w.supervisor.Refuses() {
				status, reason = w.unlessAsleep(ctx, w.checkHandler)
			}
			l.observe(time.Now(), status, reason)
		}
	}
}

type readinessLog struct {
	logf    func(level slog.Level, format string, args ...any)
	logged  int       // the status that was logged last
	current int       // the status that was observed last
	changes int       // number of changes since the last line
	credit  time.Time // for the rate limit: each line adds readinessLogInterval
}

func newReadinessLog(logf func(level slog.Level, format string, args ...any)) *readinessLog {
	return &readinessLog{logf: logf, logged: http.StatusOK, current: http.StatusOK}
}

// observe logs status if it differs from the logged one and the rate allows it.
func (l *readinessLog) observe(now time.Time, status int, reason string) {
	if status != l.current {
		l.current = status
		l.changes++
	}
	if status == l.logged || l.credit.Sub(now) > (readinessBurst-1)*readinessLogInterval {
		return
	}
	if l.credit.Before(now) {
		l.credit = now
	}
	l.credit = l.credit.Add(readinessLogInterval)
	suffix := ""
	if l.changes > 1 {
		suffix = fmt.Sprintf(" (%d changes since the last line about this)", l.changes)
	}
	if status == http.StatusOK {
		l.logf(slog.LevelInfo, "/_/ready returns 200 again%s", suffix)
	} else {
		l.logf(slog.LevelWarn, "/_/ready returns %d: %s%s", status, reason, suffix)
	}
	l.logged, l.changes = status, 0
}
