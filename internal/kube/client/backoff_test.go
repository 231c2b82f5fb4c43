package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Backoff
		for _, most := range []time.Duration{300, 600, 1200, 2400, 4800, 7500, 7500, 7500} {
			start := time.Now()
			if !b.Wait(t.Context()) {
				t.Fatal("returned false")
			}
			if took, most := time.Since(start), most*time.Millisecond; took < most*2/3 || took > most {
				t.Errorf("waited %v, expected %v to %v", took, most*2/3, most)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if start := time.Now(); b.Wait(ctx) || time.Since(start) > 0 {
			t.Error("waited although the context was done")
		}
	})
}
