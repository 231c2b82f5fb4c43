package fwatchdog_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// /_/health and /_/ready belong to fwatchdog, and requests to them are neither
// limited nor counted nor logged.
func TestHealthAndReady(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=1")
	check := func(ready int) {
		t.Helper()
		for path, status := range map[string]int{"/_/health": 200, "/_/ready": ready} {
			for _, method := range []string{"GET", "HEAD"} {
				if r := w.do(method, path, ""); r.StatusCode != status || (method == "HEAD") != (r.body == "") {
					t.Errorf("%s %s: %d %q, want %d", method, path, r.StatusCode, r.body, status)
				}
			}
			wantStatus(t, w.do("POST", path, ""), 405)
		}
	}
	check(200)
	release := w.hold("1")
	check(429)
	if r := w.do("GET", "/_/ready", ""); !strings.Contains(r.body, "max_inflight") || r.Header.Get("X-Watchdog-Max-Inflight") != "1" || r.Header.Get("X-Watchdog-Max-Queue") != "0" {
		t.Errorf("/_/ready returns %q with %v", r.body, r.Header)
	}
	release()
	w.ready()
	if w.metric(`http_requests_total{code="405",method="post"}`) > 0 || w.logLines("/_/ready", "405") > 0 {
		t.Error("requests to /_/ready are logged or counted")
	}

	// With ready_path the function itself decides when nothing else is wrong.
	w = start(t, "mode=http", "fprocess="+child(t, "http"), "ready_path=/status?code=418", "max_inflight=1")
	w.waitStatus("/_/ready", 418)
	defer w.hold("1")()
	w.waitStatus("/_/ready", 429)
}

// A request over max_inflight is rejected at once, in the words of OpenFaaS, and
// the handler does not receive it.
//
//test:race
func TestRequestsOverTheLimitAreRejected(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=2")
	one, two := w.hold("1"), w.hold("2")
	for _, method := range []string{"GET", "POST", "PUT"} {
		r := w.do(method, "/x", "body", "X-Id: rejected")
		wantRejected(t, r, 429, "inflight")
		if r.body != "Concurrent request limit exceeded. Max concurrent requests: 2\n" || r.Header.Get("Content-Type") != "text/plain" ||
			r.Header.Get("X-OpenFaaS-Internal") != "faas-middleware" || r.Header.Get("Retry-After") != "1" {
			t.Errorf("%q with %v is not the response of OpenFaaS", r.body, r.Header)
		}
	}
	expecting := rawHead("POST", "/echo", "rejected", "Content-Length: 5", "Expect: 100-continue")
	wantRejected(t, w.send(expecting).response(), 429, "inflight") // without a 100 before it
	one()
	two()
	c := w.send(expecting)
	if r := c.response(); r.StatusCode != 100 {
		t.Errorf("status %d, want 100", r.StatusCode)
	}
	c.write("hello")
	wantBody(t, c.response(), "hello")
	if n := w.metric(`watchdog_rejected_total{reason="inflight"}`); n != 4 {
		t.Errorf("watchdog_rejected_total is %v, want 4", n)
	}
	if n := w.received("rejected"); n != 1 {
		t.Errorf("the handler received %d of the requests, want only the last", n)
	}
}

// In every mode requests wait for a slot when max_queue is set. Their bodies stay
// complete, clients that disconnect leave the queue, and a drain serves the rest.
//
//test:race
//test:slow
func TestQueue(t *testing.T) {
	for _, mode := range append([]string{"http", "http buffered"}, forkModes...) {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			limits := []string{"max_inflight=1", "max_queue=5", "exec_timeout=10m", "write_timeout=10m", "read_timeout=10m", "max_body=2Mi"}
			var w *fwatchdog
			switch mode {
			case "http":
				w = startHTTP(t, limits...)
			case "http buffered":
				w = startHTTP(t, append(limits, "buffer_http=true")...)
			default:
				w = startFork(t, mode, "cat", limits...)
			}
			queued := 0
			queue := func(raw string) *conn {
				c := w.send(raw)
				queued++
				w.waitMetric("watchdog_queue_depth", float64(queued))
				return c
			}
			running := w.send(rawHead("POST", "/echo", "running", "Transfer-Encoding: chunked") + "5\r\nhello\r\n")
			w.waitMetric("http_requests_in_flight", 1)
			waiting := map[string]*conn{
				"hello":           queue(rawPost("/echo", "1", "hello")),
				numbered(100_000): queue(rawChunked("/echo", "2", numbered(100_000))),
				numbered(1 << 20): queue(rawPost("/echo", "3", numbered(1<<20))),
			}
			tooLong := queue(rawPost("/echo", "too long", numbered(2<<20+1)))
			if r := w.do("GET", "/_/ready", ""); r.StatusCode != 429 || !strings.Contains(r.body, "ready_queue") {
				t.Errorf("/_/ready returns %d %q with 4 of 5 waiting, want 429 and ready_queue", r.StatusCode, r.body)
			}
			leaving := queue(rawPost("/echo", "disconnected", "hello"))
			wantRejected(t, w.send(rawPost("/echo", "rejected", "hello")).response(), 503, "queue")
			leaving.Close()
			w.waitMetric("watchdog_queue_depth", 4)
			wantStatus(t, w.do("GET", "/_/health", ""), 200)

			w.Signal(sigterm)
			w.waitListenerClosed()
			running.write("0\r\n\r\n")
			wantBody(t, running.response(), "hello")
			for body, c := range waiting {
				r := c.response()
				wantBody(t, r, body)
				if !r.Close {
					t.Error("a response while draining has no Connection: close")
				}
			}
			if r, err := tooLong.next(); mode == "streaming" { // the process has written a part of the response
				wantCut(t, r, err)
			} else if err != nil || r.StatusCode != 413 {
				t.Errorf("the request over max_body has the response %v, %v; want 413", r.Response, err)
			}
			w.wantExit(0)
			w.WaitLog(" 499 ")
			for _, id := range []string{"disconnected", "rejected"} {
				if w.received(id) > 0 {
					t.Errorf("the handler received the %s request", id)
				}
			}
		})
	}
}

