package measure

import (
	"time"

	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// failureRetention is how long the Failures of an idle function are shown.
const failureRetention = time.Hour

// Failures are those of a function at all instances of weir and in its pods.
type Failures struct {
	fleet.Failures
	// Share is Failed divided by Requests.
	Share float64 `json:"share"`
}

// countFailures returns the function's Failures.
func (c *reading) countFailures() Failures {
	for _, p := range c.Pods {
		info := p.Info()
		now, read := c.Counters[info.UID]
		if !read {
			continue
		}
		last, known := c.last.pods[info.UID]
		if !known {
			last.At = info.Created
		}
		recent := last.Asleep || now.At.Sub(last.At) < fleet.FailureWindow // a sleeping pod is not read until it wakes
		if now.Requests > last.Requests && recent {
			c.next.podFailures.Add(now.At, int(now.Served-last.Served), int(now.Failed-last.Failed))
		}
	}
	return mergeFailures(c.Now, c.Gateways, c.next.podFailures.Read())
}

// mergeFailures adds up the gateways. Pods count most of the same requests again, and also those that bypass
// weir, so the higher number applies. A source is left out if the others have had much later requests.
func mergeFailures(now time.Time, gateways []GatewayDemand, pods fleet.Failures) Failures {
	sum := fleet.Failures{LastRequest: pods.LastRequest}
	for _, g := range gateways {
		sum.LastRequest = order.Latest(sum.LastRequest, g.Demand.Failures.LastRequest)
		sum.LeftDuringStart += g.Demand.Failures.LeftDuringStart
		sum.LastLeftDuringStart = order.Latest(sum.LastLeftDuringStart, g.Demand.Failures.LastLeftDuringStart)
	}
	from := sum.LastRequest.Add(-fleet.FailureWindow)
	for _, g := range gateways {
		if f := g.Demand.Failures; f.LastRequest.After(from) {
			sum.Requests += f.Requests
			sum.Failed += f.Failed
			if f.LastFailure.After(sum.LastFailure) {
				sum.LastFailure = f.LastFailure
				sum.SucceededSince = f.SucceededSince
			}
		}
	}
	if pods.LastRequest.After(from) {
		if pods.Failed > sum.Failed { // otherwise the gateways know the same failures, and their exact times
			sum.LastFailure = pods.LastFailure
			sum.SucceededSince = pods.SucceededSince
		}
		sum.Failed = max(sum.Failed, pods.Failed)
		sum.Requests = max(sum.Requests, pods.Requests, sum.Failed)
	}
	if sum.Requests == 0 || now.Sub(sum.LastRequest) > failureRetention {
		return Failures{}
	}
	return Failures{sum, float64(sum.Failed) / float64(sum.Requests)}
}
