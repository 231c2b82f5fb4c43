package measure

import (
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// gatewayReading is a copy of a GatewayDemand, which does not keep the whole report in memory.
type gatewayReading struct {
	now    time.Time
	demand fleet.Demand
}

// readingInterval is the time since the last reading of a gateway, in seconds. It is 0 if that is too short for a mean.
type readingInterval float64

func (c *reading) lastReading(g GatewayDemand) (fleet.Demand, readingInterval) {
	last, known := c.last.gateways[g.Gateway]
	if span := g.Now.Sub(last.now).Seconds(); known && span >= minMeanSpanSeconds {
		return last.demand, readingInterval(span)
	}
	return last.demand, 0
}

// meanRequests returns the mean number of requests between two totals of their seconds, or else the present number.
func (span readingInterval) meanRequests(total, before float64, present int) float64 {
	if span == 0 || total < before {
		return float64(present)
	}
	return (total - before) / float64(span)
}

// addGatewayDemand adds the requests that wait at the gateways.
func (c *reading) addGatewayDemand() {
	d := &c.Demand
	for _, g := range c.Gateways {
		last, span := c.lastReading(g)
		waiting := g.Demand.Waiting
		if g.Demand.OnlyLight {
			waiting = 0
			d.OpenLight++
		}
		d.Waiting += span.meanRequests(g.Demand.WaitingSeconds, last.WaitingSeconds, waiting)
		if span > 0 && g.Demand.Requests >= last.Requests {
			d.Arrivals += max(0, float64(g.Demand.Requests-last.Requests)-float64(g.Demand.Light)+float64(last.Light)) / float64(span)
		}
		c.Rejected += max(0, float64(g.Demand.Rejected)-float64(last.Rejected))
		c.anyEnded = c.anyEnded || !g.Demand.LastEnd.Equal(last.LastEnd)
		d.Open += g.Demand.Running + g.Demand.Waiting
		d.LastStart = order.Latest(d.LastStart, g.Demand.LastStart)
		d.LastEnd = order.Latest(d.LastEnd, g.Demand.LastEnd)
		d.LastWake = order.Latest(d.LastWake, g.Demand.LastWake)
		for name, p := range g.Demand.Pods {
			c.Requests[name] += p.Running + p.Connections
			if p.Light > 0 {
				c.hasLight[name] = true
			}
		}
	}
}

// addForwardedRequests adds the requests that the gateways sent to the pods with these UIDs.
func (c *reading) addForwardedRequests(uids map[string]bool) {
	load, progress := c.forwardedLoad(uids)
	c.Demand.Running += load.running
	c.Demand.Rate += load.started
	c.progress.add(progress)
}

// forwardedLoad returns what the gateways know of the pods with these UIDs.
func (c *reading) forwardedLoad(uids map[string]bool) (load loadRates, progress podProgress) {
	if len(uids) == 0 {
		return load, progress
	}
	for _, g := range c.Gateways {
		last, span := c.lastReading(g)
		for name, p := range g.Demand.Pods {
			if !uids[p.UID] {
				continue
			}
			before := last.Pods[name]
			if before.UID != p.UID {
				before = fleet.PodDemand{}
			}
			load.running += span.meanRequests(p.RunningSeconds, before.RunningSeconds, p.Running)
			if span > 0 && p.Attempts >= before.Attempts {
				load.started += float64(p.Attempts-before.Attempts) / float64(span)
			}
			finished := float64(p.Attempts) - float64(before.Attempts) - float64(p.Running-before.Running)
			progress.add(podProgress{seconds: max(0, p.RunningSeconds-before.RunningSeconds), finished: max(0, finished), running: float64(p.Running)})
		}
	}
	return load, progress
}
