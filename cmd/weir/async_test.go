package main_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestResultMayBeLargerThanAnyRequest(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n"+loggingFunction(t, "echo", newRequestLog(t), nil, nil), "WEIR_ASYNC_RESULT_SIZE=2Mi")
	if r := p.waitEnded(p.submitAccepted("echo?size=2097152", "")).Result; r == nil || r.Cut || len(r.Body) != 2<<20 {
		t.Error("a result of WEIR_ASYNC_RESULT_SIZE was not stored whole")
	}
}

// TestAsyncRequest: method, path, query, header and body arrive unchanged, and the
// response can be queried.
func TestAsyncRequest(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, nil), "WEIR_ASYNC_RESULT_SIZE=1Ki")
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, "BREW"} {
		body := strings.Repeat(method, 50_000)
		id, r, err := p.submit(method, "echo/a%2Fb//c/../d%20e?x=1&x=2&y=%41+b", body, "Host: elsewhere.example")
		if err != nil || id == "" {
			t.Fatalf("%s: %v %d %q", method, err, r.code(), r.text)
		}
		if r.Header.Get("X-Call-Id") != callIDOf(id) || len(r.text) != 0 {
			t.Errorf("%s: %v %q", method, r.Header, r.text)
		}
		call := p.waitEnded(id)
		received := entriesOf(requests.read(), id, eventStarted)
		if len(received) != 1 || received[0].Method != method || received[0].URI != "/a%2Fb//c/../d%20e?x=1&x=2&y=%41+b" ||
			received[0].Body != hashOf(body) || received[0].Host != "elsewhere.example" {
			t.Errorf("%s arrived as %+v", method, received)
		}
		want := fmt.Sprintf("%s /a%%2Fb//c/../d%%20e?x=1&x=2&y=%%41+b %s\n", method, hashOf(body))
		if call.Result == nil || string(call.Result.Body) != want || call.Result.Size != int64(len(want)) {
			t.Errorf("%s: %+v", method, call.Result)
		}
	}
	large := p.waitEnded(p.submitAccepted("echo?size=5000000", ""))
	if large.Result == nil || len(large.Result.Body) != 0 || large.Result.Size != 5_000_000 {
		t.Errorf("%+v", large)
	}
	first := p.submitAccepted("echo?n=key", "x", "Idempotency-Key: order-1")
	if second, r, _ := p.submit(http.MethodPost, "echo?n=key", "x", "Idempotency-Key: order-1"); second != first || r.Header.Get("X-Weir-Duplicate") != "true" {
		t.Errorf("%s, then %s %v", first, second, r.Header)
	}
	p.waitEnded(first)
	if second, _, _ := p.submit(http.MethodPost, "echo?n=key", "x", "Idempotency-Key: order-1"); second != first {
		t.Errorf("%s, then %s after it had ended", first, second)
	}
	if n := len(entriesOf(requests.read(), first, eventStarted)); n != 1 {
		t.Errorf("the call ran %d times", n)
	}
}

