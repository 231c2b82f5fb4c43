// Package fwatchdog_test tests the built fwatchdog in front of real handlers, as
// a container runs it. Rules that do not need the program are tested in watchdog
// and in the packages below internal.
package fwatchdog_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestMain(m *testing.M) { os.Exit(m.Run()) }

var eventually = programtest.Eventually

const sigterm = syscall.SIGTERM

// fwatchdogPath is the path of the built fwatchdog. The variable FWATCHDOG names
// another program to run the same tests with. The metrics port of OpenFaaS's
// watchdogs is fixed, so run one test at a time; WAIT_TIMEOUT shortens the wait for
// events that never happen:
//
//	FWATCHDOG=path FWATCHDOG_CLASSIC=path FWATCHDOG_METRICS_PORT=8081 WAIT_TIMEOUT=3s go test -parallel 1 -run NAME ./test/fwatchdog
func fwatchdogPath(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("FWATCHDOG"); path != "" {
		return path
	}
	return programtest.BuildFwatchdog(t)
}

// classicPath is the path of the built fwatchdog-classic, or FWATCHDOG_CLASSIC.
func classicPath(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("FWATCHDOG_CLASSIC"); path != "" {
		return path
	}
	return programtest.BuildFwatchdogClassic(t)
}

// child is the path of the handler testdata/children/name, which is built unless
// it is a script.
func child(t testing.TB, name string) string {
	t.Helper()
	path := "testdata/children/" + name
	if filepath.Ext(name) != "" {
		return programtest.File(path)
	}
	return programtest.Build(t, path)
}

// interpreter is the path of a program such as python3; the test is skipped if it
// is not installed.
func interpreter(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed", name)
	}
	if name == "python3" { // the path may be that of a wrapper script
		if out, err := exec.Command(path, "-c", "import sys; print(sys.executable)").Output(); err == nil {
			return strings.TrimSpace(string(out))
		}
	}
	return path
}

// fwatchdog is a running fwatchdog.
type fwatchdog struct {
	*programtest.Watchdog
	t testing.TB
	// handler is the address that its handler listens on in http mode.
	handler string
	// recorded is the file in which testdata/children/{http,fork} record requests.
	recorded string
}

// start starts fwatchdog with a small environment of its own and env, and does
// not wait until it is ready.
func start(t testing.TB, env ...string) *fwatchdog {
	t.Helper()
	return startCommand(t, exec.Command(fwatchdogPath(t)), env...)
}

// startCommand is start for a command that becomes fwatchdog.
func startCommand(t testing.TB, cmd *exec.Cmd, env ...string) *fwatchdog {
	t.Helper()
	handler, recorded := programtest.FreeAddr(t), filepath.Join(t.TempDir(), "requests")
	defaults := []string{
		"healthcheck_interval=1ms",
		"max_memory=off", // other programs may use most of this machine's memory
		"upstream_url=http://" + handler, "LISTEN=" + handler, "RECORD=" + recorded,
	}
	if port := os.Getenv("FWATCHDOG_METRICS_PORT"); port != "" { // of programs where it cannot be set
		defaults = append(defaults, "metrics_port="+port)
	}
	return &fwatchdog{programtest.StartWatchdogBy(t, cmd, append(defaults, env...)...), t, handler, recorded}
}

// startHTTP starts fwatchdog in http mode in front of testdata/children/http, if
// env names no other command, and waits until it is ready.
func startHTTP(t testing.TB, env ...string) *fwatchdog {
	t.Helper()
	return start(t, append([]string{"mode=http", "fprocess=" + child(t, "http")}, env...)...).ready()
}

// startFork starts fwatchdog in a mode that runs testdata/children/fork for each
// request, and waits until it is ready. Without args the first line of each
// request body has the arguments.
func startFork(t testing.TB, mode, args string, env ...string) *fwatchdog {
	t.Helper()
	command := child(t, "fork") + " " + args
	if args == "" {
		command = `sh -c 'read -r args; exec "$0" $args' ` + child(t, "fork")
	}
	env = append([]string{"fprocess=" + command}, env...)
	if mode == "classic" {
		return startCommand(t, exec.Command(classicPath(t)), env...).ready()
	}
	return start(t, append(env, "mode="+mode)...).ready()
}

