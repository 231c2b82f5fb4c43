package memory

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestPauseOfInputEnds(t *testing.T) {
	const exhausted = 1 << 10 // less than this test needs
	for _, row := range []struct {
		limit, unreserved int64
		want              time.Duration
	}{
		{1 << 40, 1 << 40, 0},
		{exhausted, 0, minPollInterval},
		{exhausted, 1 << 40, minPollInterval + time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			var unreserved atomic.Int64
			unreserved.Store(row.unreserved)
			began := time.Now()
			newBudget(row.limit, 0).PauseInput(minInputRate, &unreserved)
			if got := time.Since(began); got != row.want {
				t.Errorf("%+v: paused for %v", row, got)
			}
		})
	}
}
