package local

import (
	"testing"
	"time"
)

func TestPauseAfterFailedStartsDoublesAndEnds(t *testing.T) {
	var f failedStarts
	now := time.Now()
	for _, minutes := range []time.Duration{1, 2, 4, 8, 8} {
		f.add(1, now)
		now = now.Add(minutes * time.Minute)
		f.add(1, now.Add(-time.Second))
		if !f.isBackingOff(now.Add(-time.Second)) || f.isBackingOff(now) {
			t.Fatalf("the pause of %d minutes is off by %s", minutes, f.until.Sub(now))
		}
	}
}
