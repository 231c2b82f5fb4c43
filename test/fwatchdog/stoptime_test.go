package fwatchdog_test

import (
	"os/exec"
	"strings"
	"testing"
)

// noteServer holds /hang, and answers it only at its stop signal. It then needs SAVE_MS to save.
const noteServer = `const held = [];
require('http').createServer((q, r) => q.url == '/hang' ? (held.push(r), console.log('holding')) : r.end()).listen(process.env.PORT, '127.0.0.1');
process.on('SIGTERM', () => { held.forEach(r => r.end('stopped')); setTimeout(() => { console.log('saved'); process.exit() }, +process.env.SAVE_MS) })`

func startNoteServer(t *testing.T, env ...string) *fwatchdog {
	t.Helper()
	cmd := exec.Command(fwatchdogPath(t), "--", interpreter(t, "node"), "-e", noteServer)
	defaults := []string{"upstream_url=", "healthcheck_interval=", "shutdown_timeout=", "kill_grace="}
	return startCommand(t, cmd, append(defaults, env...)...).ready()
}

//test:slow
func TestLongRequestLeavesTheServerTimeToSave(t *testing.T) {
	t.Parallel()
	w := startNoteServer(t, "FLY_MACHINE_ID=1", "SAVE_MS=0", "max_inflight=1", "max_queue=1")
	running := w.begin("POST", "/hang", "")
	w.WaitLog("stdout: holding")
	waiting := w.begin("POST", "/hang", "")
	w.waitMetric("watchdog_queue_depth", 1)
	w.Signal(sigterm)
	w.wantExit(0)
	if r, err := running.result(); err != nil || r.body != "stopped" {
		t.Errorf("the running request: %+v, %v", r, err)
	}
	if r, err := waiting.result(); err != nil || r.StatusCode != 503 {
		t.Errorf("the waiting request: %+v, %v", r, err)
	}
	if log := w.FinalLog(); !strings.Contains(log, "stdout: saved") || strings.Contains(log, "shutdown_timeout of") {
		t.Errorf("the server has got its signal too late:\n%s", log)
	}
}

//test:slow
func TestServerWithoutWrapMaySaveForLongerThanKillGrace(t *testing.T) {
	t.Parallel()
	w := startNoteServer(t, "SAVE_MS=5500")
	w.Signal(sigterm)
	w.wantExit(0)
	if log := w.FinalLog(); !strings.Contains(log, "stdout: saved") {
		t.Errorf("the server has not saved:\n%s", log)
	}
}
