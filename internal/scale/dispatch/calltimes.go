package dispatch

import "time"

// longestCallRetention is how long the longest call is remembered at least. It covers a job that runs once a day.
const longestCallRetention = 25 * time.Hour

// callTimes finds the longest recent asynchronous call of a function. The dispatcher's lock guards it.
type callTimes struct {
	running map[*Waiter]struct{}
	// longest is the longest call that has ended since periodStart, and earlier the longest one of the period before.
	longest, earlier time.Duration
	periodStart      time.Time
}

func (c *callTimes) begin(w *Waiter) {
	if c.running == nil {
		c.running = map[*Waiter]struct{}{}
	}
	c.running[w] = struct{}{}
}

func (c *callTimes) end(w *Waiter, now time.Time) {
	delete(c.running, w)
	c.advance(now)
	c.longest = max(c.longest, now.Sub(w.assigned))
}

func (c *callTimes) advance(now time.Time) {
	if now.Sub(c.periodStart) >= longestCallRetention {
		c.longest, c.earlier, c.periodStart = 0, c.longest, now
	}
}

// longestCall includes the calls that still run.
func (c *callTimes) longestCall(now time.Time) time.Duration {
	c.advance(now)
	longest := max(c.longest, c.earlier)
	for w := range c.running {
		longest = max(longest, now.Sub(w.assigned))
	}
	return longest
}
