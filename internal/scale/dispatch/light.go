package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// A request is listed if it matches the light_requests of any pod, and light while it runs in such a pod without a slot.
// A light request keeps the function and its pod running, but is no load. A listed request waits in the clients' queue
// only until a pod accepts it as light, whatever its position. Asynchronous calls are never listed, because the slots set their pace.

// lightRejectionBackoff is how long a pod gets no light requests after it has rejected one.
const lightRejectionBackoff = 200 * time.Millisecond

type lightRequests struct {
	text                  string // of list
	list                  light.List
	running, healthChecks int
	pausedUntil           time.Time
}

func (r *lightRequests) inFlight() int { return r.running + r.healthChecks }

func (w *Waiter) matchesLightList(list *light.List) bool {
	return list != nil && w.Request != nil && w.Kind != KindAsyncCall && w.Port == 0 && w.Request.MatchesLightList(*list)
}

// acceptsLightRequest reports whether the pod takes one more of the requests on its list.
func (p *endpoint) acceptsLightRequest(gateways int, now time.Time) bool {
	r := &p.light
	if text := p.pod.Status().Light; text != r.text {
		r.text = text
		r.list, _ = light.Parse(text) // an invalid one selects nothing
	}
	return len(r.list) > 0 && p.pod.State() == fleet.PodStarted && !p.pod.IsDeprioritized() && !now.Before(r.pausedUntil) &&
		r.inFlight() < perGatewayLimit(light.MaxConcurrent, gateways)
}

// chooseForLightRequest returns an endpoint that accepts w without a slot, or nil. anyAccepts is false if the result would
// be nil for all requests in the waitList of w.
func (ps *endpoints) chooseForLightRequest(w *Waiter, e *fleet.Entry, now time.Time) (best *endpoint, anyAccepts bool) {
	ps.update(e)
	_, gateways := ps.gatewayRank()
	for _, p := range ps.all {
		if !p.acceptsLightRequest(gateways, now) || w.pinned != nil && p != w.pinned || w.pinned == nil && outlierDetector(ps.all).isEjected(p) {
			continue
		}
		anyAccepts = true
		if w.matchesLightList(&p.light.list) && w.mayUse(p) && (best == nil || p.isBetterForLightRequest(w, best)) {
			best = p
		}
	}
	return best, anyAccepts
}

// isBetterForLightRequest compares p with an earlier endpoint. A pod that lacks the resources for a job may have enough for a
// light request. Small pods are filled in order, as with slots.
func (p *endpoint) isBetterForLightRequest(w *Waiter, earlier *endpoint) bool {
	s := earlier.pod.Status()
	if s.LacksResources != p.pod.Status().LacksResources {
		return s.LacksResources
	}
	if w.Session.Enabled {
		return p.isBetterForNewSession(earlier)
	}
	if draining := earlier.pod.Info().Draining; draining != p.pod.Info().Draining {
		return draining
	}
	return (s.MaxInflight == 0 || s.MaxInflight > binPackingLimit) && p.light.inFlight() < earlier.light.inFlight()
}

// needsNoSlot reports whether a listed request needs no slot of the endpoint.
func (ps *endpoints) needsNoSlot(w *Waiter, p *endpoint, now time.Time) bool {
	_, gateways := ps.gatewayRank()
	return p.acceptsLightRequest(gateways, now) && w.matchesLightList(&p.light.list)
}

// noPodAcceptsLightRequest reports whether pods have started, but none takes a listed request as a light one.
func (ps *endpoints) noPodAcceptsLightRequest(w *Waiter, e *fleet.Entry, now time.Time) bool {
	p, _ := ps.chooseForLightRequest(w, e, now)
	return p == nil && e.StartedPodCount() > 0
}

// reclassifyQueuedRequests applies new values of light_requests and fair_queue to the queued requests.
func (d *Dispatcher) reclassifyQueuedRequests(e *fleet.Entry, now time.Time) {
	d.queues.setFairQueue(e.FairQueueKey())
	if d.queues.setLightList(e.LightRequests()) {
		for w := range d.queues.allClients {
			d.startWaiting(w, now)
		}
	}
}

// assignLightRequests assigns the queued requests that a pod accepts as light.
func (d *Dispatcher) assignLightRequests(e *fleet.Entry, now time.Time) {
	d.reclassifyQueuedRequests(e, now)
	if d.queues.listed == 0 || e.Deleted() || d.policy.checkStopped(e) != nil || d.endpoints.firstServing(e, classClient) == nil {
		return
	}
	for list := range d.queues.clientLists {
		d.assignLightRequestsOf(list, e, now)
	}
}

func (d *Dispatcher) assignLightRequestsOf(list *waitList, e *fleet.Entry, now time.Time) {
	for w := range list.All {
		if list.listed == 0 {
			return
		}
		if !w.listed || d.policy.timeLeft(w, e, now) <= 0 {
			continue
		}
		p, anyAccepts := d.endpoints.chooseForLightRequest(w, e, now)
		if !anyAccepts {
			return
		}
		if p != nil {
			d.recordColdStart(w, e, now)
			d.assignQueued(w, p, now)
		}
	}
}