// A request that has waited for its slot can be upgraded, and its response can have
// interim responses and trailers, can come before the whole upload, and can be cut.
//
//test:slow
func TestResponsesAfterWaiting(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=1", "max_queue=10", "exec_timeout=1h", "write_timeout=1h")
	release := w.hold("running")
	queued := 0
	queue := func(raw string) *conn {
		c := w.send(raw)
		queued++
		w.waitMetric("watchdog_queue_depth", float64(queued))
		return c
	}
	upload := queue(rawPost("/early", "1", numbered(4<<20)))
	hints := queue(rawHead("GET", "/hints", "1"))
	trailers := queue(rawPost("/trailers", "1", "hello"))
	cut := queue(rawHead("GET", "/cut?framing=length", "1"))
	websocket := queue(rawHead("GET", "/upgrade", "1", "Connection: Upgrade", "Upgrade: websocket"))
	last := queue(rawPost("/echo", "1", "hello"))
	release()
	if r, err := upload.next(); err == nil { // else the client failed to send the rest
		wantStatus(t, r, 418)
	}
	if r := hints.response(); r.StatusCode != 103 {
		t.Errorf("status %d, want 103 before the final response", r.StatusCode)
	}
	wantBody(t, hints.response(), "final")
	if r := trailers.response(); r.body != "body" || r.Trailer.Get("X-Sum") != "42" {
		t.Errorf("body %q, trailer %v; want X-Sum 42", r.body, r.Trailer)
	}
	r, err := cut.next()
	wantCut(t, r, err)
	if !websocket.begins(101) {
		t.Fatal("no upgrade after waiting")
	}
	websocket.wantEcho(strings.Repeat("long ", 20_000))
	w.waitMetric("watchdog_queue_depth", 1) // the WebSocket holds the slot
	websocket.Close()
	wantBody(t, last.response(), "hello")
}

// Clients that send, wait, disconnect and are rejected all at once lose no
// response and no slot. What was rejected has not reached the handler.
//
//test:race
//test:slow
func TestQueueUnderLoad(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=2", "max_queue=5", "queue_timeout=50ms")
	wantStatus(t, w.do("GET", "/status", ""), 200)
	before := w.usage()
	first, second := w.hold("first"), w.hold("second") // until requests are rejected
	var released atomic.Bool
	var mu sync.Mutex
	outcomes := map[string][]string{} // IDs by outcome
	var clients sync.WaitGroup
	for i := range programtest.Rounds(10, 20, 60) {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(i)))
			for n, left := 0, programtest.Rounds(5, 15, 300); left > 0; n++ {
				if released.Load() {
					left--
				}
				id := fmt.Sprintf("%d-%d", i, n)
				outcome, err := w.randomRequest(id, random)
				if err != nil {
					t.Errorf("request %s: %v", id, err)
					return
				}
				mu.Lock()
				outcomes[outcome] = append(outcomes[outcome], id)
				mu.Unlock()
			}
		})
	}
	eventually(t, "a request is rejected", func() bool { return w.metric(`watchdog_rejected_total{reason="queue"}`) > 0 || t.Failed() })
	first()
	second()
	released.Store(true)
	clients.Wait()
	w.waitMetric("watchdog_queue_depth", 0)
	w.waitMetric("http_requests_in_flight", 0)
	received := map[string]int{}
	for _, r := range w.requests() {
		received[r.ID]++
	}
	for outcome, ids := range outcomes {
		t.Logf("%d requests %s", len(ids), outcome)
		for _, id := range ids {
			if n := received[id]; n > 1 || outcome == "served" && n == 0 || outcome == "rejected" && n > 0 {
				t.Errorf("the handler received %d times request %s, which was %s", n, id, outcome)
			}
		}
	}
	if len(outcomes["served"]) == 0 || len(outcomes["rejected"]) == 0 {
		t.Error("no request was served, or none rejected")
	}
	defer w.hold("1")() // both slots are still there
	defer w.hold("2")()
	wantRejected(t, w.do("GET", "/status", ""), 503, "queue")
	before.goroutines += 8 // of the two requests above
	before.descriptors += 8
	w.wantNoLeak(before)
}

// randomRequest sends a request of random length on a new connection. Some clients
// disconnect before they have a response.
func (w *fwatchdog) randomRequest(id string, random *rand.Rand) (outcome string, err error) {
	body := numbered([]int{1, 5, 70_000, 300_000}[random.IntN(4)])
	raw := rawPost("/slow?ms=5", id, body)
	if random.IntN(2) == 0 {
		raw = rawChunked("/slow?ms=5", id, body)
	}
	c := w.send("")
	defer c.Close()
	if random.IntN(4) == 0 {
		go io.WriteString(c, raw[:len(raw)-random.IntN(len(body))])
		time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond) // somewhere between its arrival and its response
		if random.IntN(2) == 0 {
			c.SetLinger(0)
		}
		return "disconnected", nil
	}
	go io.WriteString(c, raw)
	r, err := c.next()
	switch {
	case err != nil:
		return "", err
	case r.err == nil && r.StatusCode == 200 && r.body == body:
		return "served", nil
	case r.err == nil && r.StatusCode == 503 && r.Header.Get("X-Watchdog-Reject") == "queue":
		return "rejected", nil
	}
	return "", fmt.Errorf("%d, %d bytes %.80q, %v; want %d bytes", r.StatusCode, len(r.body), r.body, r.err, len(body))
}
