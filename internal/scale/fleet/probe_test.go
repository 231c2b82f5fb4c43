package fleet

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// listen calls serve for each connection, and closes it afterwards.
func listen(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = c.Close() }()
				serve(c)
			}()
		}
	}()
	return l.Addr().String()
}

// respond reads a request, sends the given bytes, and waits until the client closes the
// connection.
func respond(text string) func(net.Conn) {
	return func(c net.Conn) {
		if _, err := http.ReadRequest(bufio.NewReader(c)); err != nil {
			return
		}
		_, _ = io.WriteString(c, text)
		_, _ = io.Copy(io.Discard, c)
	}
}

const limitHeaders = "X-Watchdog-Max-Inflight: 7\r\nX-Watchdog-Max-Queue: 3\r\n"

func TestProbe(t *testing.T) {
	t.Parallel()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.TLS = &tls.Config{}
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	t.Cleanup(secure.Close)

	hang := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	for _, c := range []struct {
		name string
		addr string
		want probeResult
	}{
		{"refused", programtest.FreeAddr(t), probeResult{outcome: outcomeUnreachable}},
		{"invalid address", "nonsense", probeResult{outcome: outcomeUnreachable}},
		{"no response", listen(t, hang), probeResult{outcome: outcomeNoResponse, timeout: true}},
		{"closed", listen(t, func(net.Conn) {}), probeResult{outcome: outcomeNoResponse}},
		{"closed within the header", listen(t, func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 O") }), probeResult{outcome: outcomeNoResponse}},
		{"closed within a watchdog's body", listen(t, func(c net.Conn) {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n"+limitHeaders+"\r\nre")
		}), probeResult{outcome: outcomeNoResponse}},
		{"timeout within the header", listen(t, respond("HTTP/1.1 200 OK\r\nX-Watchdog-Max")), probeResult{outcome: outcomeNoResponse, timeout: true}},
		{"incomplete body of another program", listen(t, respond("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n")),
			probeResult{outcome: outcomeResponded, response: readyResponse{status: 200}}},
		{"not HTTP", listen(t, respond("SSH-2.0-OpenSSH_9.9\r\n")), probeResult{outcome: outcomeNotHTTP}},
		{"not HTTP, no line break", listen(t, respond("\x00\x00\x12\x04")), probeResult{outcome: outcomeNotHTTP}},
		{"invalid status line", listen(t, respond("HTTP/1.1 OK\r\n\r\n")), probeResult{outcome: outcomeNotHTTP}},
		{"endless header", listen(t, func(c net.Conn) {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\n")
			for line := strings.Repeat("X-A: b\r\n", 100); ; {
				if _, err := io.WriteString(c, line); err != nil {
					return
				}
			}
		}), probeResult{outcome: outcomeNotHTTP}},
		{"TLS", secure.Listener.Addr().String(), probeResult{outcome: outcomeResponded, response: readyResponse{status: 400}}},
		{"not found", listen(t, respond("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")),
			probeResult{outcome: outcomeResponded, response: readyResponse{status: 404}}},
		{"HTTP/1.0", listen(t, respond("HTTP/1.0 200 OK\r\n\r\n")), probeResult{outcome: outcomeResponded, response: readyResponse{status: 200}}},
		{"101", listen(t, respond("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\n\r\n")), probeResult{outcome: outcomeNotHTTP}},
		{"watchdog", listen(t, respond("HTTP/1.1 429 Too Many Requests\r\nContent-Length: 5\r\n"+limitHeaders+"\r\nfull\n")),
			probeResult{outcome: outcomeResponded, response: readyResponse{429, true, 7, 3, "full", false, "", "", ConditionUnreported}}},
		{"interim response", listen(t, respond("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n"+limitHeaders+"\r\n")),
			probeResult{outcome: outcomeResponded, response: readyResponse{200, true, 7, 3, "", false, "", "", ConditionUnreported}}},
		{"long body of a watchdog", listen(t, respond("HTTP/1.1 503 x\r\nContent-Length: 100000\r\n"+limitHeaders+"\r\n"+strings.Repeat("a", 100000))),
			probeResult{outcome: outcomeResponded, response: readyResponse{503, true, 7, 3, strings.Repeat("a", maxProbeBody), false, "", "", ConditionUnreported}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := &probeRequest{addr: c.addr, timeout: waitTimeout, keepAlive: true}
			var out probeResult
			if c.want.timeout {
				programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
					r.timeout = timeout
					out = probePod(t.Context(), r)
					return !out.timeout || out.outcome == c.want.outcome // else it expired at an earlier step
				})
			} else {
				out = probePod(t.Context(), r)
			}
			if out.conn != nil {
				_ = out.conn.Close()
				out.conn = nil
			}
			if (out.outcome == outcomeUnreachable) != (out.err != nil) {
				t.Errorf("outcome %d with error %v", out.outcome, out.err)
			}
			out.err = nil
			if out != c.want {
				t.Errorf("%+v\nexpected %+v", out, c.want)
			}
			if out := probePod(canceled, r); out.conn != nil || out.outcome == outcomeResponded {
				t.Errorf("canceled context: %+v", out)
			}
		})
	}
}

