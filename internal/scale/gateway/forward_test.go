package gateway

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// sendRequest sends a GET to functionHandler's /request and returns what the
// handler received.
func (s *serverFixture) sendRequest(path string, header ...string) (receivedRequest, response) {
	s.t.Helper()
	res := s.mustSend("GET", path, nil, header...)
	var r receivedRequest
	if err := json.Unmarshal([]byte(res.body), &r); err != nil {
		s.t.Fatalf("status %d: %q", res.code, res.body)
	}
	return r, res
}

func TestHeaders(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "p", functionHandler()))

	got, res := s.sendRequest("/f/request?a=%2F&b//c", "Host", "example.org", "X-Weir-Try", "7")
	id := got.Header.Get("X-Call-Id")
	if !regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`).MatchString(id) || res.header.Get("X-Call-Id") != id {
		t.Errorf("X-Call-Id: the function got %q, the client %q", id, res.header.Get("X-Call-Id"))
	}
	start, err := strconv.ParseInt(got.Header.Get("X-Start-Time"), 10, 64)
	if err != nil || time.Since(time.Unix(0, start)).Abs() > programtest.WaitTimeout || res.header.Get("X-Start-Time") != got.Header.Get("X-Start-Time") {
		t.Errorf("X-Start-Time: the function got %q, the client %q", got.Header.Get("X-Start-Time"), res.header.Get("X-Start-Time"))
	}
	if v := got.Header.Get("X-Forwarded-For"); v != "127.0.0.1" {
		t.Errorf("X-Forwarded-For: %q", v)
	}
	if v := got.Header.Get("X-Forwarded-Host"); v != "example.org" || got.Host != "example.org" {
		t.Errorf("X-Forwarded-Host: %q, Host: %q", v, got.Host)
	}
	if v := got.Header["X-Weir-Try"]; v != nil {
		t.Errorf("the client's X-Weir-Try was passed on: %q", v)
	}
	if got.URI != "/request?a=%2F&b//c" {
		t.Errorf("the function got the URI %q", got.URI)
	}

	got, res = s.sendRequest("/f/request", "X-Call-Id", "mine_1.a-Z", "X-Forwarded-For", "10.0.0.1", "X-Forwarded-For", "10.0.0.2", "X-Forwarded-Host", "front")
	if got.Header.Get("X-Call-Id") != "mine_1.a-Z" || res.header.Get("X-Call-Id") != "mine_1.a-Z" {
		t.Errorf("the client's X-Call-Id became %q and %q", got.Header.Get("X-Call-Id"), res.header.Get("X-Call-Id"))
	}
	if v := got.Header["X-Forwarded-For"]; len(v) != 1 || v[0] != "10.0.0.1, 10.0.0.2" {
		t.Errorf("X-Forwarded-For behind a proxy: %q", v)
	}
	if v := got.Header.Get("X-Forwarded-Host"); v != "front" {
		t.Errorf("X-Forwarded-Host behind a proxy: %q", v)
	}
	for id, valid := range map[string]bool{
		"Root=1-5759e988-bd862e3fe1be46a994272793": true,
		"Self=1-67891234-12456789abcdef012345678;Root=1-67891233-abcdef012345678912345678;Parent=53995c3f;Sampled=1": true,
		"105445aa7843bc8bf206b12000100000/1;o=1":                  true,
		"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01": true,
		"|7b1c2d3e.a1b2_": true, "{D9C2A1F0-0000-4000-8000-000000000000}": true, "arn:aws:x@y+z/#~": true, strings.Repeat("a", 256): true,
		strings.Repeat("a", 257): false, "a b": false, "a\tb": false, "ü": false, `"`: false, "a,b, c": false, "<script>": false, "${jndi:ldap://x}": false, "`id`": false, `a\nb`: false,
	} {
		got, res := s.sendRequest("/f/request", "X-Call-Id", id)
		sent := got.Header.Get("X-Call-Id")
		if res.code != 200 || res.header.Get("X-Call-Id") != sent || (sent == id) != valid || !valid && len(sent) != 36 {
			t.Errorf("X-Call-Id %q: %d, the function got %q, the client %q", id, res.code, sent, res.header.Get("X-Call-Id"))
		}
	}
	if got, _ = s.sendRequest("/f/request", "X-Call-Id", "a", "X-Call-Id", "b"); len(got.Header["X-Call-Id"]) != 1 || len(got.Header.Get("X-Call-Id")) != 36 {
		t.Errorf("two X-Call-Id became %q", got.Header["X-Call-Id"])
	}
	// Without fwatchdog, a 429 is the handler's own, even with the header of a rejection.
	res = s.mustSend("POST", "/f/status?code=429", strings.NewReader("hello"))
	if res.code != 429 || res.body != "from the handler" || res.header.Get("X-Watchdog-Reject") != "" {
		t.Errorf("a pod without fwatchdog's 429: %+v", res)
	}
	s.awaitIdle("f")
}

