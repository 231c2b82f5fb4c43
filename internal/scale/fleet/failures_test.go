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

func TestOnlyClientsThatWaitInTurnRevealAHang(t *testing.T) {
	for name, c := range map[string]struct {
		waited, apart time.Duration
		answers       bool
		want          int
	}{
		"a hang":                  {waited: 6 * time.Second, apart: 7 * time.Second, want: 3},
		"a closed tab":            {waited: time.Minute},
		"jobs that are only sent": {waited: time.Second, apart: 7 * time.Second},
		"long polls beside pages": {waited: 6 * time.Second, apart: 7 * time.Second, answers: true},
	} {
		var log FailureLog
		for i := range 5 {
			now := time.Unix(1000, 0).Add(time.Duration(i) * c.apart)
			log.AddUnanswered(now, c.waited)
			if c.answers {
				log.Add(now, 1, 0)
			}
		}
		if got := log.Read().Failed; got != c.want {
			t.Errorf("%s: %d requests have failed, want %d", name, got, c.want)
		}
	}
}
