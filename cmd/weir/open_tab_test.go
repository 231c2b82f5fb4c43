package main_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// closingServer saves when its connections have closed, and dies of a second signal. /events and /poll never end, and /hold
// ends when the file gate exists. The save waits while the file slow exists.
const closingServer = `const { existsSync } = require("fs"), version = process.env.VERSION;
const until = async (ok) => { while (!ok()) await new Promise((r) => setTimeout(r, 10)) };
const server = require("http").createServer(async (q, r) => {
	console.log("began", q.url);
	if (q.url == "/events") return r.writeHead(200, {"content-type": "text/event-stream"}).write("data: 1\n\n");
	if (q.url == "/poll") return;
	if (q.url == "/hold") await until(() => existsSync("gate"));
	r.setHeader("connection", "close").end(version);
}).listen(process.env.PORT, "127.0.0.1");
process.once("SIGTERM", () => {
	console.log("closing", version);
	server.close(async () => { await until(() => !existsSync("slow")); console.log("saved", version); process.exit() });
});`

func closingStack(version, settings string) string {
	return fmt.Sprintf("functions: {f: {fprocess: node app.js, environment: {mode: http, VERSION: %s, %s}}}\n", version, settings)
}

// longTimeouts make a test fail if a stop waits for one of them.
const longTimeouts = "exec_timeout: 1h, kill_grace: 1h"

func newClosingServer(t *testing.T, settings string, env ...string) *program {
	t.Helper()
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("node is not installed")
	}
	p := newLocal(t, closingStack("one", settings), env...)
	p.Write("app.js", closingServer)
	return p
}

// openTab opens an event stream without the Accept header of a browser.
func (p *program) openTab() {
	p.t.Helper()
	r, err := http.Get(p.URL + "/function/f/events")
	if err != nil {
		p.t.Fatal(err)
	}
	go func() {
		defer r.Body.Close()
		_, _ = io.Copy(io.Discard, r.Body)
	}()
}

func (p *program) reloadClosingServer(settings string) {
	p.Write("stack.yaml", closingStack("two", settings))
	p.Signal(syscall.SIGHUP)
	p.WaitLog("stack reloaded")
}

//test:slow
func TestOpenTabDoesNotStallAReload(t *testing.T) {
	t.Parallel()
	p := newClosingServer(t, longTimeouts)
	p.Launch().Ready()
	p.openTab()
	p.reloadClosingServer(longTimeouts)
	p.Until("the new version serves", func() bool { return p.get("/function/f").text == "two" })
	p.WaitLog("saved one")
}

// The old copy serves until its request from before the reload has ended. A poll that has begun meanwhile is cut.
//
//test:slow
func TestLongPollDoesNotStallAReload(t *testing.T) {
	t.Parallel()
	p := newClosingServer(t, longTimeouts)
	p.Launch().Ready()
	held := p.startGet("/function/f/hold")
	p.WaitLog("began /hold")
	p.reloadClosingServer(longTimeouts)
	p.waitDescription("the new version is waiting: the old replica f-1 serves on, because requests still run")
	poll := p.startGet("/function/f/poll")
	p.WaitLog("began /poll")
	p.Write("gate", "")
	if status := held(); status != http.StatusOK {
		t.Errorf("the request from before the reload has got %d", status)
	}
	p.Until("the new version serves", func() bool { return p.get("/function/f").text == "two" })
	p.WaitLog("saved one")
	p.ForceStop(syscall.SIGTERM) // weir has repeated the poll
	poll()
}

//test:slow
func TestWeirsStopWaitsForRequestsButNotForStreams(t *testing.T) {
	t.Parallel()
	p := newClosingServer(t, "shutdown_timeout: 1h, "+longTimeouts, "WEIR_SHUTDOWN_TIMEOUT=1h")
	p.Launch().Ready()
	p.openTab()
	held := p.startGet("/function/f/hold")
	p.WaitLog("began /hold")
	p.Signal(syscall.SIGTERM)
	p.WaitLog("shutting down")
	p.Write("gate", "")
	if status := held(); status != http.StatusOK {
		t.Errorf("the running request has got %d", status)
	}
	p.WaitLog("saved one")
	if code := p.Wait(); code != 0 || strings.Contains(p.Log.String(), "level=WARN") {
		t.Errorf("exit code %d, or a warning", code)
	}
}

//test:slow
func TestWeirInAContainerSignalsWhileRequestsGoOn(t *testing.T) {
	t.Parallel()
	unshare := []string{"--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if out, err := exec.Command("unshare", append(unshare, "true")...).CombinedOutput(); err != nil {
		t.Skipf("no PID namespace: %v: %s", err, out)
	}
	p := newClosingServer(t, "kill_grace: 1h", "FLY_MACHINE_ID=1")
	p.Binary = "unshare"
	p.Args = append(unshare, programtest.BuildWeir(t))
	p.Launch().Ready()
	p.openTab()
	held := p.startGet("/function/f/hold")
	p.WaitLog("began /hold")
	for pid, line := range p.Processes(programtest.BuildWeir(t)) {
		if strings.TrimSpace(line) == programtest.BuildWeir(t) {
			_ = syscall.Kill(pid, syscall.SIGTERM)
		}
	}
	p.WaitLog("so that it can save its data before the platform kills it")
	p.WaitLog("closing one")
	p.Write("gate", "")
	if status := held(); status != http.StatusOK {
		t.Errorf("the running request has got %d", status)
	}
	p.WaitLog("saved one")
	if code := p.Wait(); code != 0 {
		t.Errorf("exit code %d", code)
	}
}

//test:slow
func TestNextWeirLetsTheServerOfAKilledOneSave(t *testing.T) {
	t.Parallel()
	p := newClosingServer(t, longTimeouts)
	p.Write("app.js", strings.Replace(closingServer, `console.log("saved", version)`, `require("fs").writeFileSync("saved", "")`, 1)+
		`process.stdout.on("error", () => {})`)
	p.Write("slow", "")
	p.Launch().Ready()
	p.get("/function/f").check(t, http.StatusOK)
	p.Signal(syscall.SIGKILL)
	p.Wait()
	p.Launch().WaitLog("waiting for the programs of a killed weir")
	if err := os.Remove(filepath.Join(p.Dir, "slow")); err != nil {
		t.Fatal(err)
	}
	p.Ready()
	if _, err := os.Stat(filepath.Join(p.Dir, "saved")); err != nil {
		t.Errorf("the next weir is ready before the save: %v", err)
	}
}
