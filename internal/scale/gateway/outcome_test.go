package gateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// respondAsAsked responds with the statuses in the query, and with a code that only weir may send.
func respondAsAsked(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	w.Header().Set(contract.HeaderError, "from the function")
	w.Header()["Grpc-Status"] = q["header"]
	if status, err := strconv.Atoi(q.Get("status")); err == nil {
		w.WriteHeader(status)
	}
	if q.Has("trailer") {
		_, _ = io.WriteString(w, "message")
		_ = http.NewResponseController(w).Flush()
		w.Header()[http.TrailerPrefix+"Grpc-Status"] = q["trailer"]
	}
	if q.Has("break") {
		panic(http.ErrAbortHandler)
	}
}

func TestOutcomesAndErrorCodes(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	e := s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(respondAsAsked)))
	front := httpservertest.Start(functionRoute(s.g), func(s *httpserver.Server) { s.EnableHTTP2(s.Handler, 10, 1<<20, nil) })
	t.Cleanup(front.Close)
	grpc := &http.Client{Transport: &http.Transport{Protocols: unencryptedHTTP2()}}
	t.Cleanup(grpc.CloseIdleConnections)
	failed := 0
	for i, c := range []struct {
		client      *http.Client // nil for an asynchronous call
		query, code string
		failed      int
	}{
		{s.client, "status=200", "", 0},
		{s.client, "status=429", "", 0},
		{s.client, "status=500", "", 1},
		{s.client, "break", "cut", 1},
		{grpc, "trailer=0", "", 0},
		{grpc, "header=5", "", 0},
		{grpc, "header=14", "", 1},
		{grpc, "trailer=13", "", 1},
		{grpc, "break", "cut", 1},
		{grpc, "trailer=0&break", "cut", 1},
		{nil, "status=200", "", 0},
		{nil, "status=503", "", 1},
		{nil, "break", "", 1},
	} {
		if c.client == nil {
			s.g.Deliver(e, httptest.NewRequest(http.MethodPost, "/?"+c.query, nil), 100, nil)
		} else if code := postForCode(t, c.client, front.URL+"/function/f/?"+c.query); code != c.code {
			t.Errorf("request %d, %s: code %q, want %q", i, c.query, code, c.code)
		}
		programtest.Eventually(t, c.query+" is counted", func() bool { return s.demand("f").Failures.Requests == i+1 })
		failed += c.failed
		if got := s.demand("f").Failures.Failed; got != failed {
			t.Fatalf("request %d, %s: %d have failed, want %d", i, c.query, got, failed)
		}
	}
}

// postForCode returns the error code in the header or trailer of the response.
func postForCode(t *testing.T, client *http.Client, url string) string {
	t.Helper()
	response, err := client.Post(url, "application/grpc", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.Header.Get(contract.HeaderError) + response.Trailer.Get(contract.HeaderError)
}

func TestQueuedCallIsNoFailure(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	fn := fleettest.NewFunction("f", 0, 0)
	fn.Spec.Stopped = true
	s.fleet.Put(fn)
	s.g.Deliver(s.fleet.Get(fn.Ref), httptest.NewRequest(http.MethodPost, "/", nil), 100, nil)
	if got := s.demand("f").Failures; got.Requests != 0 {
		t.Errorf("%+v, want no requests", got)
	}
}

func TestCallThatRunsTooLongHasFailed(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	e := s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			cancel(context.DeadlineExceeded) // as the queue does
			<-r.Context().Done()
		}
	})))
	s.g.Deliver(e, httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil), 100, nil)
	if got := s.demand("f").Failures; got.Failed != 1 {
		t.Errorf("%+v, want a failure", got)
	}
}

func TestClientThatLeavesIsNoFailure(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]string{
		"before the response": "GET /function/f/hang HTTP/1.1\r\nHost: x\r\n\r\n",
		"during the response": "GET /function/f/stream HTTP/1.1\r\nHost: x\r\n\r\n",
		"during its upload":   "POST /function/f/hang HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf",
	} {
		s, arrived := newServerFixture(t, nil), make(chan struct{})
		s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/stream":
				_, _ = io.WriteString(w, "first")
				_ = http.NewResponseController(w).Flush()
				<-r.Context().Done()
			case "/hang":
				close(arrived)
				<-r.Context().Done()
			}
		})))
		conn := s.dial(request)
		switch name {
		case "before the response":
			<-arrived
		case "during the response":
			_, _ = conn.Read(make([]byte, 1))
		}
		conn.Close()
		programtest.Eventually(t, "the request is counted", func() bool { return s.demand("f").Failures.Requests == 1 })
		if got := s.demand("f").Failures.Failed; got != 0 {
			t.Errorf("%s: %d have failed", name, got)
		}
	}
}

func TestForwardedRejectionHasFailed(t *testing.T) {
	t.Parallel()
	g, functions, _ := newGateway(t, func(c *Config) { c.HoldTime = 50 * time.Millisecond })
	fn := fleettest.NewFunction("f", 1, 1)
	fn.Pods[0].Addr = noWatchdogPod(t, "p", functionHandler()).Addr
	fleettest.Put(functions, fn, fleettest.WatchdogStatus(10, 0))
	rec := httptest.NewRecorder()
	functionRoute(g).ServeHTTP(rec, httptest.NewRequest(http.MethodGet, "/function/f/status?code=429", nil))
	failures := g.dispatch.Report().Functions[0].Failures
	if rec.Code != http.StatusTooManyRequests || rec.Header().Get(contract.HeaderError) != "rejected" || failures.Failed != 1 {
		t.Errorf("status %d, header %v, %+v", rec.Code, rec.Header(), failures)
	}
}