// TestRetryTimes: attempts follow the retry settings of the function.
//
//test:slow
func TestRetryTimes(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+
		loggingFunction(t, "four", requests, nil, []string{`com.openfaas.retry.min_wait: "600ms"`, `com.openfaas.retry.max_wait: "2s"`,
			`weir/retry-jitter: none`, `com.openfaas.retry.attempts: "4"`, `com.openfaas.retry.codes: "500,503"`})+
		loggingFunction(t, "late", requests, nil, []string{`com.openfaas.retry.min_wait: "1h"`}))
	id := p.submitAccepted("four?status=500&size=10", "")
	var next, ended []time.Time
	call := p.waitCall(id, "has ended", func(c storage.Call) bool {
		if c.State == storage.StateRetrying && !c.Next.IsZero() && !slices.ContainsFunc(next, c.Next.Equal) {
			next, ended = append(next, c.Next), append(ended, c.Ended)
		}
		return c.State.Ended()
	})
	// 600 ms, then doubled up to max_wait.
	for i, want := range []time.Duration{600 * time.Millisecond, 1200 * time.Millisecond, 2 * time.Second} {
		if i >= len(next) || next[i].Sub(ended[i]) != want {
			t.Errorf("next attempts at %v after %v, want %v before retry %d", next, ended, want, i+1)
			break
		}
	}
	attempts := entriesOf(requests.read(), id, eventStarted)
	for i, e := range attempts {
		if i > 0 && i <= len(next) && e.time().Before(next[i-1]) {
			t.Errorf("an attempt started at %v, before %v", e.time(), next[i-1])
		}
		if e.Retry != fmt.Sprint(i) {
			t.Errorf("attempt %d has X-Retry %q", i+1, e.Retry)
		}
	}
	if call.State != storage.StateDead || call.Attempts != 4 || call.MaxAttempts != 4 || len(attempts) != 4 ||
		call.Code != http.StatusInternalServerError || !strings.HasPrefix(call.Reason, "attempts") {
		t.Errorf("%+v after %d attempts", call, len(attempts))
	}

	id = p.submitAccepted("four?status=503,200&retry-after=3", "")
	call = p.waitCall(id, "waits for its next attempt", func(c storage.Call) bool { return c.State == storage.StateRetrying && !c.Next.IsZero() })
	if wait := call.Next.Sub(call.Ended); wait != 3*time.Second {
		t.Errorf("retry %v after a response with Retry-After: 3", wait)
	}
	if call := p.waitEnded(id); call.State != storage.StateSucceeded || call.Attempts != 2 {
		t.Errorf("%+v", call)
	}
	if call := p.waitEnded(p.submitAccepted("four?status=502", "")); call.State != storage.StateFailed || call.Code != http.StatusBadGateway || call.Attempts != 1 {
		t.Errorf("a status that is not in retry.codes: %+v", call)
	}

	id = p.submitAccepted("late?status=500", "")
	p.waitCall(id, "waits for its next attempt", func(c storage.Call) bool { return c.State == storage.StateRetrying && !c.Next.IsZero() })
	p.request(http.MethodDelete, "/async-call/"+id, "").check(t, http.StatusOK, `"state":"failed"`, `"reason":"cancelled"`)
}

// TestCancel: a queued call that is canceled never runs, and the request of a running
// one ends.
func TestCancel(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "one", requests, []string{"max_inflight: 1"}, []string{`weir/max: "1"`}))
	running := p.submitAccepted("one?ms=600000", "")
	queued := p.submitAccepted("one?ms=1", "")
	next := p.submitAccepted("one?ms=1", "")
	p.waitCall(running, "is running", func(c storage.Call) bool { return c.State == storage.StateRunning })
	p.Until("the handler has the first call", func() bool { return len(entriesOf(requests.read(), running, eventStarted)) == 1 })
	if call, code := p.status(queued); call.State != storage.StateQueued || code != http.StatusOK {
		t.Errorf("%d %+v", code, call)
	}
	for _, id := range []string{queued, running} {
		p.request(http.MethodDelete, "/async-call/"+id, "").check(t, http.StatusOK, `"state":"failed"`, `"reason":"cancelled"`)
		p.request(http.MethodDelete, "/async-call/"+id, "").check(t, http.StatusConflict, "has ended")
	}
	p.Until("the request of the handler ends", func() bool { return len(entriesOf(requests.read(), running, eventDisconnected)) == 1 })
	if call := p.waitEnded(next); call.State != storage.StateSucceeded {
		t.Errorf("the next call: %+v", call)
	}
	all := requests.read()
	if n := len(entriesOf(all, queued, eventStarted)); n != 0 {
		t.Errorf("the call that was canceled in the queue ran %d times", n)
	}
	if n := len(entriesOf(all, running, eventResponded)); n != 0 {
		t.Error("the handler responded to the canceled call")
	}
	// SlimFaas's clients use this route.
	id := p.submitAccepted("one?ms=600000", "")
	p.request(http.MethodDelete, "/async-function/"+id, "").check(t, http.StatusOK, `"reason":"cancelled"`)
	// OpenFaaS's clients use it with the X-Call-Id of the 202.
	running, queued = p.submitAccepted("one?ms=600000", ""), p.submitAccepted("one?ms=600000", "", "X-Call-Id: order-17")
	p.waitCall(running, "is running", func(c storage.Call) bool { return c.State == storage.StateRunning })
	for _, call := range [][2]string{{queued, "order-17"}, {running, callIDOf(running)}} {
		p.request(http.MethodDelete, "/async-function/"+call[1], "").check(t, http.StatusOK, `"reason":"cancelled"`, call[0])
		p.request(http.MethodDelete, "/async-function/"+call[1], "").check(t, http.StatusConflict, "has ended")
	}
	p.request(http.MethodDelete, "/async-function/"+callIDOf(next), "").check(t, http.StatusConflict, "has ended")
	p.request(http.MethodDelete, "/async-function/order-18", "").check(t, http.StatusNotFound, "no such call")
}

