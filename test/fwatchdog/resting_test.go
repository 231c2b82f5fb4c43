package fwatchdog_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// holding returns the setting for hog.py, after some Python statements whose results it keeps.
func holding(t testing.TB, statements string) string {
	return fmt.Sprintf(`fprocess=%s -c 'import os, runpy, threading; %s; runpy.run_path("%s")'`, interpreter(t, "python3"), statements, child(t, "hog.py"))
}

// wantConcurrency sends small requests from four clients until 20 in a row are served.
func (w *fwatchdog) wantConcurrency(reason string) {
	w.t.Helper()
	eventually(w.t, "four clients are served at once", func() bool {
		l := &load{clients: 4, path: "/take?ms=10", want: "taken", reason: reason}
		l.run(w, func() bool { return l.served.Load() >= 20 })
		l.wantFair(w.t)
		return l.rejected.Load() == 0
	})
}

func (w *fwatchdog) ratio(resource string) float64 {
	return w.metric(`watchdog_resource_usage_ratio{resource="` + resource + `"}`)
}

// fill makes the hog keep so much that about this share of 256 MiB is used.
func (w *limitedWatchdog) fill(share float64) {
	w.t.Helper()
	w.keep(0)
	eventually(w.t, "the memory is free", func() bool { return w.ratio("memory") < 0.3 })
	w.keep(int(256 * (share - w.ratio("memory"))))
	eventually(w.t, "the memory is filled", func() bool { return w.ratio("memory") > share-0.02 })
}

//test:slow
func TestHandlerRestsNearMemoryLimit(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	for name, c := range map[string]struct {
		env            string
		earlier, stuck bool // a request runs before the memory is filled; /_/health fails
	}{
		"from the start":    {env: "stuck_timeout=100ms"},
		"after a request":   {env: "stuck_timeout=off", earlier: true},
		"because of a leak": {env: "stuck_timeout=100ms", earlier: true, stuck: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, c.env)
			if c.earlier {
				wantBody(t, w.do("GET", "/take", ""), "taken")
			}
			w.fill(0.92)
			if c.stuck {
				w.waitStatus("/_/health", 503)
				return
			}
			w.wantConcurrency("memory")
			wantStatus(t, w.do("GET", "/_/health", ""), 200)
		})
	}
}

// A threshold that is set does not rise. Its guard clears although usage never falls to 80 %.
//
//test:slow
func TestSetThresholdClearsAtRestingLevel(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "max_memory=90%")
	w.fill(0.92)
	w.WaitLog("threshold 90%: accepting one request at a time")
	if err := w.cgroup.SetMemory(280 * mib); err != nil { // 84 %
		t.Fatal(err)
	}
	w.WaitLog("accepting requests again")
	w.wantConcurrency("memory")
}

// The handler leaves 20 MiB, which four requests of 8 MiB would exceed.
//
//test:slow
func TestLargeRequestsAboveRestingLevel(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib})
	w.fill(0.92)
	l := &load{clients: 8, path: "/take?mib=8&ms=50", want: "taken", reason: "memory"}
	l.run(w.fwatchdog, func() bool { return l.served.Load() >= int64(programtest.Rounds(16, 16, 400)) })
	l.wantFair(t)
	if n := w.kills(); n > 0 {
		t.Errorf("the kernel killed %d processes", n)
	}
}

//test:slow
func TestHandlerRestsNearOtherLimits(t *testing.T) {
	t.Parallel()
	t.Run("threads", func(t *testing.T) {
		t.Parallel()
		w := startLimited(t, cgroup.Limits{Pids: 400}, "max_memory=off", "GOMAXPROCS=2",
			holding(t, "[threading.Thread(target=threading.Event().wait, daemon=True).start() for _ in range(360)]"))
		w.wantConcurrency("pids")
	})
	t.Run("descriptors", func(t *testing.T) {
		t.Parallel()
		w := startCommand(t, exec.Command("sh", "-c", `ulimit -Sn 512; exec "$0"`, fwatchdogPath(t)), "mode=http",
			holding(t, "[os.dup(2) for _ in range(470)]")).ready()
		w.wantConcurrency("fds")
		wantBody(t, w.do("GET", "/fds?n=30", ""), "leaked")
		w.wantExhausted("fds")
	})
}

func TestReadOnlyDiskIsNotFull(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mount := fmt.Sprintf("mount -t tmpfs -o size=64k none %s && head -c 64k /dev/zero >%s && mount -o remount,ro %[1]s", dir, filepath.Join(dir, "image"))
	w := startCommand(t, inMountNamespace(t, mount), "mode=http", "fprocess="+child(t, "hog"), "disk_path="+dir).ready()
	wantBody(t, w.do("GET", "/take", ""), "taken")
}

// Without a cgroup namespace, the top of the mount is the whole machine.
func TestCPUOfPID1IsNotThatOfMachine(t *testing.T) {
	t.Parallel()
	top, file, format, perSecond := "/sys/fs/cgroup/cpuacct", "cpuacct.usage", "%f", 1e9
	if hasCgroup2() {
		top, file, format, perSecond = "/sys/fs/cgroup", "cpu.stat", "usage_usec %f", 1e6
	}
	dir, err := os.MkdirTemp(top, "weir-")
	if err != nil {
		t.Skipf("needs to create a cgroup: %v", err)
	}
	t.Cleanup(func() { eventually(t, "the cgroup is removed", func() bool { return os.Remove(dir) == nil }) })
	cmd := asPID1(t)
	cmd.Args[2] = fmt.Sprintf("echo 0 >%s/cgroup.procs && %s", dir, cmd.Args[2])
	got := startCommand(t, cmd, "mode=streaming", "fprocess=cat").ready().metric("watchdog_cpu_seconds_total")
	var used float64
	text, _ := os.ReadFile(filepath.Join(dir, file))
	if _, err := fmt.Sscanf(string(text), format, &used); err != nil || got <= 0 || got > used/perSecond {
		t.Errorf("%v CPU seconds; %s of the cgroup is %q", got, file, text)
	}
}