// Without a free file descriptor the outcome is a local error, not an unreachable pod.
func TestProbeWithoutFileDescriptors(t *testing.T) {
	addr := listen(t, respond("HTTP/1.1 200 OK\r\n\r\n"))
	var old syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	none := old
	none.Cur = 3
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	out := probePod(t.Context(), &probeRequest{addr: addr, timeout: waitTimeout})
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	if out.outcome != outcomeLocalError || !errors.Is(out.err, syscall.EMFILE) {
		t.Errorf("%+v, expected a local error", out)
	}
}

func readText(text string) (readyResponse, bool, error) {
	from := &limitedReader{r: strings.NewReader(text), left: maxProbeHeader + maxProbeBody}
	return readResponse(bufio.NewReaderSize(from, 1<<10), from)
}

// A response with invalid limits is not from a watchdog.
func TestLimitHeaders(t *testing.T) {
	for _, headers := range []string{
		"", "X-Watchdog-Max-Queue: 3\r\n",
		"X-Watchdog-Max-Inflight:\r\n", "X-Watchdog-Max-Inflight: many\r\n", "X-Watchdog-Max-Inflight: -1\r\n",
		"X-Watchdog-Max-Inflight: +1\r\n", "X-Watchdog-Max-Inflight: 0x1\r\n", "X-Watchdog-Max-Inflight: 1.5\r\n",
		"X-Watchdog-Max-Inflight: 9999999999\r\n", "X-Watchdog-Max-Inflight: 1\r\nX-Watchdog-Max-Inflight: 1\r\n",
		"X-Watchdog-Max-Inflight: 1\r\nX-Watchdog-Max-Queue: 3 \u00b5\r\n",
		"X-Watchdog-Max-Inflight: 1\r\nX-Watchdog-Max-Queue: 3\r\nX-Watchdog-Max-Queue: 3\r\n",
	} {
		r, _, err := readText("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n" + headers + "\r\n")
		if err != nil || r != (readyResponse{status: 200, likeOfWatchdog: true}) {
			t.Errorf("%q: %+v, %v; expected another program's", headers, r, err)
		}
	}
	for headers, want := range map[string]readyResponse{
		"X-Watchdog-Max-Inflight: 0\r\n":                                          {200, true, 0, 0, "", false, "", "", ConditionUnreported},
		"x-watchdog-max-inflight: 12\r\nX-WATCHDOG-MAX-QUEUE: 999999999\r\n":      {200, true, 12, 999999999, "", false, "", "", ConditionUnreported},
		"X-Watchdog-Max-Inflight: 000000001\r\nX-Watchdog-Max-Queue: 0\r\n":       {200, true, 1, 0, "", false, "", "", ConditionUnreported},
		"X-Watchdog-Max-Inflight: \t 5 \t \r\nSomething: X-Watchdog: nothing\r\n": {200, true, 5, 0, "", false, "", "", ConditionUnreported},
	} {
		r, reusable, err := readText("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n" + headers + "\r\n")
		if err != nil || r != want || !reusable {
			t.Errorf("%q: %+v, reusable %t, %v; expected %+v", headers, r, reusable, err, want)
		}
	}
}

