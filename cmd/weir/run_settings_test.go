package main_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestRunSetsSettingsVariablesAndLabels(t *testing.T) {
	t.Parallel()
	p := newRun(t, "-e", "mode=serializing", "--env", "WATCHDOG_CONTENT_TYPE=text/csv", "-e", "SECRET=a,b=c", "-e", "http_proxy=none",
		"-l", "weir/cors=true", "--label", "com.openfaas.scale.zero-duration=7m", "-l", "team=shop", "env").launchRun()
	r := p.get("/function/f")
	if r.check(t, http.StatusOK, "SECRET=a,b=c\n", "http_proxy=none\n"); r.Header.Get("Content-Type") != "text/csv" {
		t.Errorf("fwatchdog has not got its setting: %v", r.Header)
	}
	description := p.get("/system/function/f")
	if description.check(t, http.StatusOK, `"team":"shop"`); strings.Contains(description.text, "SECRET") {
		t.Errorf("the API shows a variable of the command: %s", description.text)
	}
	p.WaitLog("stops after 7m0s")
	p.WaitLog(`"http_proxy" is no setting of fwatchdog`)
}

func TestRunServesFilesWithoutCommand(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "static")
	p.Write("index.html", "Hello")
	p.launchRun().get("/function/f/").check(t, http.StatusOK, "Hello")
}

func TestRunRejectsWrongSettingsWithCode2(t *testing.T) {
	t.Parallel()
	p := newRun(t, "-e", "kill_grace=soon", "cat")
	if code := p.Launch().Wait(); code != 2 || !strings.Contains(p.Log.String(), `--env "kill_grace=soon": expected seconds`) {
		t.Errorf("exit code %d", code)
	}
}

func TestRunNamesItsFlagsInMessages(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "serializing", "-e", "exec_timeout=10ms", "sleep", "600").launchRun()
	p.get("/function/f").check(t, http.StatusGatewayTimeout, "--timeout of 10ms exceeded")
	p.WaitLog("--timeout of 10ms exceeded")
}

//test:slow
func TestRunReplacesPortInVariables(t *testing.T) {
	t.Parallel()
	newRun(t, "-e", "ADDRESS=127.0.0.1:$PORT", "sh", "-c", "exec "+fixedServer(t)+" $ADDRESS").launchRun().get("/function/f").check(t, http.StatusOK)
}

// A server need not say that its port is taken, or may say so on stdout or in another language.
//
//test:slow
func TestRunNamesItsPortToSilentServer(t *testing.T) {
	t.Parallel()
	newRun(t, "--start-timeout", "1s", "sleep", "600").launchRun().get("/function/f").check(t, http.StatusServiceUnavailable, "weir run with --port")
}

func TestRunNamesItsPortToServerThatComplainsOnStdout(t *testing.T) {
	t.Parallel()
	own := fmt.Sprint(programtest.FreePort(t))
	p := newRun(t, "--port", own, "sh", "-c", "echo Port "+own+" was already in use; exit 1").launchRun()
	p.get("/function/f").check(t, http.StatusServiceUnavailable, "weir run with --port")
}

// newLoadingServer prepares a server that opens its port when the file listen exists. All its paths fail until the file loaded exists.
func newLoadingServer(t *testing.T, flags ...string) *program {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	p := newRun(t, append(flags, "--ready-path", "/health", "python3", "server.py")...)
	p.Write("server.py", `import http.server, os, time
class H(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if os.path.exists("loaded") else 503)
        self.end_headers()
    do_POST = do_GET
while not os.path.exists("listen"): time.sleep(0.05)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), H).serve_forever()
`)
	return p
}

//test:slow
func TestRunHoldsPostUntilReadyPathSucceeds(t *testing.T) {
	t.Parallel()
	p := newLoadingServer(t).launchRun()
	p.Write("listen", "")
	var sending sync.WaitGroup
	sending.Go(func() { p.request("POST", "/function/f/job", "").check(t, http.StatusOK) })
	p.Until("the path has failed twice", func() bool { return strings.Count(p.Log.String(), `/health HTTP/1.1" 503`) >= 2 })
	p.Write("loaded", "")
	sending.Wait()
}

//test:slow
func TestRunExplainsServerThatLoadsTooLong(t *testing.T) {
	t.Parallel()
	p := newLoadingServer(t, "--start-timeout", "1s").launchRun()
	p.get("/function/f").check(t, http.StatusServiceUnavailable, "has opened no port")
	p.Until("the summary names the closed port", func() bool {
		return strings.Contains(p.get("/system/function/f").text, "no replica can start: the program has opened no port")
	})
	p.Write("listen", "")
	p.Until("a request fails for the path", func() bool {
		return strings.Contains(p.get("/function/f").text, "/health has not returned 200 yet after 1s (last status: 503). If it needs more time, raise --start-timeout")
	})
	p.Until("the status says that the server listens", func() bool { // its summary follows at the autoscaler's next decision
		status := p.get("/system/function/f").text
		return strings.Contains(status, "NotReady") && !strings.Contains(status, "NotListening") && !strings.Contains(status, "opened no port")
	})
	p.Write("loaded", "")
	p.Until("the server is ready", func() bool { return !strings.Contains(p.get("/system/function/f").text, "has not returned") })
	p.get("/function/f").check(t, http.StatusOK)
}

// The server also opens its port only after the start timeout.
//
//test:slow
func TestRunAdvisesURLForServerThatChecksItsHost(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("python3 is not installed")
	}
	const server = `import http.server, os, time
class H(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        known = (self.headers["Host"], self.headers["X-Forwarded-Proto"]) == ("shop.example", "https")
        self.send_response(200 if known or self.path != "/up" else 400)
        self.end_headers()
while not os.path.exists("listen"): time.sleep(0.05)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), H).serve_forever()
`
	p := newRun(t, "--start-timeout", "1s", "--ready-path", "/up", "python3", "-c", server).launchRun()
	p.get("/function/f").check(t, http.StatusServiceUnavailable, "has opened no port")
	p.Write("listen", "")
	p.Until("a request fails for the status", func() bool {
		return strings.Contains(p.get("/function/f").text, "(last status: 400). Correct --ready-path")
	})

	p = newRun(t, "--ready-path", "https://shop.example/up", "python3", "-c", server)
	p.Write("listen", "")
	p.launchRun().get("/function/f").check(t, http.StatusOK)
}
