package fwatchdog_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// A drain under load loses no request: each is answered completely, or was not
// accepted and has not reached the handler. This holds in every mode and for
// handlers that do not know about signals.
//
//test:race
//test:slow
func TestDrainUnderLoad(t *testing.T) {
	limits := []string{"write_timeout=10m", "exec_timeout=10m", "healthcheck_interval=" + drainInterval.String()}
	http := func(command func(t testing.TB) string) func(t testing.TB) *drain {
		return func(t testing.TB) *drain {
			return &drain{fwatchdog: startHTTP(t, append(limits, "fprocess="+command(t))...), path: "/slow?ms=20", empty: "slow"}
		}
	}
	fork := func(mode string) func(t testing.TB) *drain {
		return func(t testing.TB) *drain {
			return &drain{fwatchdog: startFork(t, mode, "slowcat 20ms", limits...), path: "/"}
		}
	}
	for name, begin := range map[string]func(t testing.TB) *drain{
		"http, Go":      http(func(t testing.TB) string { return child(t, "http") }),
		"http, Python":  http(func(t testing.TB) string { return interpreter(t, "python3") + " " + child(t, "naive.py") }),
		"http, Node.js": http(func(t testing.TB) string { return interpreter(t, "node") + " " + child(t, "naive.js") }),
		"streaming":     fork("streaming"),
		"serializing":   fork("serializing"),
		"classic":       fork("classic"),
		"static": func(t testing.TB) *drain {
			dir := t.TempDir()
			writeFile(t, filepath.Join(dir, "file"), numbered(100_000))
			return &drain{fwatchdog: start(t, append(limits, "mode=static", "static_path="+dir)...).ready(), path: "/file", empty: numbered(100_000)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			begin(t).run()
		})
	}
}

const drainInterval = 200 * time.Millisecond

// drain is a fwatchdog that is stopped under load.
type drain struct {
	*fwatchdog
	path string
	// empty is the response to a request without a body; other bodies are echoed.
	empty   string
	served  atomic.Int64
	stopped atomic.Pointer[time.Time] // when SIGTERM was sent

	mu       sync.Mutex
	unserved []string // IDs of requests that were not accepted
}

func (d *drain) run() {
	clients := programtest.Rounds(6, 18, 200)
	handler := programtest.Descendants(d.Pid())
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			if err := d.client(i); err != nil {
				d.t.Error(err)
			}
		})
	}
	eventually(d.t, "each client has sent some requests", func() bool { return d.served.Load() >= int64(3*clients) || d.t.Failed() })
	now := time.Now()
	d.stopped.Store(&now)
	d.Signal(sigterm)
	d.wantExit(0)
	running.Wait()
	if d.path != "/file" { // else the handlers record requests
		for _, id := range d.unserved {
			if d.received(id) > 0 {
				d.t.Errorf("request %s reached the handler, and its response is lost", id)
			}
		}
	}
	if strings.HasPrefix(d.path, "/slow") {
		wantGone(d.t, handler)
	}
}

// client sends requests one after the other until one is not accepted. Clients
// differ in the length of their bodies and in whether they keep connections.
func (d *drain) client(i int) error {
	body := []string{"", "hello", numbered(200_000)}[i%3]
	want := body
	if d.path == "/file" || body == "" {
		body, want = "", d.empty
	}
	connection := []string{"Connection: keep-alive", "Connection: close"}[i/3%2]
	var c *conn
	for n := 0; ; n++ {
		id := fmt.Sprintf("%d-%d", i, n)
		if c == nil {
			tcp, err := net.DialTimeout("tcp", d.Addr, programtest.WaitTimeout)
			if err != nil {
				return d.notAccepted(id, err)
			}
			defer tcp.Close()
			_ = tcp.SetDeadline(time.Now().Add(programtest.WaitTimeout))
			c = &conn{tcp.(*net.TCPConn), d.t, bufio.NewReader(tcp)}
		}
		raw := rawPost(d.path, id, body, connection)
		if body == "" {
			raw = rawHead("GET", d.path, id, connection)
		}
		_, _ = io.WriteString(c, raw) // a response can come although this fails
		r, err := c.next()
		switch {
		case err != nil:
			return d.notAccepted(id, err)
		case r.err == nil && r.StatusCode == 503 && r.Header.Get("X-Watchdog-Reject") == "draining":
			return d.notAccepted(id, nil)
		case r.err != nil || r.StatusCode != 200 || r.body != want:
			return fmt.Errorf("request %s: %d, %d bytes %.60q, %v; want %d bytes", id, r.StatusCode, len(r.body), r.body, r.err, len(want))
		}
		d.served.Add(1)
		if r.Close {
			c.Close()
			c = nil
		}
	}
}

