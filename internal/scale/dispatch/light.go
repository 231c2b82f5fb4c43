package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// A request is listed if it matches the light_requests of any pod, and light while it runs in such a pod without a slot.
// A light request keeps the function and its pod running, but is no load. A listed request waits in the clients' queue
// only until a pod accepts it as light, whatever its position. Asynchronous calls are never listed, because the slots set their pace.

// lightPause is how long a pod gets no light requests after it has rejected one.
const lightPause = 200 * time.Millisecond

// lightCounts are the listed requests of a function. The dispatcher's lock guards them.
type lightCounts struct {
	list    *light.List // by which the queue was last classified
	total   uint64
	queued  int
	running int // without monitors
	waiting int // those that are no load, without monitors
}

// podLight is the part of an endpoint for light requests.
type podLight struct {
	text              string // of list
	list              light.List
	running, monitors int
	pausedUntil       time.Time
}

func (r *podLight) taken() int { return r.running + r.monitors }

func (w *Waiter) isIn(list *light.List) bool {
	return list != nil && w.Request != nil && !w.Async && w.Port == 0 && w.Request.IsIn(*list)
}

// acceptsLight reports whether the pod takes one more of the requests on its list.
func (p *endpoint) acceptsLight(c *criteria) bool {
	r := &p.light
	if text := p.pod.Status().Light; text != r.text {
		r.text = text
		r.list, _ = light.Parse(text) // an invalid one selects nothing
	}
	return len(r.list) > 0 && p.pod.State() == fleet.Started && !c.now.Before(r.pausedUntil) &&
		r.taken() < roundedShare(light.MaxRunning, c.gateways)
}

// lightEndpoint returns where w would be light, or nil. except may be nil. anyAccepts is false if the result is nil for
// all requests.
func (d *Dispatcher) lightEndpoint(w *Waiter, e *fleet.Entry, except *fleet.Pod, now time.Time) (best *endpoint, anyAccepts bool) {
	d.endpoints.update(e)
	c := d.criteria(e, now)
	for _, p := range d.endpoints.all {
		if p.pod == except || !p.acceptsLight(&c) {
			continue
		}
		anyAccepts = true
		if w.isIn(&p.light.list) && (best == nil || p.suitsLightBetter(best)) {
			best = p
		}
	}
	return best, anyAccepts
}

// suitsLightBetter compares p with an earlier endpoint. A pod that lacks the resources for a job may have enough for a
// light request. Small pods are filled in order, as with slots.
func (p *endpoint) suitsLightBetter(earlier *endpoint) bool {
	s := earlier.pod.Status()
	if s.LacksResources != p.pod.Status().LacksResources {
		return s.LacksResources
	}
	return (s.MaxInflight == 0 || s.MaxInflight > packLimit) && p.light.taken() < earlier.light.taken()
}

// selectFor returns the endpoint for a request that is not queued, or nil if it must wait.
func (d *Dispatcher) selectFor(w *Waiter, e *fleet.Entry, now time.Time) *endpoint {
	if w.listed && d.firstServing(e, d.classOf(w)) != nil {
		if p, _ := d.lightEndpoint(w, e, nil, now); p != nil {
			return p
		}
	}
	if !d.isNext(w) {
		return nil
	}
	return d.selectEndpoint(e, now, d.classOf(w))
}

// isLightIn reports whether a listed request needs no slot of the endpoint.
func (d *Dispatcher) isLightIn(w *Waiter, p *endpoint, now time.Time) bool {
	c := d.criteria(d.entry.Load(), now)
	return p.acceptsLight(&c) && w.isIn(&p.light.list)
}

// exceedsLight reports whether pods have started, but none takes a listed request as a light one.
func (d *Dispatcher) exceedsLight(w *Waiter, now time.Time) bool {
	e := d.entry.Load()
	p, _ := d.lightEndpoint(w, e, nil, now)
	return p == nil && e.StartedPods() > 0
}

// classifyQueue applies a new list to the queued requests.
func (d *Dispatcher) classifyQueue(list *light.List, now time.Time) {
	if list == d.light.list {
		return
	}
	d.light.list, d.light.queued = list, 0
	for w := d.queue.head; w != nil; w = w.next {
		d.stopWaiting(w, now)
		w.listed = w.isIn(list)
		if w.listed {
			d.light.queued++
		}
		d.startWaiting(w, now)
	}
}

// assignLight assigns the queued requests that a pod accepts as light.
func (d *Dispatcher) assignLight(e *fleet.Entry, now time.Time) {
	d.classifyQueue(e.Light(), now)
	if d.light.queued == 0 || e.Deleted() || d.checkStopped(e) != nil || d.firstServing(e, classClient) == nil {
		return
	}
	for next := d.queue.head; next != nil && d.light.queued > 0; {
		w := next
		next = w.next
		if !w.listed || d.timeLeft(w, e, now) <= 0 {
			continue
		}
		p, anyAccepts := d.lightEndpoint(w, e, nil, now)
		if !anyAccepts {
			return
		}
		if p != nil {
			d.noteStart(w, e, now)
			d.assignQueued(w, p, now)
		}
	}
}

// countLight counts a light request that starts (1) or ends (-1).
func (d *Dispatcher) countLight(w *Waiter, p *endpoint, n int, now time.Time) {
	if w.Monitor {
		p.light.monitors += n
		d.runningMonitors += n
		return
	}
	p.light.running += n
	d.light.running += n
	p.running.add(0, now) // so that reports include the pod
}

// releaseLight is releaseLocked for a light request. Its success does not show that a slot is free.
func (d *Dispatcher) releaseLight(w *Waiter, p *endpoint, result Result, now time.Time) {
	d.countLight(w, p, -1, now)
	if !w.Monitor && (result == ResultHandled || result == ResultBroken) {
		p.handled++
		d.lastHandled = now
	}
	if result == ResultRejected || result == ResultAtLimit {
		p.light.pausedUntil = now.Add(lightPause)
	}
	if result != ResultHandled {
		p.recordResult(result, now)
	}
	if p.removed {
		p.closeConnections()
	}
	d.assignLight(d.entry.Load(), now)
}

// addLight shows the listed requests as one open request, unless others keep the function awake.
func (d *Dispatcher) addLight(demand *fleet.Demand) {
	demand.Light = d.light.total
	switch {
	case demand.Running > 0:
	case d.light.running > 0:
		demand.Running, demand.OnlyLight = 1, demand.Waiting == 0
	case d.light.waiting > 0 && demand.Waiting == 0:
		demand.Waiting, demand.OnlyLight = 1, true
	}
}
