package fwatchdog_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// memoryJob holds 12 MiB until the file "end" exists.
const memoryJob = `import os, sys, time
data = b"x" * (12 << 20)
print("job", "has", "its memory", file=sys.stderr, flush=True)
while not os.path.exists(os.path.dirname(sys.argv[0]) + "/end"):
    time.sleep(0.05)
`

//test:slow
func TestWorkThatOutlivesItsRequestCountsAsLoad(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	for name, script := range map[string]string{"job": "%s >/dev/null &", "daemon": "setsid %s >/dev/null </dev/null &"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			writeFile(t, filepath.Join(dir, "job.py"), memoryJob)
			writeFile(t, filepath.Join(dir, "hook.sh"), "exec 3>>"+dir+"/log\n"+fmt.Sprintf(script, interpreter(t, "python3")+" -IS "+dir+"/job.py 2>&3"))
			w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "mode=streaming", "upstream_url=", "fprocess=sh "+dir+"/hook.sh")
			accepted := 0
			for w.status("/_/ready") == 200 {
				if r := w.do("POST", "/", ""); r.StatusCode != 200 {
					break
				}
				accepted++
				eventually(t, "the job has its memory", func() bool {
					log, _ := os.ReadFile(dir + "/log")
					return strings.Count(string(log), "job has") == accepted
				})
			}
			wantRejected(t, w.do("POST", "/", ""), 503, "memory")
			if running := len(programtest.Descendants(w.Pid())); accepted < 8 || running != accepted {
				t.Errorf("%d jobs were accepted, and %d run", accepted, running)
			}
			writeFile(t, filepath.Join(dir, "end"), "")
			w.waitStatus("/_/ready", 200)
			wantStatus(t, w.do("POST", "/", ""), 200)
		})
	}
}

// The model is loaded after the script has left its daemon.
//
//test:slow
func TestSmallDaemonDoesNotKeepRequestsFromAModel(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/hook.sh", "cd "+dir+"; [ -e started ] || setsid sleep 600 >/dev/null 2>&1 </dev/null & touch started")
	writeFile(t, dir+"/model.py", `import os, sys, time
while not os.path.exists(os.path.dirname(sys.argv[0]) + "/started"):
    time.sleep(0.05)
model = b"x" * (462 << 20)
print("model", "loaded", flush=True)
time.sleep(600)
`)
	argv := []string{"sh", "-c", `"$1" -IS "$2" & exec "$0"`, fwatchdogPath(t), interpreter(t, "python3"), dir + "/model.py"}
	w := startLimitedBy(t, cgroup.Limits{Memory: 512 * mib}, argv, "mode=streaming", "upstream_url=", "fprocess=sh "+dir+"/hook.sh")
	wantStatus(t, w.do("POST", "/", ""), 200)
	w.WaitLog("model loaded")
	w.waitStatus("/_/ready", 200)
	for range 3 {
		wantStatus(t, w.do("POST", "/", ""), 200)
	}
}

// Each script holds buffers of fwatchdog, and the runtime lets a heap grow to three times what is in use.
//
//test:slow
func TestGarbageBesideManyScriptsDoesNotKillTheWatchdog(t *testing.T) {
	needsExactMemory(t)
	t.Parallel()
	script := filepath.Join(t.TempDir(), "wait.sh")
	writeFile(t, script, "echo started; exec sleep 600")
	w := startLimited(t, cgroup.Limits{Memory: 2048 * mib}, "mode=streaming", "upstream_url=", "fprocess=sh "+script)
	var clients []*conn
	for range 300 {
		c := w.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n")
		c.waitLine("started")
		clients = append(clients, c)
	}
	used, err := w.cgroup.Memory()
	if err != nil {
		t.Fatal(err)
	}
	if err := w.cgroup.SetMemory(used * 120 / 100); err != nil {
		t.Fatal(err)
	}
	for _, c := range clients {
		c.Close()
	}
	// The guard now reads all processes again and again, which produces garbage.
	reads := func() (n int) {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", w.Pid()))
		_, count, _ := strings.Cut(string(text), "syscr:")
		fmt.Sscan(count, &n)
		return n
	}
	before := reads()
	eventually(t, "the guard has measured the scripts many times", func() bool { return w.kills() > 0 || reads() > before+30_000 })
	if n := w.kills(); n > 0 {
		t.Errorf("%d OOM kills", n)
	}
}