//test:slow
func TestAsyncShutdownTimeout(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, fastRetries), "WEIR_SHUTDOWN_TIMEOUT=1s")
	id := p.submitAccepted("echo?ms=600000", "")
	p.Until("the call runs", func() bool { return len(entriesOf(requests.read(), id, eventStarted)) == 1 })
	p.Signal(syscall.SIGTERM)
	if code := p.Wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
	log := p.FinalLog()
	if !strings.Contains(log, "asynchronous calls aborted") || strings.Contains(log, "upgraded connections closed") {
		t.Error(log)
	}
	p.CheckLeftovers()
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	oneAttempt := append([]string{`weir/retry-attempts: "1"`}, fastRetries[:2]...)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "failing", requests, nil, oneAttempt)+loggingFunction(t, "other", requests, nil, oneAttempt))
	first := p.submitAccepted("failing/some/path?status=500", "body of the first", "X-Call-Id: trace-1", "X-Mine: yes")
	p.waitEnded(first)
	second := p.submitAccepted("other?status=500", "")
	p.waitEnded(second)
	all := p.deadLetters()
	if len(all) != 2 || all[0].ID != first || all[1].ID != second || all[0].CallID != "trace-1" || all[0].Code != http.StatusInternalServerError ||
		all[0].Header != nil || all[0].BodySize != len("body of the first") {
		t.Fatalf("%+v", all)
	}
	r := p.get("/system/dead-letters?function=other")
	r.check(t, http.StatusOK, second)
	if strings.Contains(r.text, first) {
		t.Errorf("a dead letter of another function: %s", r.text)
	}
	var letter queue.DeadLetter
	if err := json.Unmarshal([]byte(p.get("/system/dead-letters/"+first).text), &letter); err != nil {
		t.Fatal(err)
	}
	if letter.Method != http.MethodPost || letter.Path != "/some/path?status=500" || string(letter.Body) != "body of the first" || letter.Header.Get("X-Mine") != "yes" {
		t.Errorf("%+v", letter)
	}

	r = p.request(http.MethodPost, "/system/dead-letters/"+first, "")
	r.check(t, http.StatusAccepted)
	resent := strings.TrimPrefix(r.Header.Get("Location"), "/async-call/")
	if call := p.waitEnded(resent); call.State != storage.StateDead || call.Resent != first || call.CallID != "trace-1" {
		t.Errorf("sent again: %+v", call)
	}
	if received := entriesOf(requests.read(), "trace-1", eventStarted); len(received) != 2 || received[1].Body != hashOf("body of the first") || received[1].URI != "/some/path?status=500" {
		t.Errorf("%+v", received)
	}
	p.Until("the new dead letter replaces the old one", func() bool {
		all = p.deadLetters()
		return len(all) == 2 && all[0].ID == second && all[1].ID == resent
	})
	p.request(http.MethodDelete, "/system/dead-letters/"+second, "")
	p.request(http.MethodDelete, "/system/dead-letters/"+second, "").check(t, http.StatusNotFound)
	if all = p.deadLetters(); len(all) != 1 || all[0].ID != resent {
		t.Errorf("%+v", all)
	}
	if call, code := p.status(second); code != http.StatusOK || call.State != storage.StateDead {
		t.Errorf("the status of a deleted dead letter: %d %+v", code, call)
	}
}

