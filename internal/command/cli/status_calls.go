package cli

import (
	"fmt"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/command/api"
	"github.com/weir-run/weir/internal/scale/queue"
)

func addQueueProgressRows(t *table, name string, p queue.Progress) {
	if p == (queue.Progress{}) {
		return
	}
	calls := fmt.Sprintf("%d queued, %d running, %d retrying, %d dead", p.Queued, p.Running, p.Retrying, p.Dead)
	if p.Dead > 0 {
		calls += "; see weir calls " + name + " --failed"
	}
	t.addField("Async calls", calls)
	if p.HeldToRate != "" {
		t.addField("Held back", "to "+p.HeldToRate+" by weir/async-rate")
	}
	if p.PerSecond > 0 {
		t.addField("Rate", strconv.FormatFloat(p.PerSecond, 'f', -1, 64)+" calls end per second")
	}
	if p.SecondsLeft > 0 {
		t.addField("Time left", "about "+roughDuration(p.SecondsLeft))
	}
}

// roughDuration returns a text such as "5m3s", and from an hour on one without seconds.
func roughDuration(seconds float64) string {
	if seconds < time.Hour.Seconds() {
		return (time.Duration(seconds) * time.Second).String()
	}
	return fmt.Sprintf("%dh%dm", int64(seconds)/3600, int64(seconds)/60%60)
}

func retryCountText(calls int) string {
	if calls == 1 {
		return "1 call waits for a retry"
	}
	return fmt.Sprintf("%d calls wait for a retry", calls)
}

// retriesHint is for the table of all functions. It is empty if no call waits.
func retriesHint(r api.RetryStatus) string {
	switch {
	case r.Waiting == 0:
		return ""
	case r.Slowed == "":
		return retryCountText(r.Waiting)
	}
	return fmt.Sprintf("%s (%s)", retryCountText(r.Waiting), r.Slowed)
}

func addRetryRows(t *table, r api.RetryStatus) {
	if r.Waiting == 0 {
		return
	}
	t.addField("Retries", fmt.Sprintf("%s; %g start per second", retryCountText(r.Waiting), r.PerSecond))
	t.addField("Retries slowed", r.Why)
	if !r.Until.IsZero() {
		t.addField("Stops waiting", relativeTime(r.Until)+"; then failing calls become dead letters")
	}
	t.addField("What to do", r.Advice)
}
