package autoscaler

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// scrapeFailureDelay is well above the time in which the probes find that a pod is dead.
const scrapeFailureDelay = 20 * time.Second

// useGatewayLoad takes the load from the gateways while requests wait, if no watchdog could be read. That is enough
// to scale up. An exclusive function first waits until it is clear that its pods serve, and are not cut off.
func (c *demandCollector) useGatewayLoad(watchdogs []*fleet.Pod) {
	d := &c.demand
	if d.Waiting+d.Backlog <= 0 || c.fn.Exclusive && !c.metricsBlocked() {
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
func (c *demandCollector) metricsBlocked() bool {
	return c.failedScrape != nil && !c.t.scrapeFailingSince.IsZero() && c.now.Sub(c.t.scrapeFailingSince) >= scrapeFailureDelay
}

// reportScrapeFailure names the port in an Event if metricsBlocked.
func (c *demandCollector) reportScrapeFailure() {
	switch {
	case c.failedScrape == nil:
		c.t.scrapeFailingSince = time.Time{}
	case c.t.scrapeFailingSince.IsZero():
		c.t.scrapeFailingSince = c.now
	case c.metricsBlocked():
		info, err := c.failedScrape.pod.Info(), c.failedScrape.err
		if request, ok := errors.AsType[*url.Error](err); ok { // its long URL would hide the cause
			err = request.Err
		}
		_, port, _ := net.SplitHostPort(info.MetricsAddr) // the error names an invalid address
		c.t.problems.report(&c.a.cfg, c.fn, []replicaProblem{{reason: "MetricsUnavailable", text: fmt.Sprintf(
			"The function is not scaled down, because the metrics of pod %s cannot be read on port %s: %.300v. "+
				"If a NetworkPolicy or a firewall blocks this port, allow it from weir.", info.Name, port, err)}}, c.now)
	}
}
