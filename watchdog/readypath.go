package watchdog

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"
)

// readyPathTTL is how long a response of the function's ready_path is reused. Frequent
// probes of kubelet and gateway then cause at most two requests per second.
const readyPathTTL = 500 * time.Millisecond

// readyPathCheck requests the function's ready_path. Concurrent probes share one
// request, which continues if they are canceled.
type readyPathCheck struct {
	path    string
	run     func(http.ResponseWriter, *http.Request) error
	timeout time.Duration
	onReady func() // called after each success, if it is set

	mu      sync.Mutex
	pending chan struct{} // closed when the request in progress is finished; nil if there is none
	code    int
	updated time.Time
}

func (c *readyPathCheck) status(ctx context.Context) (httpStatus int, reason string) {
	c.mu.Lock()
	if c.pending == nil && (c.updated.IsZero() || time.Since(c.updated) > readyPathTTL) {
		c.pending = make(chan struct{})
		go c.sendRequest(c.pending)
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
func (c *readyPathCheck) freshStatus(ctx context.Context) (httpStatus int) {
	c.mu.Lock()
	c.updated = time.Time{}
	c.mu.Unlock()
	status, _ := c.status(ctx)
	return status
}

func (c *readyPathCheck) sendRequest(done chan struct{}) {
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
	if err := c.run(&w, r); err != nil {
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
