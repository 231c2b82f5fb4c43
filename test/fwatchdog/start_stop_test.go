package fwatchdog_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// fwatchdog exits with the code that a container runtime expects and says why.
// wantExit checks that it leaves no lock file.
func TestExitCodes(t *testing.T) {
	dir := t.TempDir()
	plain, script := filepath.Join(dir, "plain"), filepath.Join(dir, "script")
	writeFile(t, script, "#!/no/such/interpreter\n")
	writeFile(t, plain, "")
	if err := syscall.Chmod(plain, 0o644); err != nil {
		t.Fatal(err)
	}
	taken, err := net.Listen("tcp", ":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { taken.Close() })
	port := strconv.Itoa(taken.Addr().(*net.TCPAddr).Port)
	wrong := []string{
		"read_timeout=soon", "write_timeout=0", "exec_timeout=-5s", "max_inflight=many", "WATCHDOG_MAX_QUEUE=-1", "WATCHDOG_QUEUE_TIMEOUT=-1s", "suppress_lock=perhaps",
		"log_buffer_size=1MB?", "WATCHDOG_LOG_FORMAT=xml", "ready_path=no-slash", "upstream_url=gopher://x", "WATCHDOG_MAX_MEMORY=120%", "WATCHDOG_MIN_DISK=-1",
	}
	for name, c := range map[string]struct {
		env  []string
		code int
		log  []string
	}{
		"wrong settings":         {append(wrong, "mode=http", "fprocess=cat"), 1, wrong},
		"wrong mode":             {[]string{"mode=afterburn", "fprocess=cat"}, 1, []string{"mode=afterburn"}},
		"no fprocess":            {[]string{"mode=streaming"}, 1, []string{"fprocess="}},
		"port in use":            {[]string{"fprocess=cat", "port=" + port}, 1, []string{"=" + port}},
		"metrics port in use":    {[]string{"fprocess=cat", "metrics_port=" + port}, 1, []string{"=" + port}},
		"program not found":      {[]string{"mode=http", "fprocess=no-such-program x"}, 127, []string{"=no-such-program"}},
		"program not executable": {[]string{"mode=http", "fprocess=" + plain}, 126, []string{"=" + plain}},
		"program is a directory": {[]string{"mode=http", "fprocess=" + dir}, 126, []string{"=" + dir}},
		"interpreter not found":  {[]string{"mode=http", "fprocess=" + script}, 126, []string{"=/no/such/interpreter"}},
		"handler exits with 0":   {[]string{"mode=http", "fprocess=sh -c 'exit 0'"}, 0, nil},
		"handler exits with 42":  {[]string{"mode=http", "fprocess=sh -c 'exit 42'"}, 42, []string{"exit status=42"}},
		"handler exits with 255": {[]string{"mode=http", "fprocess=sh -c 'exit 255'"}, 255, nil},
		"handler is killed":      {[]string{"mode=http", "fprocess=sh -c 'kill -KILL $$'"}, 128 + 9, []string{"signal=killed"}},
		"handler crashes":        {[]string{"mode=http", "fprocess=sh -c 'kill -SEGV $$'"}, 128 + 11, nil},
		"child outlives handler": {[]string{"mode=http", "fprocess=sh -c '(sleep 0.1 &); exit 7'"}, 7, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := start(t, c.env...)
			w.wantExit(c.code)
			for _, text := range c.log { // a name and a value that are in one line
				name, value, _ := strings.Cut(text, "=")
				if w.logLines(name, value) == 0 {
					t.Errorf("no line of the log contains %q and %q", name, value)
				}
			}
		})
	}
}

// -version and -run-healthcheck work without settings.
func TestFlags(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run := func(flag string) (int, string) {
		cmd := exec.Command(fwatchdogPath(t), flag)
		cmd.Env = []string{"TMPDIR=" + dir, "port=0"} // at which nothing listens
		out, _ := cmd.CombinedOutput()
		return cmd.ProcessState.ExitCode(), string(out)
	}
	if code, out := run("--version"); code != 0 || !strings.Contains(out, programtest.Version) || !strings.Contains(out, programtest.Commit) {
		t.Errorf("--version: %d %q", code, out)
	}
	if code, out := run("-run-healthcheck"); code != 1 || out != "unable to find lock file.\n" {
		t.Errorf("-run-healthcheck without a lock file: %d %q", code, out)
	}
	writeFile(t, filepath.Join(dir, ".lock"), "")
	if code, out := run("-run-healthcheck"); code != 0 || out != "" {
		t.Errorf("-run-healthcheck with a lock file: %d %q", code, out)
	}
	if code, out := run("-no-such-flag"); code == 0 || strings.Contains(out, "goroutine") {
		t.Errorf("unknown flag: %d %q", code, out)
	}
}

