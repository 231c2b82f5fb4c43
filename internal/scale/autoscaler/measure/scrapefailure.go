package measure

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// scrapeFailureDelay is well above the time in which the probes find that a pod is dead.
const scrapeFailureDelay = 20 * time.Second

// useGatewayLoad takes the load from the gateways while requests wait, if no watchdog could be read. That is enough
// to scale up. An exclusive function first waits until it is clear that its pods serve, and are not cut off.
func (c *reading) useGatewayLoad(watchdogs []*fleet.Pod) {
	d := &c.Demand
	if d.Waiting+d.Backlog <= 0 || c.Function.Exclusive && !c.metricsBlocked() {
		return
	}
	uids := make(map[string]bool, len(watchdogs))
	for _, p := range watchdogs {
		uids[p.Info().UID] = true
	}
	c.addForwardedRequests(uids)
	d.LoadKnown = true
}

// metricsBlocked reports whether a pod that serves has been unread for scrapeFailureDelay.
func (c *reading) metricsBlocked() bool {
	return c.failedScrape != nil && !c.last.scrapeFailingSince.IsZero() && c.Now.Sub(c.last.scrapeFailingSince) >= scrapeFailureDelay
}

// UnreadPod is a pod whose metrics cannot be read.
type UnreadPod struct {
	Pod *function.Pod
	Err error
}

// findBlockedMetrics sets Blocked.
func (c *reading) findBlockedMetrics() {
	switch {
	case c.failedScrape == nil:
		c.next.scrapeFailingSince = time.Time{}
	case c.last.scrapeFailingSince.IsZero():
		c.next.scrapeFailingSince = c.Now
	case c.metricsBlocked():
		c.Blocked = &UnreadPod{Pod: c.failedScrape.pod.Info(), Err: c.failedScrape.err}
	}
}