// TestCallbacks: a callback is retried, and one to weir itself is an asynchronous call.
//
//test:slow
func TestCallbacks(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	type callback struct {
		header http.Header
		body   string
	}
	var mu sync.Mutex
	var received []callback
	failsOnce := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		received = append(received, callback{r.Header.Clone(), string(body)})
		if len(received) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer failsOnce.Close()
	p := startAsync(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, fastRetries)+loggingFunction(t, "next", requests, nil, fastRetries), "WEIR_CALLBACK_ALLOW=127.0.0.1")
	id := p.submitAccepted("echo?n=1", "hello", "X-Callback-Url: "+failsOnce.URL+"/path?key=confidential#x", "X-Call-Id: trace-2")
	call := p.waitCall(id, "has a callback that failed once", func(c storage.Call) bool { return c.Callback != nil && c.Callback.Attempts == 1 })
	if call.State != storage.StateSucceeded || call.Callback.State != storage.StateRetrying || call.Callback.Code != http.StatusServiceUnavailable || call.Callback.Next.IsZero() {
		t.Errorf("%+v %+v", call, call.Callback)
	}
	call = p.waitCall(id, "has delivered its callback", func(c storage.Call) bool { return c.Callback != nil && c.Callback.State.Ended() })
	if call.Callback.State != storage.StateSucceeded || call.Callback.Attempts != 2 || call.Callback.URL != failsOnce.URL+"/path" {
		t.Errorf("%+v", call.Callback)
	}
	mu.Lock()
	for i, c := range received {
		if c.header.Get("X-Call-Id") != "trace-2" || c.header.Get("X-Function-Name") == "" || c.header.Get("X-Function-Status") != "200" ||
			!strings.HasPrefix(c.body, "POST /?n=1 ") {
			t.Errorf("callback %d: %+v", i+1, c)
		}
	}
	mu.Unlock()

	id = p.submitAccepted("echo?n=2", "hello", "X-Callback-Url: "+p.URL+"/function/next/from/echo?n=3")
	call = p.waitCall(id, "has submitted its callback as a call", func(c storage.Call) bool { return c.Callback != nil && c.Callback.Call != "" })
	if next := p.waitEnded(call.Callback.Call); next.Function != "next.default" || next.State != storage.StateSucceeded {
		t.Errorf("%+v", next)
	}
	p.WaitLog("trace-2") // the X-Call-Id
	if log := p.FinalLog(); strings.Contains(log, "confidential") || strings.Contains(log, id) {
		t.Error("the log contains the query of the callback URL or the ID that gives access to the result")
	}
	chained := slices.DeleteFunc(requests.read(), func(e entry) bool { return e.URI != "/from/echo?n=3" || e.Event != eventStarted })
	if want := fmt.Sprintf("POST /?n=2 %s\n", hashOf("hello")); len(chained) != 1 || chained[0].Body != hashOf(want) {
		t.Errorf("%+v", chained)
	}
}

