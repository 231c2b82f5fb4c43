package fwatchdog_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
)

// fillMemory is a command that reads an endless line.
const fillMemory = "tail /dev/zero"

func startWithLittleMemory(t *testing.T, mode, script string, env ...string) *fwatchdog {
	t.Helper()
	file := filepath.Join(t.TempDir(), "handler")
	writeFile(t, file, "echo 1000 >/proc/self/oom_score_adj\n"+script)
	return startCommand(t, newCgroup(t, cgroup.Limits{Memory: 64 << 20}).Command(fwatchdogPath(t)), append(env, "mode="+mode, "fprocess=sh "+file)...)
}

//test:slow
func TestOOMKillIsNamed(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	const named = "killed the handler because it is out of memory (OOM kill): raise"
	t.Run("behind a wrapper", func(t *testing.T) {
		w := startWithLittleMemory(t, "http", fillMemory+"; exit $?")
		w.wantExit(137)
		w.WaitLog(named)
		w.WaitLog("handler exited: exit status 137 (out of memory)")
	})
	t.Run("wake-up", func(t *testing.T) {
		first := filepath.Join(t.TempDir(), "first")
		w := startWithLittleMemory(t, "http", fmt.Sprintf("mkdir %s && exec %s\nexec %s", first, child(t, "http"), fillMemory), "handler_idle_timeout=50ms")
		w.WaitLog("the handler sleeps")
		if r := w.do("GET", "/", ""); r.StatusCode != 502 || !strings.Contains(r.body, "signal: killed (out of memory)") {
			t.Errorf("%d %q", r.StatusCode, r.body)
		}
		w.WaitLog(named)
	})
	t.Run("process for each request", func(t *testing.T) {
		w := startWithLittleMemory(t, "serializing", `read -r command; eval "$command"`).ready()
		for _, c := range [][2]string{{"exec " + fillMemory, "signal: killed (out of memory)"}, {"kill -KILL $$", "signal: killed"}} {
			if r := w.do("POST", "/", c[0]); r.StatusCode != 500 || r.body != c[1] {
				t.Errorf("%s: %d %q, want %q", c[0], r.StatusCode, r.body, c[1])
			}
		}
		if n := w.logLines("OOM kill"); n != 1 {
			t.Errorf("%d lines name an OOM kill, want 1", n)
		}
	})
	t.Run("with the requests", func(t *testing.T) {
		w := startWithLittleMemory(t, "streaming", `read -r command; eval "$command"; cat >/dev/null`).ready()
		w.do("POST", "/photos/7", "exec "+fillMemory+"\n"+strings.Repeat("x", 3<<20))
		w.WaitLog("limit the input with max_body. 1 request was running: 1 of POST /photos/* with 3.0 MiB")
	})
	t.Run("worker, and then SIGKILL from elsewhere", func(t *testing.T) {
		w := startWithLittleMemory(t, "http", fillMemory+"; exec "+child(t, "http")).ready()
		eventually(t, "the kill is logged", func() bool {
			return w.status("/") == 200 && strings.Contains(w.Log.String(), "killed a process in fwatchdog's cgroup")
		})
		w.waitProcesses(1)[0].Kill()
		w.wantExit(137)
		w.WaitLog("handler exited: signal: killed\n")
	})
}
