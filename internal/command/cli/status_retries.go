package cli

import (
	"fmt"

	"github.com/weir-run/weir/internal/command/api"
)

func waitingForRetry(calls int) string {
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
		return waitingForRetry(r.Waiting)
	}
	return fmt.Sprintf("%s (%s)", waitingForRetry(r.Waiting), r.Slowed)
}

func addRetries(t *table, r api.RetryStatus) {
	if r.Waiting == 0 {
		return
	}
	t.field("Retries", fmt.Sprintf("%s; %g start per second", waitingForRetry(r.Waiting), r.PerSecond))
	t.field("Retries slowed", r.Why)
	if !r.Until.IsZero() {
		t.field("Stops waiting", relativeTime(r.Until)+"; then failing calls become dead letters")
	}
	t.field("What to do", r.Advice)
}