func TestUpgrade(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("plain", noWatchdogPod(t, "p", functionHandler()))
	s.start("watchdog", startWatchdog(t, "w", "max_inflight=1").pod)
	for _, name := range []string{"plain", "watchdog"} {
		conn := s.dial(fmt.Sprintf("GET /function/%s/upgrade HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n", name))
		r := bufio.NewReader(conn)
		res, err := http.ReadResponse(r, nil)
		if err != nil || res.StatusCode != 101 {
			t.Fatalf("%s: %v, %+v", name, err, res)
		}
		for _, line := range []string{"one\n", "two\n"} {
			fmt.Fprint(conn, line)
			if got, err := r.ReadString('\n'); err != nil || got != line {
				t.Fatalf("%s: %q, %v", name, got, err)
			}
		}
		if d := s.demand(name); d.Running != 1 {
			t.Errorf("%s: the connection does not count as running: %+v", name, d)
		}
		conn.Close()
		s.awaitIdle(name)
	}
}

// TestEventsAreFlushed: the client gets each event before the response ends.
func TestEventsAreFlushed(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", startWatchdog(t, "w").pod)
	r := bufio.NewReader(s.dial("GET /function/f/events HTTP/1.0\r\nHost: x\r\n\r\n"))
	res, err := http.ReadResponse(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	body := bufio.NewReader(res.Body)
	for _, want := range []string{"data: 0\n", "\n", "data: 1\n"} {
		if got, err := body.ReadString('\n'); err != nil || got != want {
			t.Fatalf("%q, %v", got, err)
		}
	}
}

func TestLongBodies(t *testing.T) {
	t.Parallel()
	size := int64(programtest.Rounds(2, 16, 256)) << 20
	s := newServerFixture(t, nil)
	s.start("plain", noWatchdogPod(t, "p", functionHandler()))
	s.start("watchdog", startWatchdog(t, "w", "max_inflight=1").pod)
	for _, name := range []string{"plain", "watchdog"} {
		for _, length := range []int64{size, -1} {
			r, _ := http.NewRequest("POST", "http://"+s.addr+"/function/"+name+"/echo", io.LimitReader(zeros{}, size))
			r.ContentLength = length
			res, err := s.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			n, err := io.Copy(io.Discard, res.Body)
			res.Body.Close()
			if n != size || err != nil || res.StatusCode != 200 {
				t.Errorf("%s, Content-Length %d: status %d, %d bytes, %v", name, length, res.StatusCode, n, err)
			}
			s.awaitIdle(name)
		}
	}
}

// zeros is an infinite body.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

func TestBodyLimits(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.MaxBody, c.HoldBytes = 100_000, 10_000 })
	s.start("f", noWatchdogPod(t, "p", functionHandler()))
	for name, body := range map[string]io.Reader{
		"with Content-Length": bytes.NewReader(make([]byte, 100_001)),
		"chunked":             io.LimitReader(zeros{}, 100_001),
	} {
		if res := s.mustSend("POST", "/f/request", body); res.code != 413 || !strings.Contains(res.body, "100000 bytes") || !strings.Contains(res.body, "WEIR_MAX_BODY") {
			t.Errorf("%s: %+v", name, res)
		}
	}
	if res := s.mustSend("POST", "/f/request", bytes.NewReader(make([]byte, 100_000))); res.code != 200 {
		t.Errorf("a body of MaxBody: %+v", res)
	}
	s.put("asleep", 0)
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			if res, err := s.send("POST", "/asleep/echo", bytes.NewReader(make([]byte, 3000))); err != nil || res.code != 200 {
				t.Errorf("status %d, %v", res.code, err)
			}
		})
	}
	programtest.Eventually(t, "three bodies are buffered", func() bool { return s.dispatcher("asleep").Load().Buffered == 9000 })
	res := s.mustSend("POST", "/asleep/echo", bytes.NewReader(make([]byte, 3000)))
	if res.code != 503 || res.header.Get("Retry-After") == "" || !strings.Contains(res.body, "10000 bytes") {
		t.Errorf("more than HoldBytes: %+v", res)
	}
	s.put("asleep", 1, noWatchdogPod(t, "q", functionHandler()))
	all.Wait()
	s.awaitIdle("asleep")
}

