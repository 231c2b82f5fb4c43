package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// A gateway may use all slots of a fwatchdog. It refills a slot before other gateways can see that it is free, and
// does not know whether they have waiting requests. So that their requests do not starve, a gateway with more than its share of a
// full pod offers a slot from time to time, by leaving it free.
const (
	// slotOfferDuration is enough for a gateway with waiting requests to probe the pod and send one.
	slotOfferDuration = 2 * fleet.SlotWaitProbeInterval
	// slotOfferInterval limits the cost of offers that nobody takes to 5 % of one slot.
	slotOfferInterval = 20 * slotOfferDuration
)

// gatewaySlotOffer is the state of the offers in one pod.
type gatewaySlotOffer struct {
	keep      int // the most requests that the pod may have before end
	end, next time.Time
}

// offerSlotToOtherGateways makes way for other gateways after an attempt has released its slot, and reports whether an offer begins.
// queuedFor is how long this gateway has had queued clients.
func (ps *endpoints) offerSlotToOtherGateways(p *endpoint, result AttemptResult, queuedFor time.Duration, now time.Time) (offerBegun bool) {
	status, o := p.pod.Status(), &p.offer
	had, places := p.load()+1, status.MaxInflight+max(0, status.MaxQueue)
	if full := had >= places || p.limited || !status.HasFreeSlot; !full || status.MaxInflight <= 0 {
		return false
	}
	_, gateways := ps.gatewayRank()
	if gateways == 1 {
		return false
	}
	if result == ResultRejected && p.load() >= max(1, places/gateways) {
		p.nextAttempt = now.Add(maxFullPodRetryDelay) // it has its share, and probes find a slot that stays free
	}
	share := perGatewayLimit(places, gateways)
	// A slot that cannot be divided may be the pod's only one, so it is offered only under sustained overload.
	takesTurns := had*gateways > places && queuedFor >= slotOfferInterval
	switch {
	case result == ResultRejected && p.load() > share:
		o.next = o.end // others use the pod, and may need more of it
	case result == ResultRejected && p.load()*gateways <= places:
		o.next = now.Add(slotOfferInterval) // a slot that it wins is not offered again at once
	case result == ResultHandled && !now.Before(o.next) && (had > share || takesTurns):
		*o = gatewaySlotOffer{keep: p.load(), end: now.Add(slotOfferDuration), next: now.Add(slotOfferInterval)}
		return true
	}
	return false
}
