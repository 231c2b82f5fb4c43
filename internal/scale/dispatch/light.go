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
	text              string // of list
	list              light.List
	running, monitors int
	pausedUntil       time.Time
}

func (r *lightRequests) taken() int { return r.running + r.monitors }

func (w *Waiter) matchesList(list *light.List) bool {
	return list != nil && w.Request != nil && w.Kind != KindAsyncCall && w.Port == 0 && w.Request.IsIn(*list)
}

// acceptsLight reports whether the pod takes one more of the requests on its list.
func (p *endpoint) acceptsLight(gateways int, now time.Time) bool {
	r := &p.light
	if text := p.pod.Status().Light; text != r.text {
		r.text = text
		r.list, _ = light.Parse(text) // an invalid one selects nothing
	}
	return len(r.list) > 0 && p.pod.State() == fleet.Started && !p.pod.IsDeprioritized() && !now.Before(r.pausedUntil) &&
		r.taken() < perGatewayLimit(light.MaxConcurrent, gateways)
}

// lightEndpoint returns where w would be light, or nil. anyAccepts is false if the result is nil for
// all requests.
func (ps *endpoints) lightEndpoint(w *Waiter, e *fleet.Entry, now time.Time) (best *endpoint, anyAccepts bool) {
	ps.update(e)
	_, gateways := ps.gatewayRank()
	for _, p := range ps.all {
		if !p.acceptsLight(gateways, now) || outlierDetector(ps.all).isEjected(p) {
			continue
		}
		anyAccepts = true
		if w.matchesList(&p.light.list) && !w.avoids(p) && (best == nil || p.isBetterForLight(best)) {
			best = p
		}
	}
	return best, anyAccepts
}

// isBetterForLight compares p with an earlier endpoint. A pod that lacks the resources for a job may have enough for a
// light request. Small pods are filled in order, as with slots.
func (p *endpoint) isBetterForLight(earlier *endpoint) bool {
	s := earlier.pod.Status()
	if s.LacksResources != p.pod.Status().LacksResources {
		return s.LacksResources
	}
	return (s.MaxInflight == 0 || s.MaxInflight > binPackingLimit) && p.light.taken() < earlier.light.taken()
}

// isLightIn reports whether a listed request needs no slot of the endpoint.
func (ps *endpoints) isLightIn(w *Waiter, p *endpoint, now time.Time) bool {
	_, gateways := ps.gatewayRank()
	return p.acceptsLight(gateways, now) && w.matchesList(&p.light.list)
}

// noPodAcceptsLight reports whether pods have started, but none takes a listed request as a light one.
func (ps *endpoints) noPodAcceptsLight(w *Waiter, e *fleet.Entry, now time.Time) bool {
	p, _ := ps.lightEndpoint(w, e, now)
	return p == nil && e.StartedPods() > 0
}

// classifyQueue applies new values of light_requests and fair_queue to the queued requests.
func (d *Dispatcher) classifyQueue(e *fleet.Entry, now time.Time) {
	d.queues.setFairQueue(e.FairQueue())
	if d.queues.setLightList(e.LightRequests()) {
		for w := range d.queues.clients.All {
			d.startWaiting(w, now)
		}
	}
}

// assignLight assigns the queued requests that a pod accepts as light.
func (d *Dispatcher) assignLight(e *fleet.Entry, now time.Time) {
	d.classifyQueue(e, now)
	if d.queues.listed == 0 || e.Deleted() || d.policy.checkStopped(e) != nil || d.endpoints.firstServing(e, classClient) == nil {
		return
	}
	for w := range d.queues.clients.All {
		if d.queues.listed == 0 {
			return
		}
		if !w.listed || d.policy.timeLeft(w, e, now) <= 0 {
			continue
		}
		p, anyAccepts := d.endpoints.lightEndpoint(w, e, now)
		if !anyAccepts {
			return
		}
		if p != nil {
			d.recordColdStart(w, e, now)
			d.assignQueued(w, p, now)
		}
	}
}
