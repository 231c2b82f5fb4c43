package dispatch

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// successesPerTrial is how many requests the other pods serve between two trials while they have free slots.
// With pauses alone, each request to a rarely used function would be a trial.
const successesPerTrial = 10

// outlierDetector decides which failing pods are ejected, and when they get a request anyway: a trial. It is a view of the
// endpoints, and has no state of its own. An ejected pod also gets a request that would otherwise reach the hold timeout.
type outlierDetector []*endpoint

// isEjected reports whether p gets only trials. One failing pod may be ejected for each serving pod that works, so neither
// the last pod nor more than half of the pods are ejected. If the requests themselves cause the failures, the other pods
// soon fail too, which ends the ejection.
func (t outlierDetector) isEjected(p *endpoint) bool {
	return p.health.failing() && t.hasWorkingMajority(p, isServing)
}

// reportsUnhealthy is isEjected for an unhealthy pod, except that it stays true while the working pods restart.
func (t outlierDetector) reportsUnhealthy(p *endpoint) bool {
	return p.health.unhealthy() && t.hasWorkingMajority(p, func(pod *fleet.Pod) bool { return pod.State() != fleet.PodStopping })
}

func isServing(p *fleet.Pod) bool {
	return p.State() == fleet.PodStarted && p.Status().Condition <= fleet.ConditionNormal
}

// hasWorkingMajority reports whether the working pods outnumber those that have been failing for longer than p.
func (t outlierDetector) hasWorkingMajority(p *endpoint, counts func(*fleet.Pod) bool) bool {
	surplus := 0
	for _, other := range t {
		switch h := &other.health; {
		case !counts(other.pod):
		case h.mostlySucceeds():
			surplus++
		case h.failing() && h.streak.number < p.health.streak.number:
			surplus--
		}
	}
	return surplus > 0
}

// isAwaitingTrial reports whether p is ejected, and its next trial is still to come.
func (t outlierDetector) isAwaitingTrial(p *endpoint, now time.Time) bool {
	return t.isEjected(p) && now.Before(p.health.streak.nextTrial)
}

// leavesNoPodFor reports whether w is a retry, and each pod that could take it is ejected.
func (t outlierDetector) leavesNoPodFor(w *Waiter) bool {
	return w.retrying && !slices.ContainsFunc(t, func(p *endpoint) bool { return isServing(p.pod) && w.mayUse(p) && !t.isEjected(p) })
}

// trialUrgency is how much a request depends on an ejected pod.
type trialUrgency int

const (
	urgencyHasOtherSlot trialUrgency = iota
	urgencyWouldWait
	urgencyWouldFail
)

// chooseEjectedForTrial returns an ejected endpoint that is to get w, or nil.
func (ps *endpoints) chooseEjectedForTrial(w *Waiter, e *fleet.Entry, now time.Time, class slotClass, need trialUrgency) *endpoint {
	if class == classHealthCheck || w.retrying && need == urgencyHasOtherSlot || ps.firstServing(e, class) == nil {
		return nil
	}
	t, c := outlierDetector(ps.all), ps.criteria(e, now)
	c.class, c.trial = class, true
	ps.health.mayHaveFailing = slices.ContainsFunc(ps.all, func(p *endpoint) bool { return p.health.failing() })
	for _, p := range ps.all {
		if !t.isEjected(p) || !w.mayUse(p) {
			continue
		}
		s := &p.health.streak
		next := s.nextTrial
		if need == urgencyWouldWait {
			next = s.earliestTrialTime(&ps.health, w.arrived)
		}
		due := !now.Before(next) && (need == urgencyWouldWait || ps.health.successes-s.successesAtTrial >= successesPerTrial)
		if (due || need == urgencyWouldFail || t.leavesNoPodFor(w)) && ps.availability(p, &c) != slotUnavailable {
			return p
		}
		if pause := next.Sub(now); pause > 0 {
			ps.recheckAfter = min(ps.recheckAfter, pause)
		}
	}
	return nil
}

// tryEjectedPod gives a client's request whose wait has expired to an ejected pod, which may work again. It reports
// whether the request has moved. As with overflowToPodQueue, it moves only once.
func (d *Dispatcher) tryEjectedPod(w *Waiter, e *fleet.Entry, now time.Time) (assigned bool) {
	if !d.endpoints.health.mayHaveFailing || !w.isClient() || w.overflowed {
		return false
	}
	p := d.endpoints.chooseEjectedForTrial(w, e, now, classClient, urgencyWouldFail)
	if p == nil {
		return false
	}
	w.overflowed = true
	d.assignQueued(w, p, now)
	return true
}

// recordOutcome consumes w.Outcome. Health checks and light requests do not count: a pod that can do no work may still serve those.
func (d *Dispatcher) recordOutcome(w *Waiter, p *endpoint, now time.Time) {
	outcome, h := w.Outcome, &p.health
	w.Outcome = OutcomeUnknown
	switch {
	case w.state != stateRunningInSlot || w.Kind == KindHealthCheck:
	case outcome == OutcomeFailure:
		h.addFailure(&d.endpoints.health, w.trial, now)
		if d.endpoints.health.mayHaveFailing {
			d.recheckIfQueued() // another pod may no longer be ejected
		}
	case outcome == OutcomeSuccess:
		if h.lastSuccess.IsZero() {
			p.pod.MarkServed()
		}
		if h.unhealthy() { // the log may block
			go d.registry.cfg.Log.Info("an avoided replica works again, and gets its share of the requests", "function", d.name, "replica", p.pod.Info().Name)
		}
		h.addSuccess(&d.endpoints.health, now.Sub(w.assigned), now)
	}
}

// countUnhealthyPods counts the pods that this gateway reports as unhealthy.
func (d *Dispatcher) countUnhealthyPods() (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endpoints.update(d.entry.Load())
	for _, p := range d.endpoints.all {
		if p.pod.State() == fleet.PodStarted && outlierDetector(d.endpoints.all).reportsUnhealthy(p) {
			n++
		}
	}
	return n
}
