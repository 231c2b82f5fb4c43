package fleet

import (
	"testing"
	"time"
)

func TestFailureLogForgetsOldRequests(t *testing.T) {
	t.Parallel()
	var l FailureLog
	for _, c := range []struct{ second, requests, failed, wantRequests, wantFailed int }{
		{0, 5, 5, 5, 5},
		{60, 2, 1, 7, 6},
		{70, 1, 0, 3, 1},
		{69, 1, 0, 4, 1}, // has waited for a lock
		{5000, 1, 0, 1, 0},
	} {
		l.Add(time.Unix(1e9+int64(c.second), 0), c.requests, c.failed)
		if got := l.Read(); got.Requests != c.wantRequests || got.Failed != c.wantFailed {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
