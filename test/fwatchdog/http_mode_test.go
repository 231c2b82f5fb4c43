package fwatchdog_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// decode reads a response of testdata/children/http that describes the request.
func decode(t testing.TB, r response) (seen request) {
	t.Helper()
	wantStatus(t, r, 200)
	if err := json.Unmarshal([]byte(r.body), &seen); err != nil {
		t.Errorf("%q: %v", r.body, err)
	}
	return seen
}

// The handler receives each request as the client sent it, without the headers
// that are for fwatchdog alone.
func TestRequestIsForwardedUnchanged(t *testing.T) {
	t.Parallel()
	w := startHTTP(t)
	for _, path := range []string{"//x//y", "/a/../b", "/a%2Fb%20c", "/x?a=1;b=2&&c=%zz", "/?", "/./", "/ünï", "/_/anything", "/_/health/", "/_/ready2"} {
		seen := decode(t, w.send(rawHead("GET", path, "1")).response())
		if seen.URI != path || seen.Host != "x" {
			t.Errorf("the handler received %s for %s, want %s for x", seen.URI, seen.Host, path)
		}
	}
	for _, method := range []string{"GET", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND"} {
		if seen := decode(t, w.do(method, "/x", "")); seen.Method != method {
			t.Errorf("the handler received %s, want %s", seen.Method, method)
		}
	}
	seen := decode(t, w.send(rawHead("GET", "/x", "1", "Connection: close, X-Private", "X-Private: 1", "Keep-Alive: 5",
		"Proxy-Authorization: Basic x", "Proxy-Connection: close", "TE: gzip", "X-Twice: a", "X-Twice: b")).response())
	for _, name := range []string{"X-Private", "Keep-Alive", "Proxy-Authorization", "Proxy-Connection", "Te", "Accept-Encoding", "User-Agent"} {
		if v := seen.Header.Values(name); len(v) > 0 {
			t.Errorf("the handler received %s: %q", name, v)
		}
	}
	// Java's HttpClient and curl --http2 offer h2c with each request.
	offer := decode(t, w.send(rawHead("GET", "/x", "1", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk")).response())
	for _, name := range []string{"Connection", "Upgrade", "Http2-Settings"} {
		if v := offer.Header.Values(name); len(v) > 0 {
			t.Errorf("the handler received %s: %q", name, v)
		}
	}
	if v := seen.Header.Values("X-Twice"); len(v) != 2 {
		t.Errorf("the handler received X-Twice %q, want both", v)
	}
	if seen := decode(t, w.send(rawPost("/x", "1", "wikipedia")).response()); seen.Length != 9 || seen.Body != 9 {
		t.Errorf("the handler received Content-Length %d and %d bytes, want 9", seen.Length, seen.Body)
	}
	if seen := decode(t, w.send(rawChunked("/x", "1", "wikipedia")).response()); seen.Length != -1 || seen.Body != 9 {
		t.Errorf("the handler received Content-Length %d and %d bytes, want chunks with 9", seen.Length, seen.Body)
	}
}

// If the handler does not read a request body, no other client gets the response to it.
//
//test:slow
func TestUnreadBodies(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "fprocess="+interpreter(t, "python3")+" "+child(t, "naive.py"))
	for i := range 20 {
		path := fmt.Sprint("/unread/", i)
		wantBody(t, w.do("POST", path, "GET /unread/other HTTP/1.1\r\nHost: x\r\n\r\n"), path)
	}
}

func TestBufferedRequestHasAContentLength(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "http_buffer_req_body=true")
	if seen := decode(t, w.send(rawChunked("/x", "1", "wikipedia")).response()); seen.Length != 9 || seen.Body != 9 {
		t.Errorf("the handler received Content-Length %d and %d bytes, want 9", seen.Length, seen.Body)
	}
}

// The client receives each response as the handler sent it, without headers that
// only fwatchdog may set.
func TestResponseIsForwardedUnchanged(t *testing.T) {
	t.Parallel()
	w := startHTTP(t)
	r := w.do("GET", "/headers", "")
	wantStatus(t, r, 200)
	for _, name := range []string{"X-Hop", "Keep-Alive", "Proxy-Authenticate", "X-Watchdog-Reject", "X-OpenFaaS-Internal"} {
		if v := r.Header.Values(name); len(v) > 0 {
			t.Errorf("the client received %s: %q", name, v)
		}
	}
	if v := r.Header.Values("X-Twice"); len(v) != 2 {
		t.Errorf("the client received X-Twice %q, want both", v)
	}
	if _, err := strconv.ParseFloat(r.Header.Get("X-Duration-Seconds"), 64); err != nil {
		t.Errorf("X-Duration-Seconds is %q", r.Header.Get("X-Duration-Seconds"))
	}
	if r := w.do("GET", "/packed", ""); r.Header.Get("Content-Encoding") != "gzip" || !strings.HasPrefix(r.body, "\x1f\x8b") {
		t.Errorf("Content-Encoding %q, body %q; want gzip as the handler sent it", r.Header.Get("Content-Encoding"), r.body)
	}
	if r := w.do("GET", "/redirect", ""); r.StatusCode != 302 || r.Header.Get("Location") != "/elsewhere" {
		t.Errorf("status %d, Location %q; want the handler's redirect", r.StatusCode, r.Header.Get("Location"))
	}
	hints := w.send(rawHead("GET", "/hints", "1"))
	if r := hints.response(); r.StatusCode != 103 {
		t.Errorf("status %d, want 103 before the final response", r.StatusCode)
	}
	wantBody(t, hints.response(), "final")
	trailers := w.send(rawHead("POST", "/trailers", "1", "TE: trailers", "Trailer: X-Up", "Transfer-Encoding: chunked") +
		"4\r\nbody\r\n0\r\nX-Up: above\r\n\r\n").response()
	if trailers.body != "body" || trailers.Trailer.Get("X-Sum") != "42" || trailers.Trailer.Get("X-Late") != "above" {
		t.Errorf("body %q, trailer %v; want X-Sum 42 and X-Late above", trailers.body, trailers.Trailer)
	}
}

// The first bytes reach the client while the handler works on the rest. An event
// stream may take longer than write_timeout, any other response may not.
func TestResponseIsStreamed(t *testing.T) {
	t.Parallel()
	gate := filepath.Join(t.TempDir(), "gate")
	w := startHTTP(t, "read_timeout=1s", "write_timeout=1s", "exec_timeout=1h")
	events := w.open(200, "/stream?type=text/event-stream&name="+gate)
	events.waitLine("data: first")
	text := w.open(200, "/stream?type=text/plain&name=/missing")
	if rest := text.rest(); strings.HasSuffix(rest, "0\r\n\r\n") {
		t.Errorf("the response that took longer than write_timeout looks complete: %q", rest)
	}
	writeFile(t, gate, "")
	events.waitLine("data: last")
}

// open sends GET requests until a response has this status, and does not read its
// body. A busy machine may need longer for one than the short timeouts of a test.
func (w *fwatchdog) open(status int, path string, headers ...string) *conn {
	w.t.Helper()
	var c *conn
	eventually(w.t, fmt.Sprintf("GET %s returns %d", path, status), func() bool {
		c = w.send(rawHead("GET", path, "open", headers...))
		return c.begins(status)
	})
	return c
}

// begins reads the header of a response, and reports whether it has this status.
func (c *conn) begins(status int) bool {
	r, err := http.ReadResponse(c.in, nil)
	return err == nil && r.StatusCode == status
}

// waitLine reads up to this line of a response.
func (c *conn) waitLine(want string) {
	c.t.Helper()
	for line := ""; strings.TrimSpace(line) != want; {
		var err error
		if line, err = c.in.ReadString('\n'); err != nil {
			c.t.Fatalf("the line %q does not arrive: %v", want, err)
		}
	}
}

// WebSockets work however the header is spelled, hold a slot, and are cut by no
// timeout.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "read_timeout=1s", "write_timeout=1s", "exec_timeout=1s", "max_inflight=4")
	var open []*conn
	for _, headers := range [][]string{
		{"Connection: Upgrade", "Upgrade: websocket"},
		{"connection: keep-alive, Upgrade", "upgrade: WebSocket"},
		{"Connection: UPGRADE", "Upgrade: WEBSOCKET"},
	} {
		open = append(open, w.upgrade(headers...))
	}
	for range 2 { // each takes as long as the timeouts
		w.waitMetric("http_requests_in_flight", 3) // a slot is free only when the handler has given up, too
		wantFailed(t, w.do("GET", "/hang", ""), 504)
	}
	for _, c := range open {
		c.wantEcho("still open")
		c.CloseWrite()
		if rest := c.rest(); rest != "" {
			t.Errorf("after the end: %q", rest)
		}
	}
	w.waitMetric("http_requests_in_flight", 0)
}