// TestClientDisconnectsWhileWaiting: weir notices it with every kind of request body.
func TestClientDisconnectsWhileWaiting(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	for name, body := range map[string]func() io.Reader{
		"no-body":       func() io.Reader { return nil },
		"short":         func() io.Reader { return strings.NewReader("hello") },
		"buffered":      func() io.Reader { return bytes.NewReader(make([]byte, 64<<10)) },
		"not-buffered":  func() io.Reader { return bytes.NewReader(make([]byte, 65<<10)) }, // but fits into the socket's buffer
		"chunked":       func() io.Reader { return io.LimitReader(zeros{}, 5) },
		"chunked-30-kb": func() io.Reader { return io.LimitReader(zeros{}, 30<<10) },
	} {
		s.put(name, 0)
		ctx, leave := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			r, _ := http.NewRequestWithContext(ctx, "POST", "http://"+s.addr+"/function/"+name+"/echo", body())
			_, err := s.client.Do(r)
			done <- err
		}()
		s.awaitQueued(name, 1)
		leave()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		s.awaitIdle(name)
		programtest.Eventually(t, name+": the request is counted with status 499", func() bool {
			return gather(t, s.g)[`gateway_function_invocation_total{code="499",function_name="`+s.dispatcher(name).Name()+`"}`] > 0
		})
	}
}

// TestHalfClosedClient: a client that closes only its sending side looks like one
// that has disconnected. It must not get an empty 200.
func TestHalfClosedClient(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "p", functionHandler()))
	for _, request := range []string{
		"GET /function/f/sleep?for=1m HTTP/1.1\r\nHost: x\r\n\r\n",
		"POST /function/f/request HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nshort",
	} {
		conn := s.dial(request)
		_ = conn.(interface{ CloseWrite() error }).CloseWrite()
		if res, _ := io.ReadAll(conn); strings.HasPrefix(string(res), "HTTP/1.1 2") {
			t.Errorf("%q: response %q", request, res)
		}
	}
	s.awaitIdle("f")
}

// TestHalfResponse: a response that breaks off must not look complete.
//
//test:slow
func TestHalfResponse(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "p", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "half of it")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})))
	for range 200 { // the data and the break often arrive together
		res, err := s.client.Get("http://" + s.addr + "/function/f/")
		if err != nil {
			t.Fatalf("the client got no status: %v", err)
		}
		if _, err := io.ReadAll(res.Body); err == nil {
			t.Fatalf("the response looks complete: %+v", res)
		}
		res.Body.Close()
	}
	s.awaitIdle("f")
}

// breakingPod closes the connection of its first requests.
type breakingPod struct {
	breaks   int64 // how many
	requests atomic.Int64
	attempts sync.Map // X-Weir-Try by the number of the request
}

