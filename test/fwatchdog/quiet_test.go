package fwatchdog_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
)

var contextSwitches = regexp.MustCompile(`ctxt_switches:\s+\d+`)

// waitSilence waits for a second in which no thread of fwatchdog wakes up.
func (w *fwatchdog) waitSilence() {
	w.t.Helper()
	last, since := "", time.Now()
	eventually(w.t, "no thread wakes up for a second", func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", w.Pid()))
		counts := ""
		for _, thread := range threads {
			status, _ := os.ReadFile(thread)
			counts += fmt.Sprint(contextSwitches.FindAllString(string(status), -1))
		}
		if counts != last || counts == "" {
			last, since = counts, time.Now()
		}
		return time.Since(since) > time.Second
	})
}

// An idle fwatchdog measures rarely. Its first response to a scrape must be right all the same.
//
//test:slow
func TestIdleWatchdogSleepsAndStillSeesItsHandlerGrow(t *testing.T) {
	t.Parallel()
	const (
		usage   = `watchdog_resource_usage_ratio{resource="memory"}`
		current = 250 * time.Millisecond // for which a measurement is used
	)
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "max_memory=90%")
	wantBody(t, w.do("GET", "/take?kib=1", ""), "taken")
	w.waitSilence()

	w.keep(128)
	time.Sleep(current)
	if got := w.metric(usage); got < 0.5 {
		t.Errorf("usage %.2f after the handler has taken half of the memory", got)
	}
	w.keep(0)
	time.Sleep(current)
	if got := w.metric(usage); got > 0.25 {
		t.Errorf("usage %.2f after the handler has freed its memory", got)
	}
}

func TestFirstProbeSeesLeakOfIdleHandler(t *testing.T) {
	t.Parallel()
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, "max_fds=500")
	wantBody(t, w.do("GET", "/take?kib=1", ""), "taken")
	r, err := client.Get("http://" + w.handler + "/fds?n=500&ms=250") // not through fwatchdog; then the last measurement is old
	if err != nil {
		t.Fatal(err)
	}
	wantBody(t, readResponse(r), "leaked")
	wantStatus(t, w.do("GET", "/_/ready", ""), 503)
	w.WaitLog("/_/ready returns 503: fds")
}