// TestInvalidAsyncRequests: the response says what is wrong, and no handler runs.
//
//test:slow
func TestInvalidAsyncRequests(t *testing.T) {
	t.Parallel()
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "echo", requests, nil, nil), "WEIR_ASYNC_MAX_BODY=64Ki")
	tooLong := strings.Repeat("x", 64<<10+1)
	const unknownID = "aaaaaaaaaaaaaaaaaaaaaaaaaa-1"
	for name, c := range map[string]struct {
		method, path, body string
		header             string
		status             int
		want               string
	}{
		"unknown function":      {path: "/async-function/nobody", status: 404, want: "nobody"},
		"invalid function name": {path: "/async-function/No_Body", status: 400, want: "No_Body"},
		"long body":             {path: "/async-function/echo", body: tooLong, status: 413, want: "WEIR_ASYNC_MAX_BODY"},
		"invalid callback":      {path: "/async-function/echo", header: "X-Callback-Url: not a url", status: 400, want: "X-Callback-Url"},
		"callback by FTP":       {path: "/async-function/echo", header: "X-Callback-Url: ftp://example.com/", status: 400, want: "http"},
		"callback to loopback":  {path: "/async-function/echo", header: "X-Callback-Url: http://127.0.0.1:1/", status: 400, want: "WEIR_CALLBACK_ALLOW"},
		"callback to metadata":  {path: "/async-function/echo", header: "X-Callback-Url: http://169.254.169.254/latest", status: 400, want: "WEIR_CALLBACK_ALLOW"},
		"long Idempotency-Key":  {path: "/async-function/echo", header: "Idempotency-Key: " + strings.Repeat("k", 256), status: 400, want: "255"},
		"unknown call":          {method: http.MethodGet, path: "/async-call/" + unknownID, status: 404, want: "no such call"},
		"invalid call ID":       {method: http.MethodGet, path: "/async-call/1234", status: 404, want: "Location"},
		"unknown dead letter":   {method: http.MethodGet, path: "/system/dead-letters/" + unknownID, status: 404, want: "no such dead letter"},
		"invalid limit":         {method: http.MethodGet, path: "/system/dead-letters?limit=0", status: 400, want: "expected 1 to"},
		"cancel unknown call":   {method: http.MethodDelete, path: "/async-call/" + unknownID, status: 404, want: "no such call"},
	} {
		t.Run(name, func(t *testing.T) {
			method := c.method
			if method == "" {
				method = http.MethodPost
			}
			var headers []string
			if c.header != "" {
				headers = append(headers, c.header)
			}
			var r result
			// The connection may be closed while the client still writes a long body.
			p.Until("there is a response", func() bool {
				var err error
				r, err = p.do(method, c.path, strings.NewReader(c.body), headers...)
				return err == nil
			})
			r.check(t, c.status, c.want)
		})
	}
	var chunked result
	p.Until("there is a response", func() bool {
		var err error
		chunked, err = p.do(http.MethodPost, "/async-function/echo", io.MultiReader(strings.NewReader(tooLong)))
		return err == nil
	})
	chunked.check(t, http.StatusRequestEntityTooLarge, "WEIR_ASYNC_MAX_BODY")
	if all := requests.read(); len(all) != 0 {
		t.Errorf("handlers ran: %+v", all)
	}

	withoutStore := startLocal(t, "functions: {remote: {url: http://127.0.0.1:1}}")
	withoutStore.request(http.MethodPost, "/async-function/remote", "").check(t, http.StatusServiceUnavailable, "WEIR_DATA_DIR", "WEIR_NATS_URL")
}

// requestLog is the path of a file in which the handler testdata/children/requestlog logs
// its requests.
type requestLog string

func newRequestLog(t testing.TB) requestLog {
	t.Helper()
	return requestLog(filepath.Join(t.TempDir(), "requests"))
}

// entry is one line of a requestLog.
type entry struct {
	At          int64
	Event       string
	Call, Retry string // X-Call-Id and X-Retry
	Method      string
	URI, Host   string
	Body        string // its hash
	Status      int
	Pid, Parent int
}

func (e *entry) time() time.Time { return time.Unix(0, e.At) }

// The events of a request.
const (
	eventStarted      = "started"
	eventResponded    = "responded"
	eventDisconnected = "disconnected" // the client closed the connection before the response
)