func (p *breakingPod) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == contract.ReadyPath {
		http.NotFound(w, r)
		return
	}
	n := p.requests.Add(1)
	p.attempts.Store(n, r.Header.Get("X-Weir-Try"))
	_, _ = io.Copy(io.Discard, r.Body)
	if n <= p.breaks {
		panic(http.ErrAbortHandler)
	}
	fmt.Fprint(w, "at last")
}

func TestRetries(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	for i, c := range []struct {
		method         string
		pods           int
		breaks         int64
		code, attempts int
	}{
		{"GET", 2, 0, 200, 1},
		{"GET", 2, 1, 200, 2},
		{"PUT", 2, 1, 200, 2},
		{"DELETE", 2, 1, 200, 2},
		{"GET", 3, 9, 502, 2}, // the request may be the cause
		{"GET", 1, 1, 502, 1},
		{"POST", 2, 1, 502, 1},
		{"PATCH", 2, 1, 502, 1},
	} {
		pod, name := &breakingPod{breaks: c.breaks}, fmt.Sprintf("f%d", i)
		var pods []function.Pod
		for n := range c.pods {
			pods = append(pods, noWatchdogPod(t, fmt.Sprintf("%s-%d", name, n), pod))
		}
		s.start(name, pods...)
		res := s.mustSend(c.method, "/"+name+"/", strings.NewReader("hello"))
		if res.code != c.code || int(pod.requests.Load()) != c.attempts {
			t.Errorf("%s, %d broken: status %d after %d attempts: %s", c.method, c.breaks, res.code, pod.requests.Load(), res.body)
		}
		for n := range pod.requests.Load() {
			want := ""
			if n > 0 {
				want = fmt.Sprint(n + 1)
			}
			if got, _ := pod.attempts.Load(n + 1); got != want {
				t.Errorf("%s: attempt %d has X-Weir-Try %q", c.method, n+1, got)
			}
		}
		s.awaitIdle(name)
		s.awaitLoggedAttempts(name, c.attempts)
	}
}

// awaitLoggedAttempts waits for the access log's line about the only request to a function,
// and checks its number of attempts.
func (s *serverFixture) awaitLoggedAttempts(name string, want int) {
	s.t.Helper()
	line := regexp.MustCompile(`msg=request function=` + name + `\.ns .* attempts=(\d+)`)
	var found []string
	programtest.Eventually(s.t, "the request to "+name+" is logged", func() bool {
		found = line.FindStringSubmatch(s.log.String())
		return found != nil
	})
	if found[1] != fmt.Sprint(want) {
		s.t.Errorf("%s: the log has %s attempts, want %d", name, found[1], want)
	}
}

// TestRetryBudget: if all requests fail, retries add only a tenth, a reserve of 100, and 10 a second.
//
//test:slow
func TestRetryBudget(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	pod := &breakingPod{breaks: 1 << 60}
	s.start("f", noWatchdogPod(t, "p", pod), noWatchdogPod(t, "q", pod))
	const requests = 200
	start := time.Now()
	for range requests {
		if res := s.mustSend("GET", "/f/", nil); res.code != 502 {
			t.Fatalf("%+v", res)
		}
	}
	limit := requests*1.1 + 100 + 10*time.Since(start).Seconds() + 1
	if got := float64(pod.requests.Load()); got > limit {
		t.Errorf("%d requests became %.0f attempts, want at most %.0f", requests, got, limit)
	}
}

func TestUnreachablePod(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	dead := function.Pod{Name: "dead", UID: "dead", Addr: programtest.FreeAddr(t), Ready: true}
	e := s.put("f", 2, dead, noWatchdogPod(t, "p", functionHandler()))
	programtest.Eventually(t, "one pod has started", func() bool { return e.StartedPodCount() == 1 })
	e.Pods()[0].SetStatus(fleettest.NoWatchdogStatus) // as if it had just died
	for range 20 {
		if res := s.mustSend("POST", "/f/echo", strings.NewReader("hello")); res.code != 200 || res.body != "hello" {
			t.Errorf("%+v", res)
		}
	}
	s.awaitIdle("f")
}

