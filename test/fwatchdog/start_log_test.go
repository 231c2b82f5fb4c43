package fwatchdog_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestLogKeepsSecrets(t *testing.T) {
	t.Parallel()
	result := storage.ID{Nonce: storage.Nonce{1}, Seq: 1}.String()
	const arguments = " --api-key 'a hunter2' postgres://u:hunter2@db"
	for name, env := range map[string][]string{
		"text":    {"mode=http", "fprocess=sh -c 'exec " + child(t, "http") + "'" + arguments},
		"json":    {"mode=http", "fprocess=sh -c 'exec " + child(t, "http") + "'" + arguments, "log_format=json"},
		"classic": {"mode=classic", "fprocess=sh -c 'sleep 100'" + arguments, "exec_timeout=50ms", "write_debug=true"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := start(t, append(env, "log_callid=true")...).ready()
			w.do("GET", "/async-call/"+result+"?token=hunter2&page=2", "", "X-Call-Id: "+result)
			w.WaitLog("token=…&page=2")
			w.Signal(sigterm)
			w.wantExit(0)
			if log := w.FinalLog(); strings.Contains(log, "hunter2") || strings.Contains(log, result) || !strings.Contains(log, "--api-key … postgres://u:…@db") {
				t.Error(log)
			}
		})
	}
}

func TestStartErrorsKeepSecrets(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("hunter2", 20) // errors shorten a value
	for _, setting := range []string{"upstream_url=http://u:" + long + "@127.0.0.1:1", "fprocess=app --token hunter2 'open"} {
		w := startCommand(t, exec.Command(fwatchdogPath(t), "app", "--key", "hunter2"), "mode=http", setting)
		w.wantExit(1)
		if log := w.FinalLog(); strings.Contains(log, "hunter2") {
			t.Error(log)
		}
	}
}

func TestStartShowsWhatIsInEffect(t *testing.T) {
	t.Parallel()
	for env, want := range map[string]string{
		"mode=streaming":                   "Timeouts: read: 30s write: 30s hard: 30s health: ",
		"mode=classic":                     "Timeouts: read: 30s write: 30s hard: 0s health: ",
		"exec_timeout=0":                   "Timeouts: read: 0s write: 0s hard: 0s health: ",
		"exec_timeout=10m read_timeout=5s": "Timeouts: read: 5s write: 0s hard: 10m0s health: ",
		"write_timeout=1m":                 "Timeouts: read: 0s write: 1m0s hard: 0s health: ",
		"max_inflight=-1":                  "Limits: max_inflight=0 max_queue=0\n",
		"max_inflight=auto:8":              "Limits: max_inflight=auto:8 max_queue=0\n",
		"max_inflight=2 max_queue=5":       "Limits: max_inflight=2 max_queue=5 queue_timeout=30s\n",
	} {
		w := start(t, append(strings.Fields(env), "fprocess=cat")...)
		if log := w.LogUpTo("Listening on port"); !strings.Contains(log, want) {
			t.Errorf("%s: want %q in\n%s", env, want, log)
		}
	}
}

func TestMissingCommandExplainsEntrypoint(t *testing.T) {
	t.Parallel()
	const advice = `docker inspect -f 'ENTRYPOINT ["fwatchdog", "-wrap", `
	bare := func(env ...string) *fwatchdog { return startCommand(t, exec.Command(fwatchdogPath(t), "--"), env...) }
	for _, mode := range []string{"mode=", "mode=http"} {
		w := bare(mode, "upstream_url=")
		w.wantExit(1)
		if log := w.FinalLog(); !strings.Contains(log, advice) {
			t.Errorf("%s: %s", mode, log)
		}
	}
	bare("mode=http", "upstream_url=unix://"+t.TempDir()+"/s").WaitLog(advice)
	if log := bare("fprocess=cat").LogUpTo("Listening on port"); strings.Contains(log, advice) {
		t.Error(log)
	}
}
