package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// A function works, fails for a while, and works again. Users see why its calls wait, and none is lost.
//
//test:slow
func TestOutageIsShownAndLosesNoCall(t *testing.T) {
	t.Parallel()
	const (
		waiting = `weir_async_retries_waiting{function_name="f.default"}`
		slowed  = `weir_async_retries_slowed{cause="outage",function_name="f.default"}`
	)
	p := newRun(t, "--mode", "serializing", "-l", "weir/retry-min-wait=500ms", "-l", "weir/retry-jitter=none", "sh", "-c", "test ! -e down")
	metrics := programtest.FreeAddr(t)
	p.Env, p.MetricsURL = append(p.Env, "WEIR_METRICS_LISTEN="+metrics), "http://"+metrics+"/metrics"
	p.launchRun().waitStore()
	c := newTerminal(t, p.Dir)
	showsNoRetries := func() {
		t.Helper()
		if out := c.run("status", 0) + c.run("status f", 0); strings.Contains(out, "for a retry") {
			t.Errorf("no call waits, but:\n%s", out)
		}
		if out := c.run("status f -o json", 0); strings.Contains(out, `"retries"`) {
			t.Errorf("no call waits, but:\n%s", out)
		}
	}
	p.waitEnded(p.submitAccepted("f", ""))
	showsNoRetries()

	p.Write("down", "")
	ids, _ := p.submitMany(20, "f")
	p.Until("the metrics show the outage", func() bool { return p.metric(slowed) == 1 && p.metric(waiting) >= 10 })
	c.run("status", 0, `^f .*; \d+ calls wait for a retry \(outage\); see weir status f$`)
	c.run("status f", 0, `^Retries: +\d+ calls wait for a retry; [\d.]+ start per second$`,
		`^Retries slowed: +all calls fail, the last with status 500$`,
		`^Stops waiting: +in (1\d|20)m\d+s; then failing calls become dead letters$`,
		`^What to do: .* raise --label weir/retry-max-wait$`)
	c.run("status f -o json", 0, `"async": \{\s+"retries": \{\s+"waiting": \d+,\s+"perSecond": `, `"slowed": "outage"`, `"lastStatus": 500`, `"until": "2`)
	next := 0
	p.Until("a call says why it waits", func() bool {
		next++
		return strings.Contains(c.run("calls show "+ids[next%len(ids)], 0), "it waits until another call succeeds")
	})

	if err := os.Remove(filepath.Join(p.Dir, "down")); err != nil {
		t.Fatal(err)
	}
	for _, call := range p.waitAllEnded(ids) {
		if call.State != storage.StateSucceeded {
			t.Errorf("%+v", call)
		}
	}
	p.Until("the metrics show the end", func() bool { return p.metric(slowed) == 0 && p.metric(waiting) == 0 })
	showsNoRetries()
}
