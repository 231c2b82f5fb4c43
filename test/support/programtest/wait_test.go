package programtest

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestPollReportsTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, calls := time.Now(), 0
		var last error
		err := Poll(func() error {
			calls++
			last = fmt.Errorf("call %d", calls)
			return last
		})
		if took := time.Since(start); !errors.Is(err, last) || took < WaitTimeout || took > WaitTimeout+time.Second {
			t.Errorf("got %v after %v, want %v after %v", err, took, last, WaitTimeout)
		}
	})
}

func TestPollChecksAgainAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stalled := false
		WaitFor(t, "the second call", func() error {
			if stalled {
				return nil
			}
			stalled = true
			time.Sleep(2 * WaitTimeout)
			return errNotMet
		})
	})
}

func TestTimeoutGrows(t *testing.T) {
	var got []time.Duration
	WithGrowingTimeout(t, func(timeout time.Duration) bool {
		got = append(got, timeout/time.Millisecond)
		return len(got) == 3
	})
	if !slices.Equal(got, []time.Duration{50, 100, 200}) {
		t.Errorf("timeouts of %d ms", got)
	}
}
