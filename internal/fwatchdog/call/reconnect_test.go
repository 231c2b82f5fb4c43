package call

import (
	"testing"
	"time"
)

func TestClosesAreLimited(t *testing.T) {
	var closes closeRateLimiter
	now := time.Now()
	for _, step := range []struct {
		pause time.Duration
		want  int
	}{{0, 100}, {time.Second, 50}, {time.Hour, 100}} {
		now = now.Add(step.pause)
		got := 0
		for got < 1000 && closes.allow(now) {
			got++
		}
		if got != step.want {
			t.Errorf("%d closes after %s, want %d", got, step.pause, step.want)
		}
	}
}