// notAccepted notes a request that fwatchdog did not accept, which is an error
// while it still listens.
func (d *drain) notAccepted(id string, err error) error {
	stopped := d.stopped.Load()
	if stopped == nil || time.Since(*stopped) < drainInterval {
		return fmt.Errorf("request %s failed while fwatchdog listens: %v", id, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unserved = append(d.unserved, id)
	return nil
}

// When the listener is closed, all that clients have begun is finished: running
// and waiting requests, requests of which a part has arrived, and WebSockets. Idle
// connections are closed.
//
//test:slow
func TestDrainOfOpenConnections(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "max_inflight=3", "max_queue=2", "exec_timeout=1h", "write_timeout=1h")
	idle, waiting := w.send(rawPost("/echo", "1", "kept")), w.send(rawPost("/echo", "1", "kept"))
	wantBody(t, idle.response(), "kept")
	wantBody(t, waiting.response(), "kept")

	websocket := w.upgrade("Connection: Upgrade", "Upgrade: websocket")
	release := w.hold("running")
	gate := filepath.Join(t.TempDir(), "gate")
	pipelined := w.send(rawHead("GET", "/file?name="+gate, "first") + rawHead("GET", "/status", "second"))
	w.waitReceived("first")
	waiting.write(rawPost("/echo", "waiting", "hello"))
	w.waitMetric("watchdog_queue_depth", 1)
	partial := rawPost("/echo", "partial", "hello")
	begun := w.send(partial[:10])
	w.send(partial[:10]) // the rest never comes: the drain ends after 5 s all the same

	w.Signal(sigterm)
	w.waitListenerClosed()
	if late := idle.rest(); late != "" {
		t.Errorf("on an idle connection: %q", late)
	}
	begun.write(partial[10:])
	websocket.wantEcho("still open")

	writeFile(t, gate, "")
	first := pipelined.rest()
	if !strings.HasPrefix(first, "HTTP/1.1 200 ") || !strings.HasSuffix(first, "\r\n\r\nthere") || !strings.Contains(first, "\r\nConnection: close\r\n") {
		t.Errorf("response %q, want only the first, with Connection: close", first)
	}
	if w.received("second") > 0 {
		t.Error("the handler received the second request of a pipeline, which has no response")
	}
	wantBody(t, waiting.response(), "hello")
	wantBody(t, begun.response(), "hello")
	release()
	websocket.rest() // the handler gets SIGTERM
	w.wantExit(0)
}

// When only WebSockets are open, the handler is stopped, so that it can close them.
//
//test:race
func TestDrainOfWebSockets(t *testing.T) {
	t.Parallel()
	w := start(t, signalHandler(t, "DEAF=yes", "shutdown_timeout=1h")...).ready()
	websocket := w.open(101, "/websocket", "Connection: Upgrade", "Upgrade: websocket")
	gate := filepath.Join(t.TempDir(), "gate")
	running := w.begin("GET", "/until?file="+gate, "")
	w.WaitLog("handler asked\n")
	w.Signal(sigterm)
	w.waitListenerClosed()
	writeFile(t, gate, "")
	wantBody(t, running.response(), "done")
	closed := make([]byte, 4)
	if _, err := io.ReadFull(websocket.in, closed); err != nil || string(closed) != "\x88\x02\x03\xe9" {
		t.Errorf("received %x, %v; want a close frame with code 1001", closed, err)
	}
	if w.Exited() {
		t.Error("fwatchdog exited before the client has closed the WebSocket")
	}
	w.WaitLog("handler SIGTERM") // the handler exits as soon as the WebSocket is closed
	websocket.Close()
	w.wantExit(0)
	if n := w.logLines("handler SIGTERM"); n != 1 {
		t.Errorf("the handler received SIGTERM %d times", n)
	}
}

// For healthcheck_interval after SIGTERM fwatchdog serves on and reports that it
// is not ready. A second SIGTERM kills the handler and all it started.
//
//test:race
func TestSecondSignalEndsTheDrain(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "healthcheck_interval=1h", "max_inflight=1", "max_queue=2", "exec_timeout=1h", "write_timeout=1h")
	w.Signal(sigterm)
	w.waitStatus("/_/ready", 503)
	w.waitStatus("/_/health", 503)
	eventually(t, "the lock file is removed", func() bool { _, err := os.Stat(w.lockFile()); return os.IsNotExist(err) })
	r := w.send(rawPost("/echo", "1", "still served")).response()
	wantBody(t, r, "still served")
	if !r.Close {
		t.Error("a response while draining has no Connection: close")
	}
	if w.metric("watchdog_ready") != 0 {
		t.Error("watchdog_ready is not 0 while draining")
	}

	running := w.begin("GET", "/stream?name=/missing", "", "X-Id: running")
	w.waitReceived("running")
	waiting := w.begin("GET", "/status", "")
	w.waitMetric("watchdog_queue_depth", 1)
	handler := programtest.Descendants(w.Pid())
	w.ForceStop(sigterm)
	w.wantExit(128 + int(syscall.SIGKILL))
	wantGone(t, handler)
	r, err := running.result()
	wantCut(t, r, err)
	if r, err := waiting.result(); err == nil && r.StatusCode < 500 {
		t.Errorf("the waiting request has the response %d %q", r.StatusCode, r.body)
	}
}

