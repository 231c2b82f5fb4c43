package fwatchdog_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
)

const (
	heldMetric   = "watchdog_requests_held"
	pausedMetric = "watchdog_requests_paused"
	pausesMetric = "watchdog_request_pauses_total"
)

// jobs is a fwatchdog in 256 MiB whose requests are shell scripts.
type jobs struct {
	*limitedWatchdog
	dir string
}

// startJobs returns when the guard has seen only small requests, and so lets six run at once.
func startJobs(t *testing.T, env ...string) jobs {
	t.Helper()
	t.Parallel()
	dir := t.TempDir()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, append([]string{"mode=serializing", "fprocess=sh", "HOG=" + child(t, "hog"), "DIR=" + dir}, env...)...)
	l := &load{clients: 6, path: "/", body: "sleep 0.2", reason: "memory"}
	l.run(w.fwatchdog, once)
	l.wantFair(t)
	return jobs{w, dir}
}

// together starts the scripts, which wait until all of them run.
func (w jobs) together(scripts ...string) (all []*pending) {
	w.t.Helper()
	for i, script := range scripts {
		all = append(all, w.begin("POST", "/", fmt.Sprintf("cd $DIR; : >%d.started; until [ -e go ]; do sleep 0.05; done; %s", i, script)))
	}
	eventually(w.t, "all requests run", func() bool {
		started, _ := filepath.Glob(w.dir + "/*.started")
		return len(started) == len(scripts)
	})
	w.create("go")
	return all
}

func (w jobs) create(name string) { writeFile(w.t, filepath.Join(w.dir, name), "") }

func (w jobs) wantServed(all ...*pending) {
	w.t.Helper()
	for _, p := range all {
		wantBody(w.t, p.response(), "taken")
	}
	wantNoKill(w.t, w.cgroup)
}

// timeout moves its command to another process group. The jobs grow slowly, because a busy machine delays fwatchdog's look at the memory.
//
//test:race
//test:slow
func TestRequestsTakeTurns(t *testing.T) {
	w := startJobs(t)
	const job = "timeout 600 $HOG 'mib=100&ramp=3s&file=end' </dev/null"
	all := w.together(job, job, job, job)
	eventually(t, "metrics and readiness show a pause", func() bool {
		ready := w.do("GET", "/_/ready", "")
		return w.metric(pausedMetric) > 0 && ready.StatusCode == 503 && strings.HasPrefix(ready.body, "memory: requests are paused")
	})
	w.create("end")
	w.wantServed(all...)
	w.waitMetric(pausedMetric, 0)
	w.ready()
}

//test:slow
func TestRequestsThatFitAreNotPaused(t *testing.T) {
	needsExactMemory(t)
	w := startJobs(t)
	const job = "$HOG 'mib=28&ramp=1s&ms=300' </dev/null"
	w.wantServed(w.together(job, job, job)...)
	w.wantServed(w.begin("POST", "/", "$HOG mib=220 </dev/null"))
	if n := w.metric(pausesMetric); n != 0 {
		t.Errorf("%v pauses", n)
	}
}

//test:slow
func TestRequestIsEndedIfPausingIsNotEnough(t *testing.T) {
	w := startJobs(t)
	all := w.together("$HOG 'mib=400&ramp=8s' </dev/null", "$HOG 'mib=30&file=end' </dev/null")
	r := all[0].response()
	if wantFailed(t, r, 500); !strings.Contains(r.body, "memory") {
		t.Errorf("the response is %q", r.body)
	}
	w.create("end")
	w.wantServed(all[1])
	w.waitMetric("watchdog_requests_out_of_memory_total", 1)
}

// The larger request ends only after the smaller ones, as if they held a lock.
//
//test:slow
func TestPauseEndsIfLargestRequestWaits(t *testing.T) {
	needsExactMemory(t)
	w := startJobs(t)
	const smaller = "until [ -e grow ]; do sleep 0.05; done; $HOG 'mib=62&ramp=2s&ms=500' </dev/null"
	all := w.together("$HOG 'mib=80&file=end' </dev/null", smaller, smaller)
	eventually(t, "the first request has its memory", func() bool { return w.ratio("memory") > 0.32 })
	w.create("grow")
	w.wantServed(all[1:]...)
	w.create("end")
	w.wantServed(all[0])
	if w.metric(pausesMetric) == 0 {
		t.Error("no request was paused")
	}
}

// SIGTERM reaches a paused process only after SIGCONT.
//
//test:slow
func TestPausedRequestCleansUpAtShutdown(t *testing.T) {
	w := startJobs(t, "kill_grace=1m", "shutdown_timeout=1ms")
	const job = "trap ': >cleaned.$$' TERM; $HOG 'mib=150&ramp=1s&file=never' </dev/null"
	w.together(job, job)
	w.waitMetric(pausedMetric, 1)
	w.Signal(syscall.SIGTERM)
	eventually(t, "both requests have cleaned up", func() bool {
		cleaned, _ := filepath.Glob(w.dir + "/cleaned.*")
		return len(cleaned) == 2
	})
}

// In mode http, nothing can be paused.
//
//test:slow
func TestFirstBurstWaits(t *testing.T) {
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "max_inflight=3")
	gate := filepath.Join(t.TempDir(), "gate")
	var all []*pending
	for range 3 {
		all = append(all, w.begin("GET", "/take?mib=130&ms=200&file="+gate, ""))
	}
	w.waitMetric(heldMetric, 2)
	wantRejected(t, w.do("GET", "/take", ""), 429, "inflight")
	writeFile(t, gate, "")
	jobs{limitedWatchdog: w}.wantServed(all...)
}

//test:slow
func TestHeapIsNotChargedToOpenStream(t *testing.T) {
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib})
	w.send(rawHead("GET", "/events", "stream"))
	w.waitMetric("http_requests_in_flight", 1)
	w.keep(150)
	w.wantConcurrency("memory")
	w.ready()
}
