package fwatchdog_test

import (
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// startWrapped starts fwatchdog -wrap before a Node program, which finds that port in NAMED.
func startWrapped(t *testing.T, source string, env ...string) *fwatchdog {
	t.Helper()
	const serve = `const named = process.env.NAMED, serve = (body, ...at) => require('http').createServer((q, r) => r.end(body)).listen(...at);`
	port := strconv.Itoa(programtest.FreePort(t))
	cmd := exec.Command(fwatchdogPath(t), "-wrap", port+"/tcp", "--", interpreter(t, "node"), "-e", serve+source)
	return startCommand(t, cmd, append([]string{"upstream_url=", "NAMED=" + port}, env...)...)
}

//test:slow
func TestWrapUsesOnlyItsPort(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "127.0.0.2", "::1"} {
		t.Run(host, func(t *testing.T) {
			t.Parallel()
			l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
			if err != nil {
				t.Skip(err)
			}
			l.Close()
			inner := strconv.Itoa(programtest.FreePort(t))
			w := startWrapped(t, `serve('inner', process.env.PORT, '127.0.0.1').on('connection', () => console.log('inner', 'port used'))
				.on('listening', () => serve('front, PORT=' + process.env.PORT, named, process.env.HOST))`, "PORT="+inner, "HOST="+host)
			w.waitStatus("/_/health", 200)
			wantBody(t, w.do("GET", "/", ""), "front, PORT="+inner)
			if strings.Contains(w.FinalLog(), "inner port used") {
				t.Error("fwatchdog has connected to another port")
			}
		})
	}
}

func TestWrapLeavesLogAndPORTAlone(t *testing.T) {
	t.Parallel()
	w := startWrapped(t, `console.error('PORT is', process.env.PORT); serve('', named, '127.0.0.1')`).ready()
	w.WaitLog("\nPORT is undefined\n")
	w.WaitLog("read: 0s write: 0s hard: 0s")
}

//test:slow
func TestWrapNamesThePortThatIsOpen(t *testing.T) {
	t.Parallel()
	other := strconv.Itoa(programtest.FreePort(t))
	w := startWrapped(t, `serve('', `+other+`, '127.0.0.1')`)
	w.WaitLog("use -wrap " + other + "\n")
	wantStatus(t, w.do("GET", "/_/ready", ""), 503)
}

//test:slow
func TestWrapGivesTheServerTheTimeOfRequests(t *testing.T) {
	const slow = `process.on('SIGTERM', () => setTimeout(() => process.exit(3), 5500)); serve('', named, '127.0.0.1')` // kill_grace is 5s
	for setting, code := range map[string]int{"shutdown_timeout=1h": 3, "kill_grace=10ms": 137, "shutdown_timeout=1ms": 137} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			source := slow
			if code == 137 {
				source = strings.Replace(slow, "5500", "1e9", 1)
			}
			w := startWrapped(t, source, setting).ready()
			w.Signal(sigterm)
			w.wantExit(code)
		})
	}
}

// The server exits only when its connections have closed.
func TestWrapEndsStreamsBeforeItKills(t *testing.T) {
	t.Parallel()
	const server = `const server = require('http').createServer((q, r) => r.writeHead(200, {'content-type': 'text/event-stream'}).write('data: 1\n\n'));
		server.listen(named, '127.0.0.1'); process.on('SIGTERM', () => server.close())`
	programtest.WithGrowingTimeout(t, func(timeout time.Duration) bool {
		w := startWrapped(t, server, "shutdown_timeout="+timeout.String()).ready()
		if _, err := w.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n").in.ReadString('1'); err != nil {
			t.Fatal(err)
		}
		w.waitMetric("http_requests_in_flight", 1)
		w.Signal(sigterm)
		w.Wait()
		if w.logLines("stopping the handler, so that it can end them") == 0 { // the timeout came before the signal
			return false
		}
		w.wantExit(0)
		return true
	})
}

func TestWrappedServerSleepsAndWakes(t *testing.T) {
	t.Parallel()
	w := startWrapped(t, `serve('app', named, '127.0.0.1')`, "handler_idle_timeout=500ms", "awake_while_busy=false").ready()
	w.waitAsleep()
	wantBody(t, w.do("GET", "/", ""), "app")
	w.waitAsleep()
	w.Signal(sigterm)
	w.wantExit(0) // and not with the code of the last sleep
}