// Probes send one GET to one path, follow no redirect, and reuse the connection.
func TestProbeReusesConnection(t *testing.T) {
	t.Parallel()
	var conns, requests atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.RequestURI != "/_/ready" || r.Host == "" || r.UserAgent() != "weir" {
			t.Errorf("request %s %s, host %q, user agent %q", r.Method, r.RequestURI, r.Host, r.UserAgent())
		}
		w.Header().Set("X-Watchdog-Max-Inflight", "1")
		w.Header().Set("Location", "http://"+r.Host+"/elsewhere")
		w.WriteHeader(http.StatusFound)
		fmt.Fprintf(w, "response %d", requests.Add(1))
	}))
	server.Config.ConnState = func(_ net.Conn, s http.ConnState) {
		if s == http.StateNew {
			conns.Add(1)
		}
	}
	server.Start()
	defer server.Close()
	r := &probeRequest{addr: server.Listener.Addr().String(), timeout: waitTimeout, keepAlive: true}
	probe := func(n, wantConns int32) {
		t.Helper()
		out := probePod(t.Context(), r)
		if out.outcome != outcomeResponded || out.response.status != 302 || out.response.body != fmt.Sprintf("response %d", n) || requests.Load() != n || conns.Load() != wantConns {
			t.Fatalf("%+v after %d requests on %d connections, expected response %d on %d", out, requests.Load(), conns.Load(), n, wantConns)
		}
		r.conn = out.conn
	}
	probe(1, 1)
	probe(2, 1)
	probe(3, 1)
	server.CloseClientConnections()
	probe(4, 2)
	r.keepAlive = false
	probe(5, 2)
	if r.conn != nil {
		t.Error("the connection was kept without keepAlive")
	}
	r.connectOnly = true
	if out := probePod(t.Context(), r); out != (probeResult{outcome: outcomeConnected}) || requests.Load() != 5 {
		t.Errorf("connectOnly: %+v after %d requests, expected 5", out, requests.Load())
	}
}

func TestStatusAfter(t *testing.T) {
	starting := PodStatus{Kind: KindWatchdog, MaxInflight: 4, MaxQueue: 2}
	started := PodStatus{State: PodStarted, Kind: KindWatchdog, HasFreeSlot: true, MaxInflight: 4, MaxQueue: 2}
	full, stopping := started, starting
	full.HasFreeSlot, stopping.State = false, PodStopping
	lacking := func(resource contract.Resource) PodStatus {
		s := full
		s.LacksResources = true
		s.Lacks = resource
		return s
	}
	noWatchdog, noWatchdogStarted := PodStatus{Kind: KindNoWatchdog}, PodStatus{Kind: KindNoWatchdog, State: PodStarted, HasFreeSlot: true}
	other := func(status int) probeResult {
		return probeResult{outcome: outcomeResponded, response: readyResponse{status: status}}
	}
	timeout1 := probeResult{outcome: outcomeUnreachable, timeout: true, failures: 1}
	timeout2 := probeResult{outcome: outcomeUnreachable, timeout: true, failures: 2}
	assumedStarted := noWatchdogStarted
	assumedStarted.Assumed = true
	for i, c := range []struct {
		old    PodStatus
		ready  bool
		result probeResult
		want   PodStatus
	}{
		{PodStatus{}, false, response(200, "ready"), started},
		{PodStatus{}, false, response(204, ""), started},
		{PodStatus{}, false, response(503, "starting"), starting},
		{PodStatus{}, true, response(429, "max_inflight reached"), full},
		{started, true, response(429, "3 requests wait, ready_queue is 2"), full},
		{started, true, response(503, "memory: past its mark"), lacking("memory")},
		{PodStatus{}, false, response(503, "memory: too little is known yet of what a request takes"), lacking("memory")},
		{starting, false, response(503, "pids: too little left for one more request"), lacking("pids")},
		{started, true, response(503, "fds: past its mark"), lacking("fds")},
		{started, true, response(503, "disk: past its mark"), lacking("disk")},
		{started, true, response(500, "disk: past its mark"), starting},
		{started, true, response(503, "rest: past its mark"), starting},
		{started, true, response(503, ""), starting},
		{lacking("memory"), true, response(200, "ready"), started},
		{lacking("memory"), true, response(429, "max_inflight reached"), full},
		{lacking("memory"), true, response(503, "draining"), stopping},
		{lacking("memory"), true, timeout1, lacking("memory")},
		{lacking("memory"), true, timeout2, starting},
		{started, true, response(503, "ready_path has not answered yet"), starting},
		{started, true, response(500, "ready_path answered 500"), starting},
		{started, true, response(503, "dead"), starting},
		{started, true, response(503, "draining"), stopping},
		{PodStatus{}, false, response(503, "draining"), stopping},
		{starting, false, probeResult{outcome: outcomeUnreachable}, starting},
		{started, true, probeResult{outcome: outcomeUnreachable}, starting},
		{started, true, timeout1, started},
		{full, true, timeout1, full},
		{started, true, timeout2, starting},
		{started, true, probeResult{outcome: outcomeNoResponse, failures: 1}, started},
		{started, true, probeResult{outcome: outcomeNoResponse, failures: 2}, starting},
		{started, true, probeResult{outcome: outcomeNoResponse, failures: 200}, starting},
		{started, true, other(503), starting}, // from a sidecar
		{started, true, other(404), noWatchdogStarted},
		{PodStatus{}, false, other(404), noWatchdog},
		{PodStatus{}, true, other(200), noWatchdogStarted},
		{PodStatus{}, false, other(503), PodStatus{}},
		{PodStatus{}, true, other(503), noWatchdogStarted},
		{PodStatus{}, true, probeResult{outcome: outcomeNotHTTP}, noWatchdogStarted},
		{PodStatus{}, false, probeResult{outcome: outcomeNotHTTP}, noWatchdog},
		{PodStatus{}, true, probeResult{outcome: outcomeNoResponse, failures: 2}, PodStatus{}},
		{PodStatus{}, true, probeResult{outcome: outcomeNoResponse, failures: 3}, assumedStarted},
		{PodStatus{}, false, probeResult{outcome: outcomeNoResponse, failures: 3}, PodStatus{}},
		{noWatchdog, true, probeResult{outcome: outcomeConnected}, noWatchdogStarted},
		{noWatchdog, false, probeResult{outcome: outcomeConnected}, noWatchdog},
		{noWatchdogStarted, false, probeResult{outcome: outcomeConnected}, noWatchdog},
		{noWatchdogStarted, true, probeResult{outcome: outcomeUnreachable}, noWatchdog},
		{noWatchdogStarted, true, timeout1, noWatchdogStarted},
		{noWatchdogStarted, false, timeout1, noWatchdog},
		{noWatchdogStarted, true, probeResult{outcome: outcomeNoResponse, failures: 9}, assumedStarted},
		{noWatchdogStarted, true, other(503), noWatchdogStarted},
		{assumedStarted, true, probeResult{outcome: outcomeUnreachable}, PodStatus{Kind: KindNoWatchdog, Assumed: true}},
		{assumedStarted, true, response(200, "ready"), started},
	} {
		if got := statusAfterProbe(c.old, c.ready, c.result); got != c.want {
			t.Errorf("%d: %+v, ready %t, %+v: got %+v, want %+v", i, c.old, c.ready, c.result, got, c.want)
		}
	}
}