// shutdown_timeout ends a drain whose requests do not end.
func TestShutdownTimeout(t *testing.T) {
	t.Parallel()
	w := startHTTP(t, "shutdown_timeout=200ms", "exec_timeout=1h", "write_timeout=1h", "max_inflight=2", "max_queue=1")
	silent, begun := w.begin("GET", "/hang", "", "X-Id: silent"), w.begin("GET", "/stream?name=/missing", "", "X-Id: begun")
	w.waitReceived("silent")
	w.waitReceived("begun")
	waiting := w.begin("POST", "/echo", "x", "X-Id: waiting")
	w.waitMetric("watchdog_queue_depth", 1)
	w.Signal(sigterm)
	w.wantExit(0)
	r, err := begun.result()
	wantCut(t, r, err)
	for name, p := range map[string]*pending{"silent": silent, "waiting": waiting} {
		if r, err := p.result(); err == nil && r.StatusCode < 500 {
			t.Errorf("the %s request has the response %d %q", name, r.StatusCode, r.body)
		}
	}
	if w.received("waiting") > 0 {
		t.Error("the handler received a waiting request after shutdown_timeout")
	}
}

func TestShutdownTimeoutKillsProcesses(t *testing.T) {
	t.Parallel()
	w := startFork(t, "streaming", "grandchild 1h", "shutdown_timeout=200ms", "exec_timeout=1h", "write_timeout=1h")
	w.begin("GET", "/", "")
	processes := w.waitProcesses(2)
	w.Signal(sigterm)
	w.wantExit(0)
	wantGone(t, processes)
}

// Requests that the kernel has accepted and fwatchdog has not read yet receive a
// response when fwatchdog is stopped, or its handler dies, at that moment.
//
//test:slow
func TestUnreadRequestsReceiveAResponse(t *testing.T) {
	for name, dies := range map[string]bool{"drain": false, "dead handler": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startHTTP(t, "exec_timeout=1h", "write_timeout=1h")
			requests := []string{
				rawPost("/echo", "unread", "hello"), rawChunked("/echo", "unread", "hello"), rawHead("GET", "/status", "unread"),
				rawHead("DELETE", "/status", "unread"), rawPost("/echo", "unread", numbered(50_000)),
			}
			var all []*conn
			for i := range 2 * len(requests) {
				c := w.send("")
				if i%2 == 0 { // a kept connection
					c.write(rawPost("/echo", "before", "before"))
					wantBody(t, c.response(), "before")
				}
				all = append(all, c)
			}
			w.Signal(syscall.SIGSTOP)
			eventually(t, "fwatchdog is stopped", func() bool { return programtest.Stopped(w.Pid()) })
			for i, c := range all {
				c.write(requests[i/2])
			}
			if dies {
				handler := programtest.Descendants(w.Pid())
				for _, p := range handler {
					p.Kill()
				}
				wantGone(t, handler)
			} else {
				w.Signal(sigterm)
			}
			w.Signal(syscall.SIGCONT)
			for i, c := range all {
				r, err := c.next()
				switch {
				case err != nil:
					t.Errorf("request %d has no response: %v", i, err)
				case dies:
					wantRejected(t, r, 502, "handler")
				case r.StatusCode != 200:
					wantRejected(t, r, 503, "draining")
				}
			}
			if dies {
				w.wantExit(128 + int(syscall.SIGKILL))
				if n := w.received("unread"); n > 0 {
					t.Errorf("the handler received %d requests", n)
				}
			} else {
				w.wantExit(0)
			}
		})
	}
}
