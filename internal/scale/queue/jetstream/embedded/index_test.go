package embedded

import (
	"testing"
	"time"
)

func TestChartsMemoryHoldsAMillionRecordsOrDeadLetters(t *testing.T) {
	t.Parallel()
	share := indexUse{keys: 1_000_000}.shareBesideKeys(512 << 20)
	limits := indexUse{deliveries: 5500}.limits(share, 0)
	if limits.records < 1_000_000 || limits.letters*15/16 < 1_000_000 || (indexUse{}).maxKeys(512<<20) < 1_000_000 {
		t.Errorf("got %+v", limits)
	}
}

func TestLimitsKeepTheIndexWithinItsShare(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{64 << 20, 128 << 20, 512 << 20} {
		share := IndexShare(limit)
		for _, percent := range []int64{0, 50, 100} {
			use := indexUse{letters: indexUse{}.limits(share, 0).letters * percent / 100}
			for use.deliveries < use.limits(share, 0).deliveriesPerLane {
				use.deliveries++
			}
			use.records = use.limits(share, 0).records
			if use.bytes() > share+share/100 || use.records <= use.deliveries || !use.canOpen(limit) {
				t.Errorf("%d MiB: %+v takes %d of %d bytes", limit>>20, use, use.bytes(), share)
			}
		}
	}
}

func TestKeysExpire(t *testing.T) {
	t.Parallel()
	var c keyCounter
	start := time.Now()
	for minute, want := range []int64{5, 10, 15, 15, 15} {
		c.added.Add(5)
		if got := c.count(start.Add(time.Duration(minute)*time.Minute), 3*time.Minute); got != want {
			t.Errorf("minute %d: got %d keys, want %d", minute, got, want)
		}
	}
}