// TestDrainClosesConnections: while the gateway drains, each response closes its
// connection. Otherwise the client could send its next request just when the
// server closes the connection. Upgraded connections stay open.
func TestDrainClosesConnections(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "p", functionHandler()))
	read := func(r *bufio.Reader) *http.Response {
		t.Helper()
		res, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	const get = "GET /function/f/request HTTP/1.1\r\nHost: x\r\n\r\n"
	if res := read(bufio.NewReader(s.dial(get))); res.Close {
		t.Error("before draining, the connection is closed")
	}
	running := s.dial("POST /function/f/echo HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n" + strings.Repeat("x", 99_999))
	programtest.Eventually(t, "a request is in progress", func() bool { return s.g.dispatch.RequestsInProgress() == 1 })
	s.g.Drain()
	fmt.Fprint(running, "x")
	if res := read(bufio.NewReader(running)); res.StatusCode != 200 {
		t.Errorf("a request in progress: %s", res.Status)
	}
	r := bufio.NewReader(s.dial(get))
	res := read(r)
	if _, err := io.Copy(io.Discard, res.Body); err != nil || !res.Close {
		t.Errorf("a new request: close %v, %v", res.Close, err)
	}
	if _, err := r.ReadByte(); err != io.EOF {
		t.Errorf("after the response: %v, want EOF", err)
	}
	res = read(bufio.NewReader(s.dial("GET /function/f/upgrade HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")))
	if res.StatusCode != 101 || res.Close || len(res.Header["Connection"]) != 1 {
		t.Errorf("an upgrade: %d, %v", res.StatusCode, res.Header)
	}
}

func TestRequestLog(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "p", functionHandler()))
	s.mustSend("GET", "/f/request/"+strings.Repeat("x", 1000)+"%0A", nil, "X-Call-Id", "this-one")
	s.mustSend("GET", "/f/request?key=confidential", nil)
	var lines []string
	programtest.Eventually(t, "the log has a line for each request", func() bool {
		lines = nil
		for line := range strings.Lines(s.log.String()) {
			if strings.Contains(line, "msg=request ") {
				lines = append(lines, line)
			}
		}
		return len(lines) == 2
	})
	for _, want := range []string{"level=INFO", "function=f.ns", "method=GET", "status=404", "call_id=this-one", "attempts=1"} {
		if !strings.Contains(lines[0], want) {
			t.Errorf("%q does not contain %s", lines[0], want)
		}
	}
	if len(lines[0]) > 1000 {
		t.Errorf("a long path makes a line of %d bytes", len(lines[0]))
	}
	if strings.Contains(lines[1], "confidential") {
		t.Errorf("the query is in the log: %s", lines[1])
	}
}

// TestErrorLog: rejected requests of one function share a log line.
func TestErrorLog(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = 50 * time.Millisecond })
	s.put("f", 1)
	for range 3 {
		if res := s.mustSend("GET", "/f/request", nil); res.code != 503 || !strings.Contains(res.body, "see the log of the replicas") {
			t.Errorf("%+v", res)
		}
	}
	if n := strings.Count(s.log.String(), `msg="requests rejected"`); n != 1 {
		t.Errorf("%d lines, want 1", n)
	}
	if !strings.Contains(s.log.String(), "requests=1 reason=not_started") {
		t.Error("the line has no reason")
	}
	s.awaitLoggedAttempts("f", 0)
}

// TestStartReason: if no pod starts, the client gets the provider's reasons.
func TestStartReason(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, func(c *Config) { c.HoldTime = 50 * time.Millisecond })
	fn := fleettest.NewFunction("f", 3, 0)
	fn.Pods = []function.Pod{{Name: "a", UID: "a", Reason: "ErrImagePull", Message: "registry"}, {Name: "b", UID: "b", Reason: "ErrImagePull"}}
	fn.Reason = "FailedCreate"
	s.fleet.Put(fn)
	if res := s.mustSend("GET", "/f/", nil); res.code != 503 || !strings.Contains(res.body, "(2 of 3 exist): ErrImagePull, FailedCreate") || strings.Contains(res.body, "registry") {
		t.Errorf("%+v", res)
	}
}
