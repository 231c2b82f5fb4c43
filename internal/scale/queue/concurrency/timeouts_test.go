package concurrency

import (
	"testing"
	"time"
)

const testTimeout = 10 * time.Second

func succeedTogether(c *Controller, calls int, took time.Duration) {
	a := c.Begin()
	for range calls {
		c.Succeeded(a, took)
	}
}

func timeOutTogether(c *Controller, calls int) {
	a := c.Begin()
	for i := range calls {
		c.TimedOut(a, testTimeout, false, calls-1-i)
	}
}

func TestOnlyACrowdGetsALimit(t *testing.T) {
	for name, row := range map[string]struct {
		succeeded, timedOut, rounds int
		isLimited                   bool
	}{
		"hanging records after a good batch": {200, 20, 1, false},
		"a short outage":                     {50, 50, 2, false},
		"calls that time out alone":          {0, 1, 20, false},
		"more than have ever succeeded":      {10, 50, 1, true},
		"records that have become harder":    {50, 50, 4, true},
	} {
		var c Controller
		succeedTogether(&c, row.succeeded, time.Second)
		c.ForgetTimeouts()
		wasLimited := false
		for range row.rounds {
			timeOutTogether(&c, row.timedOut)
			wasLimited = wasLimited || c.timeouts.calls() != Unlimited
		}
		if wasLimited != row.isLimited {
			t.Errorf("%s: limited is %v", name, wasLimited)
		}
	}
}

func TestQuickRecordDoesNotStopTheRecovery(t *testing.T) {
	var c Controller
	timeOutTogether(&c, 50)
	succeedTogether(&c, 1, time.Millisecond)
	succeedTogether(&c, 50, testTimeout/2)
	if got := c.timeouts.calls(); got != Unlimited {
		t.Errorf("the limit is still %d", got)
	}
}