// read returns all complete lines.
func (l requestLog) read() (all []entry) { return l.readFrom(0) }

// size is the present size in bytes.
func (l requestLog) size() int64 {
	info, err := os.Stat(string(l))
	if err != nil {
		return 0
	}
	return info.Size()
}

// readFrom returns the complete lines from an offset on. The log of a long test has 50 MB.
func (l requestLog) readFrom(offset int64) (all []entry) {
	f, err := os.Open(string(l))
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.NewSectionReader(f, max(0, offset), math.MaxInt64-max(0, offset)))
	for line := range bytes.SplitSeq(text[:bytes.LastIndexByte(text, '\n')+1], []byte("\n")) {
		var e entry
		if json.Unmarshal(line, &e) == nil {
			all = append(all, e)
		}
	}
	return all
}

// callIDOf returns the X-Call-Id of a call that was submitted without one, and any other
// text unchanged.
func callIDOf(id string) string {
	if parsed, err := storage.ParseID(id); err == nil {
		return parsed.CallID()
	}
	return id
}

// entriesOf returns the entries with an event of the call with that ID or X-Call-Id.
func entriesOf(all []entry, call, event string) (found []entry) {
	for _, e := range all {
		if e.Call == callIDOf(call) && e.Event == event {
			found = append(found, e)
		}
	}
	return found
}

// countByCall counts the entries with an event for each call.
func countByCall(all []entry, event string) map[string]int {
	n := map[string]int{}
	for _, e := range all {
		if e.Event == event {
			n[e.Call]++
		}
	}
	return n
}

func hashOf(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }

// loggingFunction returns the stack entry of a function whose handler writes a requestLog.
func loggingFunction(t testing.TB, name string, to requestLog, environment, annotations []string) string {
	t.Helper()
	return stackEntry(name, programtest.Build(t, "testdata/children/requestlog"),
		append([]string{"REQUEST_LOG: " + string(to), "exec_timeout: 10m", "write_timeout: 10m", "read_timeout: 10m"}, environment...), annotations)
}

// fastRetries are annotations for retries after 50 to 200 ms.
var fastRetries = []string{`com.openfaas.retry.min_wait: "50ms"`, `com.openfaas.retry.max_wait: "200ms"`, `com.openfaas.retry.attempts: "20"`}

// startAsync starts weir with asynchronous calls in its data directory.
func startAsync(t testing.TB, stack string, env ...string) *program {
	t.Helper()
	p := startLocal(t, stack, append([]string{"WEIR_DATA_DIR=data"}, env...)...)
	p.waitStore()
	return p
}

// waitStore waits until the store of calls is open.
func (p *program) waitStore() {
	p.t.Helper()
	p.Until("the store is open", func() bool {
		r, err := p.do(http.MethodGet, "/async-call/aaaaaaaaaaaaaaaaaaaaaaaaaa-1", nil)
		return err == nil && r.StatusCode == http.StatusNotFound
	})
}

// waitReplicas waits until a function has n ready replicas.
func (p *program) waitReplicas(name string, n int) {
	p.t.Helper()
	p.Until(fmt.Sprintf("%s has %d replicas", name, n), func() bool {
		r, err := p.do(http.MethodGet, "/status-function/"+name, nil)
		return err == nil && strings.Contains(r.text, fmt.Sprintf(`"NumberReady":%d,`, n))
	})
}

// asyncClient reuses connections: thousands of calls would use up the ports.
var asyncClient = &http.Client{
	Transport: &http.Transport{MaxIdleConnsPerHost: 16, DialContext: (&net.Dialer{Timeout: programtest.WaitTimeout}).DialContext},
	Timeout:   programtest.WaitTimeout,
}

// submit sends an asynchronous call. It returns an ID if the call was accepted.
func (p *program) submit(method, path, body string, headers ...string) (id string, r result, err error) {
	r, err = p.doWith(asyncClient, method, "/async-function/"+path, strings.NewReader(body), headers...)
	if err == nil && r.StatusCode == http.StatusAccepted {
		id = strings.TrimPrefix(r.Header.Get("Location"), "/async-call/")
	}
	return id, r, err
}