// ready waits until /_/ready returns 200.
func (w *fwatchdog) ready() *fwatchdog {
	w.t.Helper()
	w.Ready()
	return w
}

func (w *fwatchdog) lockFile() string { return filepath.Join(w.Dir, ".lock") }

// wantExit waits until fwatchdog exits, and checks its exit code and that it
// removed the lock file and did not panic.
func (w *fwatchdog) wantExit(code int) {
	w.t.Helper()
	if got := w.Wait(); got != code {
		w.t.Errorf("exit code %d, want %d", got, code)
	}
	if _, err := os.Stat(w.lockFile()); err == nil {
		w.t.Error("the lock file remains after the exit")
	}
	if strings.Contains(w.Log.String(), "\ngoroutine ") {
		w.t.Error("fwatchdog panicked")
	}
}

// logLines stops fwatchdog if it still runs, and counts the lines of its log that contain all texts.
func (w *fwatchdog) logLines(texts ...string) (n int) {
	for line := range strings.Lines(w.FinalLog()) {
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) }) {
			n++
		}
	}
	return n
}

// response is an HTTP response with its body. err says what interrupted the body.
type response struct {
	*http.Response
	body string
	err  error
}

func readResponse(r *http.Response) response {
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	return response{r, string(body), err}
}

// client opens a connection for each request and changes nothing of it.
var client = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true, DisableCompression: true},
	Timeout:       programtest.WaitTimeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// pending is a request whose response may not have arrived yet.
type pending struct {
	t        testing.TB
	cancel   context.CancelFunc
	done     chan struct{}
	received response
	err      error
}

// begin sends a request and does not wait for the response. Headers are written
// as "Name: value".
func (w *fwatchdog) begin(method, path, body string, headers ...string) *pending {
	w.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	w.t.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, method, w.URL+path, strings.NewReader(body))
	if err != nil {
		w.t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Add(name, value)
		if name == "Host" {
			r.Host = value
		}
	}
	p := &pending{t: w.t, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		received, err := client.Do(r)
		if err != nil {
			p.err = err
			return
		}
		p.received = readResponse(received)
	}()
	return p
}

func (p *pending) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// result waits for the response, or for the error that came instead.
func (p *pending) result() (response, error) {
	<-p.done
	return p.received, p.err
}

// response waits for the response, whose body may be incomplete.
func (p *pending) response() response {
	p.t.Helper()
	r, err := p.result()
	if err != nil {
		p.t.Fatal(err)
	}
	return r
}

// do sends a request and returns its response, whose body may be incomplete.
func (w *fwatchdog) do(method, path, body string, headers ...string) response {
	w.t.Helper()
	return w.begin(method, path, body, headers...).response()
}

// status is the status of a GET request, 0 if there is no response.
func (w *fwatchdog) status(path string) int {
	r, err := client.Get(w.URL + path)
	if err != nil {
		return 0
	}
	r.Body.Close()
	return r.StatusCode
}

func (w *fwatchdog) waitStatus(path string, status int) {
	w.t.Helper()
	eventually(w.t, fmt.Sprintf("GET %s returns %d", path, status), func() bool { return w.status(path) == status })
}

// waitListenerClosed waits until fwatchdog accepts no new connections.
func (w *fwatchdog) waitListenerClosed() {
	w.t.Helper()
	eventually(w.t, "the listener is closed", func() bool {
		c, err := net.DialTimeout("tcp", w.Addr, programtest.WaitTimeout)
		if err == nil {
			c.Close()
		}
		return err != nil
	})
}

// conn is a client connection for requests that net/http does not send.
type conn struct {
	*net.TCPConn
	t  testing.TB
	in *bufio.Reader
}

// send sends raw bytes on a connection of their own.
func (w *fwatchdog) send(raw string) *conn {
	w.t.Helper()
	tcp, err := net.DialTimeout("tcp", w.Addr, programtest.WaitTimeout)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { tcp.Close() })
	tcp.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	c := &conn{tcp.(*net.TCPConn), w.t, bufio.NewReader(tcp)}
	if len(raw) < 16<<10 {
		c.write(raw)
	} else { // fwatchdog may not read all of it before it responds
		go io.WriteString(tcp, raw)
	}
	return c
}

func (c *conn) write(raw string) {
	c.t.Helper()
	if _, err := io.WriteString(c, raw); err != nil {
		c.t.Fatal(err)
	}
}

