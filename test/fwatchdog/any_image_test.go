package fwatchdog_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// startArgs starts fwatchdog -- command, without mode and upstream_url.
func startArgs(t testing.TB, dir string, command []string, env ...string) *fwatchdog {
	t.Helper()
	cmd := exec.Command(fwatchdogPath(t), append([]string{"--"}, command...)...)
	cmd.Dir = dir
	return startCommand(t, cmd, append([]string{"upstream_url="}, env...)...)
}

//test:slow
func TestRealServersNeedNoVariables(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "index.html"), "app")
	writeFile(t, filepath.Join(dir, "app.py"), "def app(env, start):\n    start('200 OK', [])\n    return [b'app']\n")
	const node = `const serve = (body, ...at) => require('http').createServer((q, r) => r.end(body)).listen(...at);`
	for name, c := range map[string]struct {
		command []string
		log     string
	}{
		"gunicorn":        {[]string{"gunicorn", "app:app"}, ""},
		"gunicorn daemon": {[]string{"gunicorn", "--daemon", "--bind", "127.0.0.1:0", "app:app"}, ""},
		"http.server":     {[]string{"python3", "-m", "http.server", "--bind", "127.0.0.1", "0"}, ""},
		"node":            {[]string{"node", "-e", node + `serve('app', process.env.PORT)`}, ""},
		"node at ::1":     {[]string{"node", "-e", node + `serve('app', 0, '::1')`}, "at [::1]:"},
		"debugger and metrics first": {[]string{"node", "--inspect=127.0.0.1:0", "-e",
			node + `serve('# TYPE up gauge\n', 0, '127.0.0.1').once('request', () => serve('app', 0, '127.0.0.1'))`}, "(debugger). To choose another port, set upstream_url"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if l, err := net.Listen("tcp", "[::1]:0"); err == nil {
				l.Close()
			} else if strings.Contains(name, "::1") {
				t.Skip(err)
			}
			if strings.Contains(name, "daemon") && runtime.GOOS != "linux" {
				t.Skip("needs a subreaper")
			}
			c.command[0] = interpreter(t, c.command[0])
			w := startArgs(t, dir, c.command)
			w.waitStatus("/_/health", 200)
			wantBody(t, w.do("GET", "/", ""), "app") // waits for the handler
			w.ready().WaitLog(c.log)
			w.Signal(sigterm)
			w.wantExit(0)
		})
	}
}

// Whoever listens on PORT gets the requests, so a program that asks the kernel for any port must not get that one.
func TestPORTIsNoEphemeralPort(t *testing.T) {
	t.Parallel()
	var first, last, port int
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if _, err := fmt.Sscan(string(text), &first, &last); err != nil || last > 60999 {
		t.Skipf("needs the ephemeral ports of Linux, not %q", text)
	}
	w := startArgs(t, "", []string{"sh", "-c", "LISTEN=127.0.0.1:$PORT exec " + child(t, "http")}).ready()
	_, rest, _ := strings.Cut(w.LogUpTo("waiting for the port"), "PORT=")
	if _, err := fmt.Sscanf(rest, "%d", &port); err != nil || port >= first && port <= last {
		t.Errorf("PORT is %d (%v), and the kernel gives out %d to %d", port, err, first, last)
	}
}

// Another container of the pod shares the network, but its ports are not the handler's.
func TestPortOfAGrandchild(t *testing.T) {
	t.Parallel()
	gate := filepath.Join(t.TempDir(), "gate")
	w := start(t, "mode=http", "upstream_url=", "fprocess=sh -c '"+child(t, "http")+"; true'", "GATE="+gate)
	w.WaitLog("Forking")
	start(t, "fprocess=cat").ready()
	writeFile(t, gate, "")
	w.ready().WaitLog("forwarding requests to the handler at " + w.handler + "\n")
}

func TestHandlerChangesToPORT(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(programtest.FreePort(t))
	w := startArgs(t, "", []string{interpreter(t, "node"), "-e", `const http = require('http');
		http.createServer((q, r) => {
			if (q.url == '/open') http.createServer((q, r) => r.end()).listen(process.env.PORT, '127.0.0.1');
			r.writeHead(404).end();
		}).listen(0, '127.0.0.1')`}, "PORT="+port).ready()
	wantStatus(t, w.do("GET", "/open", ""), 404)
	w.waitStatus("/", 200)
	w.WaitLog("127.0.0.1:" + port + "; it also listens on")
}

func TestHandlerWantsThePortOfTheWatchdog(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(programtest.FreePort(t))
	w := startArgs(t, "", []string{child(t, "http")}, "port="+port, "PORT="+port, "LISTEN=:"+port)
	if w.Wait() == 0 || w.logLines("cannot listen on "+port, "$PORT", "metrics_port") != 1 || w.logLines("PORT="+port) != 0 {
		t.Error("fwatchdog does not fail with advice, or offers its own port")
	}
}

func TestUpstreamIsTheMetricsPort(t *testing.T) {
	t.Parallel()
	port := strconv.Itoa(programtest.FreePort(t))
	w := start(t, "mode=http", "metrics_port="+port, "upstream_url=http://0.0.0.0:"+port)
	w.wantExit(1)
	w.WaitLog("send requests to itself")
}

//test:slow
func TestNotReadyWithoutProgram(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"streaming", "serializing", "classic"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			program := filepath.Join(t.TempDir(), "program")
			w := startArgs(t, "", []string{program}, "mode="+mode)
			wantProbesToFail := func(reason string) {
				t.Helper()
				programtest.WaitFor(t, "probes fail", func() error {
					if w.status("/_/health") != 200 {
						return fmt.Errorf("not alive")
					}
					if r := w.do("GET", "/_/ready", ""); r.StatusCode != 503 || !strings.Contains(r.body, reason) {
						return fmt.Errorf("%d %s", r.StatusCode, r.body)
					}
					return nil
				})
				probe := exec.Command(fwatchdogPath(t), "-run-healthcheck")
				probe.Env = []string{"TMPDIR=" + w.Dir, "port=0"} // only the files
				if out, err := probe.CombinedOutput(); err == nil || !strings.Contains(string(out), reason) {
					t.Errorf("exec probe: %q, %v", out, err)
				}
			}
			wantProbesToFail("command not found")
			if mode != "streaming" {
				return
			}
			writeFile(t, program, "#!/bin/sh\ncat\n")
			wantBody(t, w.ready().do("POST", "/", "x"), "x")
			if _, err := os.Stat(w.lockFile()); err != nil {
				t.Error(err)
			}
			writeFile(t, program, "#!/bin/sh\r\ncat\r\n")
			wantProbesToFail("CRLF")
			w.Signal(sigterm)
			w.wantExit(0)
		})
	}
}

func TestVariableOfTheApplication(t *testing.T) {
	t.Parallel()
	w := start(t, "fprocess=printenv log_level", "log_level=warn").ready()
	wantBody(t, w.do("GET", "/", ""), "warn\n")
	w.WaitLog(`warning: log_level="warn"`)
}

func TestLockFileProblemsAreWarnings(t *testing.T) {
	t.Parallel()
	occupied := t.TempDir()
	if err := os.MkdirAll(filepath.Join(occupied, ".lock", "x"), 0o755); err != nil {
		t.Fatal(err)
	}
	for dir, warning := range map[string]string{"/dev/null/x": "cannot write the lock file", occupied: "cannot remove an old lock file"} {
		w := start(t, "fprocess=cat", "TMPDIR="+dir).ready()
		wantBody(t, w.do("POST", "/", "x"), "x")
		w.WaitLog(warning)
	}
}