// submitAccepted is submit for a call that must be accepted.
func (p *program) submitAccepted(path, body string, headers ...string) string {
	p.t.Helper()
	id, r, err := p.submit(http.MethodPost, path, body, headers...)
	if err != nil || id == "" {
		p.t.Fatalf("%s: %v %d %q", path, err, r.code(), r.text)
	}
	return id
}

// code returns the status code, or 0 without a response.
func (r result) code() int {
	if r.Response == nil {
		return 0
	}
	return r.StatusCode
}

// status queries a call. It returns the status code of the query, or 0 after an error.
func (p *program) status(id string) (call storage.Call, code int) {
	r, err := p.doWith(asyncClient, http.MethodGet, "/async-call/"+id, nil)
	if err != nil {
		return call, 0
	}
	if r.StatusCode == http.StatusOK {
		if err := json.Unmarshal([]byte(r.text), &call); err != nil {
			p.t.Errorf("%s: %v: %q", id, err, r.text)
		}
	}
	return call, r.StatusCode
}

// waitCall queries a call until the condition holds. what is a clause such as "has ended".
func (p *program) waitCall(id, what string, condition func(storage.Call) bool) (call storage.Call) {
	p.t.Helper()
	p.Until("call "+id+" "+what, func() bool {
		var code int
		call, code = p.status(id)
		return code == http.StatusOK && condition(call)
	})
	return call
}

func (p *program) waitEnded(id string) storage.Call {
	p.t.Helper()
	return p.waitCall(id, "has ended", func(c storage.Call) bool { return c.State.Ended() })
}

// waitAllEnded has a longer timeout than the other functions: after a crash leases of
// 15 s must expire, possibly several times, and pods restart after up to 30 s.
func (p *program) waitAllEnded(ids []string) map[string]storage.Call {
	p.t.Helper()
	calls := map[string]storage.Call{}
	deadline := time.Now().Add(3 * programtest.WaitTimeout)
	for _, id := range ids {
		for {
			call, code := p.status(id)
			if code == http.StatusOK && call.State.Ended() {
				calls[id] = call
				break
			}
			if code != http.StatusOK && code != 0 && code != http.StatusServiceUnavailable {
				p.t.Fatalf("query of %s: status %d", id, code)
			}
			if p.Exited() || time.Now().After(deadline) {
				queued, _ := p.do(http.MethodGet, "/system/async-calls?limit=5&function="+call.Function, nil)
				p.t.Logf("the queue has %s", queued.text)
				p.t.Fatalf("%d of %d calls have ended; %s has not: %d %+v", len(calls), len(ids), id, code, call)
			}
			time.Sleep(20 * time.Millisecond)
		}
	}
	return calls
}

func (p *program) deadLetters() (all []queue.DeadLetter) {
	p.t.Helper()
	for after := uint64(0); ; {
		var page struct {
			DeadLetters []queue.DeadLetter
			Next        uint64
		}
		r := p.get(fmt.Sprintf("/system/dead-letters?limit=100&after=%d", after))
		r.check(p.t, http.StatusOK)
		if err := json.Unmarshal([]byte(r.text), &page); err != nil {
			p.t.Fatal(err)
		}
		all = append(all, page.DeadLetters...)
		if after = page.Next; after == 0 {
			return all
		}
	}
}

// waitQueueEmpty waits until no call of a function is queued or running.
func (p *program) waitQueueEmpty(name string) {
	p.t.Helper()
	p.Until("the queue of "+name+" is empty", func() bool {
		labels := fmt.Sprintf(`{function_name="%s.default",queue_name="weir"}`, name)
		return p.metric("queue_worker_pending_messages"+labels) == 0 && p.metric("queue_worker_function_invocation_inflight"+labels) == 0
	})
}