// upgrade opens a connection that returns each line.
func (w *fwatchdog) upgrade(headers ...string) *conn {
	w.t.Helper()
	c := w.open(101, "/upgrade", headers...)
	c.wantEcho("hello")
	return c
}

func (c *conn) wantEcho(line string) {
	c.t.Helper()
	c.write(line + "\n")
	if got, err := c.in.ReadString('\n'); err != nil || got != line+"\n" {
		c.t.Errorf("echo %q, %v; want %q", got, err, line)
	}
}

// A handler that responds with something else than HTTP, or with less than it
// announced, causes a 502, or a cut connection if the response has begun. Its
// slot is free after that.
//
//test:slow
func TestInvalidResponses(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "fprocess="+child(t, "raw"), "max_inflight=1", "max_queue=1")
	before := w.usage()
	for range programtest.Rounds(1, 3, 100) {
		for _, path := range []string{"/garbage", "/half", "/nothing", "/halfhead", "/twolengths", "/badlength", "/badstatus",
			"/badversion", "/badheader", "/badencoding", "/endless", "/late"} {
			wantFailed(t, w.do("POST", path, "x"), 502)
		}
		for _, path := range []string{"/badchunk", "/shortchunk", "/short"} {
			r, err := w.begin("GET", path, "").result()
			wantCut(t, r, err)
		}
		for _, path := range []string{"/plain", "/old", "/toclose", "/both", "/oldchunks"} {
			wantBody(t, w.do("GET", path, ""), "hello")
		}
		for _, path := range []string{"/folded", "/space"} {
			r := w.do("GET", path, "")
			wantBody(t, r, "hello")
			if got := r.Header.Get("X-Policy"); got != "a;  b" {
				t.Errorf("%s: X-Policy: %q", path, got)
			}
		}
	}
	w.wantNoLeak(before)
}