// next reads the next response, including 1xx responses.
func (c *conn) next() (response, error) {
	r, err := http.ReadResponse(c.in, nil)
	if err != nil {
		return response{}, err
	}
	return readResponse(r), nil
}

func (c *conn) response() response {
	c.t.Helper()
	r, err := c.next()
	if err != nil {
		c.t.Fatalf("no response: %v", err)
	}
	return r
}

// rest reads until fwatchdog closes the connection.
func (c *conn) rest() string {
	c.t.Helper()
	all, err := io.ReadAll(c.in)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Errorf("the connection is not closed after %.200q", all)
	}
	return string(all)
}

// rawHead, rawPost and rawChunked are HTTP/1.1 requests. The X-Id header
// identifies a request in the records of the handler.
func rawHead(method, path, id string, headers ...string) string {
	lines := append([]string{method + " " + path + " HTTP/1.1", "Host: x", "X-Id: " + id}, headers...)
	return strings.Join(lines, "\r\n") + "\r\n\r\n"
}

func rawPost(path, id, body string, headers ...string) string {
	return rawHead("POST", path, id, append(headers, "Content-Length: "+strconv.Itoa(len(body)))...) + body
}

func rawChunked(path, id, body string, headers ...string) string {
	var b strings.Builder
	b.WriteString(rawHead("POST", path, id, append(headers, "Transfer-Encoding: chunked")...))
	for chunk := range slices.Chunk([]byte(body), 10_000) {
		fmt.Fprintf(&b, "%x\r\n%s\r\n", len(chunk), chunk)
	}
	return b.String() + "0\r\n\r\n"
}

// numbered is a body of n bytes in which no two parts are equal.
func numbered(n int) string {
	b := make([]byte, 0, n+10)
	for i := 0; len(b) < n; i++ {
		b = fmt.Appendf(b, "%07d\n", i)
	}
	return string(b[:n])
}

// request is what the handler recorded of a request; testdata/children/fork
// records the ID only.
type request struct {
	ID, Method, URI, Host string
	Header                http.Header
	Length                int64
	Encoding              []string
	Body                  int    // bytes
	BodyErr               string // why the body is incomplete
	Trailer               http.Header
}

// requests are the requests that the handler has received so far.
func (w *fwatchdog) requests() []request {
	w.t.Helper()
	text, err := os.ReadFile(w.recorded)
	if err != nil && !os.IsNotExist(err) {
		w.t.Fatal(err)
	}
	var all []request
	for line := range strings.Lines(string(text)) {
		var one request
		if !strings.HasSuffix(line, "\n") {
			break // being written
		}
		if err := json.Unmarshal([]byte(line), &one); err != nil {
			w.t.Fatalf("record %q: %v", line, err)
		}
		all = append(all, one)
	}
	return all
}

// received counts the requests with this ID that the handler has received.
func (w *fwatchdog) received(id string) (n int) {
	w.t.Helper()
	for _, r := range w.requests() {
		if r.ID == id {
			n++
		}
	}
	return n
}

func (w *fwatchdog) waitReceived(id string) {
	w.t.Helper()
	eventually(w.t, "the handler receives request "+id, func() bool { return w.received(id) > 0 })
}

// hold occupies a slot with a request that the handler answers when release is
// called.
func (w *fwatchdog) hold(id string) (release func()) {
	w.t.Helper()
	gate := filepath.Join(w.t.TempDir(), "gate")
	p := w.begin("GET", "/file?name="+gate, "", "X-Id: "+id)
	w.waitReceived(id)
	return func() {
		w.t.Helper()
		writeFile(w.t, gate, "")
		wantBody(w.t, p.response(), "there")
	}
}

// metric is the value of a metric, which is named with its labels; NaN if there
// is none.
func (w *fwatchdog) metric(name string) float64 {
	r, err := client.Get(w.MetricsURL)
	if err != nil {
		w.t.Logf("no metrics: %v", err)
		return math.NaN()
	}
	scrape := readResponse(r)
	if scrape.err != nil || r.StatusCode != http.StatusOK {
		w.t.Logf("no metrics: status %d, error %v: %.200s", r.StatusCode, scrape.err, scrape.body)
	}
	for line := range strings.Lines(scrape.body) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			v, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return v
		}
	}
	return math.NaN()
}