func FuzzResponse(f *testing.F) {
	for _, s := range []string{
		"HTTP/1.1 200 OK\r\n" + limitHeaders + "Content-Length: 5\r\n\r\nready",
		"HTTP/1.1 503 x\r\n" + limitHeaders + "Transfer-Encoding: chunked\r\n\r\n8\r\ndraining\r\n0\r\n\r\n",
		"HTTP/1.0 404 Not Found\r\n\r\n", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n",
		"SSH-2.0-x\r\n", "HTTP/", "", "\x15\x03\x01", "HTTP/1.1 101 x\r\n\r\n", "HTTP/1.1 302 x\r\nLocation: /\r\n\r\n",
	} {
		f.Add([]byte(s), true, uint8(1))
	}
	f.Fuzz(func(t *testing.T, data []byte, ready bool, n uint8) {
		r, reusable, err := readText(string(data))
		if err != nil && (r != readyResponse{} || reusable) {
			t.Fatalf("%+v, reusable %t, with error %v", r, reusable, err)
		}
		if err == nil && (r.status < 200 || r.status > 999 || len(r.body) > maxProbeBody || r.maxInflight < 0 || r.maxQueue < 0 || r.maxInflight+r.maxQueue < 0) {
			t.Fatalf("%+v", r)
		}
		if !r.watchdog && (r.maxInflight != 0 || r.maxQueue != 0 || reusable) {
			t.Fatalf("not a watchdog: %+v, reusable %t", r, reusable)
		}
		out := probeResult{outcome: outcomeResponded, response: r}
		if err != nil {
			out = probeResult{outcome: outcomeNoResponse, failures: n}
		}
		old := PodStatus{State: PodState(n % 2), Kind: PodKind(n % 3), HasFreeSlot: n%2 == 1 && n&8 != 0}
		s := statusAfterProbe(old, ready, out)
		if s.HasFreeSlot && s.State != PodStarted || s.LacksResources && (s.HasFreeSlot || s.State != PodStarted || s.Kind != KindWatchdog) || s.Assumed && s.Kind != KindNoWatchdog || s.Kind == KindNoWatchdog && s.State == PodStarted && !ready && s != old {
			t.Fatalf("%+v, ready %t, %+v: %+v", old, ready, out, s)
		}
	})
}
