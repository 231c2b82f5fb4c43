package report

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
)

func TestFaultsAreShownWithTheirRemedy(t *testing.T) {
	var log faultLog
	var before map[string]measure.PodCounters
	start := time.Date(2026, 5, 4, 3, 0, 0, 0, time.UTC)
	twice := function.Crashes{Count: 2, At: start.Add(time.Second), Exit: "exit code 2"}
	for _, step := range []struct {
		seconds        int
		crashes        function.Crashes
		counters       scrape.Counters
		headline, fact string
		events         int
	}{
		{0, function.Crashes{}, scrape.Counters{Crashes: 7}, "", "", 0}, // of unknown age
		{1, twice, scrape.Counters{Crashes: 7}, "; 2 crashes in the last hour", "p crashed at 2026-05-04T03:00:01Z, after it had been ready (exit code 2)", 1},
		{2, twice, scrape.Counters{Crashes: 7}, "; 2 crashes in the last hour", "handler_restart=true", 1},
		{100, twice, scrape.Counters{Crashes: 8}, "; 3 crashes in the last hour", "The handler of p crashed at 2026-05-04T03:01:40Z", 1},
		{3610, twice, scrape.Counters{Crashes: 8}, "; 1 crash in the last hour", "was started again", 0},
		{4000, twice, scrape.Counters{Abandoned: 3, MaxInflight: 4}, "", "", 0},
		{4010, twice, scrape.Counters{Abandoned: 3, MaxInflight: 4}, "abandoned requests hold slots of p", "3 of the 4 slots of p", 1},
		{4011, twice, scrape.Counters{MaxInflight: 4}, "", "", 0},
		{4012, twice, scrape.Counters{Abandoned: 1, MaxInflight: 4}, "", "", 0},
	} {
		now, read := start.Add(time.Duration(step.seconds)*time.Second), map[string]measure.PodCounters{"uid": {Counters: step.counters}}
		f := log.update(now, &function.Function{Pods: []function.Pod{{Name: "p", UID: "uid", Crashes: step.crashes}}}, read, before)
		before = read
		m, events := f.addCrashes(withProblems(policy.Summary{}, f.abandonedSlotsProblem())), append(f.abandonedSlotsProblem(), f.crashProblem(now)...)
		if m.Headline != step.headline || !strings.Contains(oneLine(m), step.fact) || len(events) != step.events {
			t.Errorf("after %d s: %s; Events: %v", step.seconds, oneLine(m), events)
		}
	}
}
