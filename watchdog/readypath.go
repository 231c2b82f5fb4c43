package watchdog

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/http/http1"
)

const (
	// readyPathTTL is how long a response of the function's ready_path is reused. Frequent
	// probes of kubelet and gateway then cause at most two requests per second.
	readyPathTTL = 500 * time.Millisecond
	// busyReadyPathWait is how long a probe waits for a handler that is busy with requests. The kubelet
	// gives up after a second, and weir's most urgent probes after half of one.
	busyReadyPathWait = 300 * time.Millisecond
)

// parseReadyPath parses the setting, which is a path or a URL.
func parseReadyPath(setting string) (target *url.URL, ok bool) {
	u, err := url.ParseRequestURI(setting)
	if err != nil {
		return nil, false
	}
	if strings.HasPrefix(setting, "/") {
		return u, u.Host == ""
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return u, isHTTP && u.Hostname() != "" && http1.ValidHost(u.Host) && u.User == nil
}

// newReadyPathRequest returns a request that has no headers of a probe, because all callers share the response.
func newReadyPathRequest(ctx context.Context, target *url.URL) *http.Request {
	path := &url.URL{Path: target.Path, RawPath: target.RawPath, RawQuery: target.RawQuery}
	if path.Path == "" {
		path.Path = "/"
	}
	r := &http.Request{
		Method: http.MethodGet, URL: path, RequestURI: path.RequestURI(),
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{}, Body: http.NoBody, Host: "localhost",
		RemoteAddr: "127.0.0.1:0",
	}
	if target.Host != "" {
		r.Host = target.Host
		r.Header.Set("X-Forwarded-Proto", target.Scheme)
	}
	return r.WithContext(ctx)
}

// readyPathCheck requests the function's ready_path. Concurrent probes share one
// request, which continues if they are canceled.
//
// A server with one worker cannot respond during a job. So a check that has passed stays valid while the handler
// is busy and silent. Any response replaces it, however late, and so does a failed connection.
type readyPathCheck struct {
	target  *url.URL
	run     checkRunner
	timeout time.Duration
	// busy reports whether requests explain the silence of a handler whose check has passed at that time.
	busy func(passed time.Time) bool
	// onResponse gets the status of each response. Its calls do not overlap.
	onResponse func(httpStatus int)

	mu       sync.Mutex
	finished chan struct{} // closed when the last request is finished
	pending  bool          // it is not finished yet
	code     int           // of the last finished request; 0 if it got no response
	updated  time.Time
	passed   time.Time // zero unless the last check that counts has passed
}

// status returns the response for a probe.
func (c *readyPathCheck) status(ctx context.Context) (httpStatus int, reason string) {
	finished := c.requestIfStale()
	soon, cancel := context.WithTimeout(ctx, busyReadyPathWait)
	defer cancel()
	if status, reason := c.await(soon, finished); status/100 == 2 {
		return status, reason
	}
	if c.isOnlyBusy() {
		return http.StatusOK, "ready_path has passed, and the handler is busy with requests"
	}
	return c.await(ctx, finished)
}

// freshStatus waits for the handler's response, and reuses no earlier one.
func (c *readyPathCheck) freshStatus(ctx context.Context) (httpStatus int) {
	c.mu.Lock()
	c.updated = time.Time{}
	c.mu.Unlock()
	status, _ := c.await(ctx, c.requestIfStale())
	return status
}

func (c *readyPathCheck) requestIfStale() (finished <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.pending && time.Since(c.updated) > readyPathTTL {
		c.pending = true
		c.finished = make(chan struct{})
		go c.refresh()
	}
	return c.finished
}

func (c *readyPathCheck) await(ctx context.Context, finished <-chan struct{}) (httpStatus int, reason string) {
	select {
	case <-finished:
	case <-ctx.Done():
		return http.StatusServiceUnavailable, "ready_path has not responded yet"
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.code == 0 {
		return http.StatusServiceUnavailable, "ready_path has not responded"
	}
	return c.code, "ready_path responded with " + strconv.Itoa(c.code)
}

// isOnlyBusy reports whether the last check has passed, and requests explain why no newer one has.
func (c *readyPathCheck) isOnlyBusy() bool {
	c.mu.Lock()
	passed := c.passed
	c.mu.Unlock()
	return !passed.IsZero() && c.busy(passed)
}

func (c *readyPathCheck) refresh() {
	code, timedOut := sendCheck(c.run, c.target, c.timeout)
	if code != 0 {
		c.onResponse(code)
	}
	excused := timedOut && c.isOnlyBusy()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.code = code
	c.updated = time.Now()
	switch {
	case code/100 == 2:
		c.passed = c.updated
	case excused:
		c.updated = time.Time{} // the next probe asks again
	default:
		c.passed = time.Time{}
	}
	c.pending = false
	close(c.finished)
}

// A checkRunner passes a request of fwatchdog itself to the handler, without a slot.
type checkRunner func(http.ResponseWriter, *http.Request) error

// sendCheck returns the status 0 if there is no response.
func sendCheck(run checkRunner, target *url.URL, timeout time.Duration) (httpStatus int, timedOut bool) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	defer func() {
		if recover() != nil { // an inproc handler may panic
			httpStatus = http.StatusInternalServerError
		}
	}()
	w := statusRecorder{header: http.Header{}}
	err := run(&w, newReadyPathRequest(ctx, target))
	if err == nil {
		return max(w.status, http.StatusOK), false
	}
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() { // the server's backlog may be full
		return 0, true
	}
	return 0, ctx.Err() != nil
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