// A second fwatchdog, which a health check may start by mistake, leaves the lock file of the
// first one alone. That of a killed one is replaced.
func TestLockFileOfAnother(t *testing.T) {
	t.Parallel()
	first := start(t, "fprocess=cat").ready()
	tmp := "TMPDIR=" + first.Dir
	_, port, _ := net.SplitHostPort(first.Addr)
	if code := start(t, "fprocess=cat", tmp, "port="+port).Wait(); code != 1 {
		t.Errorf("exit code %d with the port of another fwatchdog", code)
	}
	second := start(t, "fprocess=cat", tmp).ready()
	second.WaitLog("belongs to another")
	second.Signal(sigterm)
	second.Wait()
	if _, err := os.Stat(first.lockFile()); err != nil {
		t.Error(err)
	}
	first.Kill()
	third := start(t, "fprocess=cat", tmp).ready()
	third.Signal(sigterm)
	third.Wait()
	if _, err := os.Stat(first.lockFile()); err == nil {
		t.Error("the lock file remains")
	}
}

// fwatchdog is ready when the handler listens. Requests that come earlier wait, as
// many as may run and wait at once, or 1000 without a limit.
//
//test:slow
func TestRequestsBeforeTheHandlerListens(t *testing.T) {
	for name, c := range map[string]struct {
		env     []string
		waiting int
	}{
		"a queue":  {[]string{"max_inflight=2", "max_queue=3"}, 5},
		"no limit": {nil, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gate := filepath.Join(t.TempDir(), "gate")
			w := start(t, append(c.env, "mode=http", "fprocess="+child(t, "http"), "GATE="+gate, "exec_timeout=1h", "write_timeout=1h", "read_timeout=1h")...)
			w.waitStatus("/_/health", 200)
			const over = 3
			var served, rejected atomic.Int64
			done := make(chan error)
			for range c.waiting + over {
				early := w.send(rawHead("GET", "/status", "early", "Connection: close"))
				go func() {
					r, err := early.next()
					switch {
					case err == nil && r.StatusCode == 200:
						served.Add(1)
					case err == nil && r.StatusCode == 503 && r.Header.Get("X-Watchdog-Reject") == "queue" && r.Header.Get("Retry-After") != "":
						rejected.Add(1)
					case err == nil:
						err = fmt.Errorf("status %d %q", r.StatusCode, r.body)
					}
					done <- err
				}()
			}
			for range over {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			if served.Load() != 0 || w.status("/_/ready") != 503 {
				t.Error("fwatchdog is ready before the handler listens")
			}
			writeFile(t, gate, "")
			for range c.waiting {
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
			if served.Load() != int64(c.waiting) || rejected.Load() != over {
				t.Errorf("%d requests served and %d rejected, want %d and %d", served.Load(), rejected.Load(), c.waiting, over)
			}
			w.ready()
		})
	}
}

// If the handler never listens, fwatchdog is not ready and requests time out.
func TestHandlerNeverListens(t *testing.T) {
	t.Parallel()
	w := start(t, "mode=http", "fprocess="+child(t, "http")+" sleep 1h", "exec_timeout=200ms")
	w.waitStatus("/_/health", 200)
	if r := w.do("POST", "/", "x"); r.StatusCode != 503 && r.StatusCode != 504 {
		t.Errorf("status %d %q, want 503 or 504", r.StatusCode, r.body)
	}
	if got := w.status("/_/ready"); got != 503 {
		t.Errorf("/_/ready returns %d, want 503", got)
	}
	w.Signal(sigterm)
	w.wantExit(0)
}

// When the handler exits, running and waiting requests receive a 502, the last
// lines of the handler are logged, and fwatchdog exits with the same code.
//
//test:slow
func TestHandlerExits(t *testing.T) {
	for _, c := range []struct {
		method, path string
		code         int
	}{
		{"POST", "/exit?code=0", 0},
		{"GET", "/exit?code=3", 3},
		{"POST", "/shout?code=7&n=3000", 7},
		{"PUT", "/hang", 128 + 9}, // is killed
	} {
		t.Run(c.path, func(t *testing.T) {
			t.Parallel()
			w := startHTTP(t, "max_inflight=2", "max_queue=3", "exec_timeout=1h", "write_timeout=1h", "read_timeout=1h")
			wantStatus(t, w.do("GET", "/status", ""), 200)
			running := w.begin("GET", "/hang", "", "X-Id: running")
			w.waitReceived("running")
			last := w.send(rawHead(c.method, c.path, "last", "Transfer-Encoding: chunked"))
			w.waitMetric("http_requests_in_flight", 2)
			var waiting []*conn
			for _, raw := range []string{rawHead("GET", "/status", "waiting"), rawPost("/echo", "waiting", "hello"), rawPost("/echo", "waiting", numbered(1<<20))} {
				waiting = append(waiting, w.send(raw))
			}
			w.waitMetric("watchdog_queue_depth", 3)
			last.write("0\r\n\r\n") // the handler exits when it has the whole request
			if c.path == "/hang" {
				w.waitReceived("last")
				for _, p := range programtest.Descendants(w.Pid()) {
					p.Kill()
				}
			}
			wantFailed(t, last.response(), 502)
			wantFailed(t, running.response(), 502)
			for _, w := range waiting {
				wantError(t, w.response(), 502)
			}
			w.wantExit(c.code)
			if n := w.received("waiting"); n > 0 {
				t.Errorf("the handler received %d waiting requests", n)
			}
			if n := w.logLines("last words"); c.code == 7 && n != 3000 {
				t.Errorf("the log has %d of the handler's last 3000 lines", n)
			}
		})
	}
}
