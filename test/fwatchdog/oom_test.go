package fwatchdog_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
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

//test:slow
func TestSecondOOMKillLimitsRequests(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	exhaust := func(w *limitedWatchdog, _ string) {
		if r, err := client.Get("http://" + w.handler + "/take?mib=400"); err == nil { // on top of what it has kept
			r.Body.Close()
			w.t.Fatal("the handler has survived")
		}
	}
	killAll := func(w *limitedWatchdog, _ string) {
		pids, _ := w.cgroup.Processes()
		for _, pid := range append([]int{w.Pid()}, pids...) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	}
	killContainer := func(w *limitedWatchdog, tmp string) {
		if !hasCgroup2() { // there is no memory.oom.group
			writeFile(w.t, fmt.Sprintf("/proc/%d/oom_score_adj", w.Pid()), "1000")
		}
		w.keep(100)
		eventually(w.t, "fwatchdog has noted the requests", func() bool {
			notes, _ := filepath.Glob(filepath.Join(tmp, ".fwatchdog-*"))
			if len(notes) == 0 {
				return false
			}
			text, _ := os.ReadFile(notes[0])
			return strings.Contains(string(text), `"several":true`)
		})
		exhaust(w, tmp)
	}
	forceRestart := func(w *limitedWatchdog, tmp string) {
		w.keep(100)
		began := time.Now()
		eventually(w.t, "fwatchdog has had time for a note", func() bool { return time.Since(began) > 2*time.Second })
		killAll(w, tmp)
	}
	for name, c := range map[string]struct {
		env      string
		kill     func(w *limitedWatchdog, tmp string)
		survives bool
		oomGroup bool
		limit    float64
	}{
		"handler_restart":     {env: "handler_restart=true", kill: exhaust, survives: true, limit: 1},
		"fwatchdog exits":     {env: "handler_restart=false", kill: exhaust, limit: 1},
		"fwatchdog is killed": {env: "handler_restart=false", kill: killContainer, oomGroup: hasCgroup2(), limit: 1},
		"max_memory=off":      {env: "max_memory=off", kill: exhaust},
		"a local replica":     {env: "WEIR_REPLICA=1", kill: exhaust},
		"docker kill":         {env: "handler_restart=false", kill: forceRestart},
		"a pod's shell ends":  {env: "KUBERNETES_SERVICE_HOST=127.0.0.1", kill: killAll},
	} {
		t.Run(name, func(t *testing.T) {
			group := newCgroup(t, cgroup.Limits{Memory: 128 << 20, OOMGroup: c.oomGroup})
			tmp := t.TempDir()
			env := []string{"mode=http", "fprocess=" + child(t, "hog"), "max_memory=", "exec_timeout=10m", "write_timeout=10m",
				"TMPDIR=" + tmp, fmt.Sprint("port=", programtest.FreePort(t)), c.env}
			run := func() *limitedWatchdog {
				return &limitedWatchdog{startCommand(t, group.Command(fwatchdogPath(t)), env...).ready(), group}
			}
			w := run()
			// Two routes, because the guard may charge the first with its kill.
			paths := []string{"/wait?", "/take?kib=1&"}
			for kills, path := range paths {
				wantBody(t, w.do("GET", "/kept", ""), "0")
				if limit := w.metric(contract.MetricOOMLimit); limit != 0 {
					t.Fatalf("after %d kills, the limit is %v", kills, limit)
				}
				for range 2 {
					w.begin("GET", path+"file="+filepath.Join(tmp, "missing"), "")
				}
				w.waitMetric(contract.MetricInFlight, 2)
				w.waitMetric(heldMetric, 0)
				began := time.Now()
				eventually(t, "a further kill is not the same one", func() bool { return time.Since(began) > time.Second })
				c.kill(w, tmp)
				if c.survives {
					w.waitMetric(contract.MetricOOMKills, float64(kills+1))
					continue
				}
				eventually(t, "fwatchdog has ended", w.Exited)
				w = run()
			}
			w.waitMetric(contract.MetricOOMLimit, c.limit)
			if c.limit == 0 {
				return
			}
			w.WaitLog("running one request at a time, and more as they fit")
			w.waitMetric(contract.MetricSuggestedInflight, 1)
			eventually(t, "small requests have ended the limit", func() bool {
				for _, path := range paths {
					wantStatus(t, w.do("GET", path+"file="+tmp, ""), 200)
				}
				return strings.Contains(w.Log.String(), "the limit after the OOM kills has ended")
			})
			w.waitMetric(contract.MetricOOMLimit, 0)
			w.Signal(syscall.SIGTERM)
			w.wantExit(0)
			if notes, _ := filepath.Glob(filepath.Join(tmp, ".fwatchdog-*")); len(notes) > 0 {
				t.Errorf("the stop has left %v", notes)
			}
		})
	}
}