func (w *fwatchdog) waitMetric(name string, want float64) {
	w.t.Helper()
	eventually(w.t, fmt.Sprintf("%s is %v", name, want), func() bool { return w.metric(name) == want })
}

// usage is what grows when something leaks.
type usage struct{ goroutines, descriptors, processes int }

func (w *fwatchdog) usage() usage {
	open, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", w.Pid()))
	return usage{int(w.metric("go_goroutines")), len(open), len(programtest.Descendants(w.Pid()))}
}

// wantNoLeak waits until fwatchdog uses no more than before. A few goroutines and
// descriptors belong to kept connections.
func (w *fwatchdog) wantNoLeak(before usage) {
	w.t.Helper()
	const kept = 8
	var now usage
	defer func() {
		if w.t.Failed() {
			w.t.Logf("before: %+v, now: %+v", before, now)
		}
	}()
	eventually(w.t, "all goroutines, descriptors and processes are released", func() bool {
		now = w.usage()
		return now.goroutines <= before.goroutines+kept && now.descriptors <= before.descriptors+kept && now.processes <= before.processes
	})
}

// wantGone waits until none of the processes runs.
func wantGone(t testing.TB, processes []programtest.Process) {
	t.Helper()
	eventually(t, "the processes have ended", func() bool {
		return !slices.ContainsFunc(processes, func(p programtest.Process) bool { return !p.Gone() })
	})
}

// waitProcesses waits until fwatchdog has n descendants, and returns them.
func (w *fwatchdog) waitProcesses(n int) (found []programtest.Process) {
	w.t.Helper()
	eventually(w.t, fmt.Sprintf("fwatchdog has %d descendants", n), func() bool {
		found = programtest.Descendants(w.Pid())
		return len(found) == n
	})
	return found
}

// wantStatus fails unless the response has this status and is complete.
func wantStatus(t testing.TB, r response, status int) {
	t.Helper()
	if r.StatusCode != status || r.err != nil {
		t.Errorf("status %d, body %.200q, %v; want %d", r.StatusCode, r.body, r.err, status)
	}
}

// wantBody fails unless the response is a complete 200 with this body.
func wantBody(t testing.TB, r response, body string) {
	t.Helper()
	if r.StatusCode != 200 || r.body != body || r.err != nil {
		t.Errorf("status %d, %d bytes %.80q, %v; want 200, %d bytes %.80q", r.StatusCode, len(r.body), r.body, r.err, len(body), body)
	}
}

// wantCut fails if a client can take the response for a complete one.
func wantCut(t testing.TB, r response, err error) {
	t.Helper()
	if err == nil && r.err == nil {
		t.Errorf("complete response %d %.80q, want an interrupted one", r.StatusCode, r.body)
	}
}

// wantError fails unless the response is an error of fwatchdog itself, which is
// marked as such and has one line.
func wantError(t testing.TB, r response, status int) {
	t.Helper()
	wantStatus(t, r, status)
	if r.Header.Get("X-OpenFaaS-Internal") == "" {
		t.Errorf("%d %q has no X-OpenFaaS-Internal", r.StatusCode, r.body)
	}
	if line := strings.TrimSuffix(r.body, "\n"); line == "" || strings.Contains(line, "\n") {
		t.Errorf("body %q, want one line", r.body)
	}
}

// wantRejected fails unless the response says that the handler has not received
// the request, which can be sent again.
func wantRejected(t testing.TB, r response, status int, reason string) {
	t.Helper()
	wantError(t, r, status)
	if got := r.Header.Get("X-Watchdog-Reject"); got != reason {
		t.Errorf("X-Watchdog-Reject is %q, want %q: %s", got, reason, r.body)
	}
	if s, err := strconv.Atoi(r.Header.Get("Retry-After")); err != nil || s < 1 {
		t.Errorf("Retry-After is %q, want at least 1 second", r.Header.Get("Retry-After"))
	}
}

// wantFailed fails unless the response is an error after which the handler may
// have received the request.
func wantFailed(t testing.TB, r response, status int) {
	t.Helper()
	wantError(t, r, status)
	if got := r.Header.Get("X-Watchdog-Reject"); got != "" {
		t.Errorf("X-Watchdog-Reject is %q for a request that the handler may have received", got)
	}
}

func writeFile(t testing.TB, file, text string) {
	t.Helper()
	if err := programtest.WriteFile(file, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}