// Whatever goes wrong with a request, its slot is free after that, and nothing
// else remains.
//
//test:race
//test:slow
func TestFailedRequestsReleaseEverything(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=1", "max_queue=1", "exec_timeout=1h", "write_timeout=1h")
	wantBody(t, w.do("POST", "/echo", "hello"), "hello")
	before := w.usage()
	upload := numbered(2 << 20)
	for i := range programtest.Rounds(2, 8, 200) {
		w.waitMetric("http_requests_in_flight", 0) // else the next request may spend its time in the queue
		wantFailed(t, w.do("POST", "/hang", "x", "X-Timeout: 50ms"), 504)
		for _, path := range []string{"/cut?framing=length", "/cut?framing=chunked", "/stream?type=text/event-stream"} {
			r, err := w.begin("GET", path, "", "Accept: text/event-stream").result()
			wantCut(t, r, err)
		}
		// A response that comes before the whole upload is forwarded at once.
		c := w.send(rawHead("POST", "/early", "early", "Content-Length: 4000000") + upload[:1000])
		wantStatus(t, c.response(), 418)
		c.Close()
		if r, err := w.begin("POST", "/early", upload).result(); err == nil { // else the client failed to send the rest
			wantStatus(t, r, 418)
		}
		// The handler notices that its client has disconnected.
		id := fmt.Sprint("disconnected ", i)
		noticed := w.received("gone")
		leaving := w.begin("GET", "/hang", "", "X-Id: "+id)
		w.waitReceived(id)
		leaving.cancel()
		eventually(t, "the handler notices that the client has disconnected", func() bool { return w.received("gone") > noticed })
	}
	w.WaitLog(" 499 ")
	wantBody(t, w.do("POST", "/echo", "hello"), "hello")
	w.wantNoLeak(before)
}

