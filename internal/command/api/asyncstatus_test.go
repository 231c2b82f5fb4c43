package api

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/retry"
)

func TestExplainRetries(t *testing.T) {
	for _, c := range []struct {
		retries    queue.RetryStats
		why, label string
	}{
		{queue.RetryStats{Waiting: 3}, "", ""},
		{queue.RetryStats{Waiting: 3, Slowed: retry.RateLimited, LastStatus: 429}, "many calls fail, the last with status 429", "weir/async-concurrency"},
		{queue.RetryStats{Waiting: 3, Slowed: retry.RateLimited}, "many calls fail", "weir/async-rate"},
		{queue.RetryStats{Waiting: 3, Slowed: retry.Outage}, "all calls fail", "weir/retry-max-wait"},
	} {
		got := explainRetries(c.retries)
		if got.RetryStats != c.retries || got.Why != c.why || !strings.Contains(got.Advice, c.label) || (got.Advice == "") != (c.label == "") {
			t.Errorf("%+v: %+v", c.retries, got)
		}
	}
	if got := explainRetries(queue.RetryStats{PerSecond: 2}); got != (RetryStatus{}) {
		t.Errorf("no call waits, but the status is %+v", got)
	}
}