// exec_timeout limits each request in every mode. A client can only shorten it.
//
//test:slow
func TestExecTimeout(t *testing.T) {
	t.Run("http", func(t *testing.T) {
		t.Parallel()
		w := startHTTP(t, "exec_timeout=300ms", "write_timeout=1h")
		var all []*pending
		for _, header := range []string{"Accept: */*", "Accept: text/event-stream", "X-Timeout: 0s", "X-Timeout: -1s", "X-Timeout: 0", "X-Timeout: 1h", "X-Timeout: soon"} {
			all = append(all, w.begin("GET", "/hang", "", header))
		}
		for _, p := range all {
			wantFailed(t, p.response(), 504)
		}
	})
	for _, mode := range forkModes {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			w := startFork(t, mode, "grandchild 1h", "exec_timeout=300ms", "write_timeout=1h")
			for _, timeout := range []string{"0s", "50ms"} {
				r := w.do("GET", "/", "", "X-Timeout: "+timeout)
				if mode != "classic" {
					wantFailed(t, r, 504)
				} else if r.StatusCode != 408 || r.body != "Killed process.\n" {
					t.Errorf("%d %q, want 408", r.StatusCode, r.body)
				}
				w.waitProcesses(0) // the whole group was killed
			}
		})
	}
}

// The handler may listen on a Unix socket, or be a server that fwatchdog did not
// start.
func TestUpstreams(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	local := startHTTP(t, "LISTEN="+socket, "upstream_url=unix://"+socket)
	wantBody(t, local.do("POST", "/echo", "hello"), "hello")

	server := startHTTP(t)
	proxy := start(t, "mode=http", "upstream_url=http://"+server.handler+"/base").ready()
	if seen := decode(t, proxy.do("GET", "/x?y=1", "")); seen.URI != "/base/x?y=1" {
		t.Errorf("the server received %s, want /base/x?y=1", seen.URI)
	}
}

// While the handler runs but accepts no connections, fwatchdog is not ready, and requests
// can be sent to another pod.
//
//test:slow
func TestHandlerThatStopsListening(t *testing.T) {
	for name, env := range map[string][]string{
		"own handler":  {"fprocess=" + child(t, "http") + " sleep 1h"},
		"other server": nil,
		"unix socket":  nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			network, address, url := "tcp", programtest.FreeAddr(t), "http://"
			if name == "unix socket" {
				network, address, url = "unix", filepath.Join(t.TempDir(), "s"), "unix://"
			}
			listen := func() net.Listener {
				l, err := net.Listen(network, address)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { l.Close() })
				go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") }))
				return l
			}
			l := listen()
			w := start(t, append(env, "mode=http", "upstream_url="+url+address)...).ready()
			wantBody(t, w.do("GET", "/", ""), "") // closes the connection that fwatchdog has opened
			l.Close()
			w.waitStatus("/_/ready", 503)
			if r := w.do("GET", "/_/ready", ""); !strings.Contains(r.body, address) {
				t.Errorf("/_/ready: %q does not name the address", r.body)
			}
			for _, accept := range []string{"*/*", "text/event-stream"} {
				for _, method := range []string{"GET", "POST"} {
					wantRejected(t, w.do(method, "/", "", "Accept: "+accept), 502, "handler")
				}
			}
			w.WaitLog("/_/ready returns 503: the handler accepts no connections")
			if w.metric("watchdog_ready") != 0 {
				t.Error("watchdog_ready is not 0")
			}
			if got := w.status("/_/health"); got != 200 {
				t.Errorf("/_/health returns %d", got)
			}
			listen()
			wantBody(t, w.do("GET", "/", ""), "")
			w.waitStatus("/_/ready", 200)
			w.waitMetric("watchdog_ready", 1)
		})
	}
}

// The log names the address at which the handler was expected, and where it listens.
//
//test:slow
func TestHandlerListensElsewhere(t *testing.T) {
	t.Parallel()
	elsewhere := programtest.FreeAddr(t)
	w := start(t, "mode=http", "fprocess=sh -c '"+child(t, "http")+"; true'", "LISTEN="+elsewhere)
	w.WaitLog("upstream_url=http://" + elsewhere)
	if w.logLines(w.handler, elsewhere) != 1 {
		t.Errorf("no line names %s and %s", w.handler, elsewhere)
	}
}

// An HTTP server that is started for each request never responds. The log says what to do.
func TestServerWithoutHTTPMode(t *testing.T) {
	t.Parallel()
	address := programtest.FreeAddr(t)
	w := start(t, "fprocess="+child(t, "http"), "LISTEN="+address, "exec_timeout=1s").ready()
	w.WaitLog("set mode=http")
	wantFailed(t, w.do("GET", "/", ""), 504)
	w.WaitLog("set mode=http and upstream_url=http://" + address)
}
