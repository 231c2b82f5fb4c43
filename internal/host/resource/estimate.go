package resource

import (
	"sort"
	"time"
)

// estimator estimates how many requests may run so that together they stay below the threshold. The current usage is not
// enough for this: requests that have just started have not allocated yet, and a hundred can start between two samples.
//
// Two limits apply. needs reserves for each request what earlier ones have used above the baseline. ramp raises the
// number in steps while that many have never run at once. Either may be too low, so the other requests wait. They are
// rejected only if they would not fit even at a fraction of the lowest recent need.
//
// The estimate fails if requests differ unpredictably; docs/BACKPRESSURE.md has examples. This command simulates many
// kinds of load: SOAK=1 go test -v -run Estimate ./internal/host/resource
type estimator struct {
	// guess is the assumed need of the first requests, and min the lowest assumed need, in the unit of the resource.
	guess, min float64
	// fixed means that each request is always assumed to need guess.
	fixed bool

	baseline baseline
	needs    needs
	ramp     ramp
	gap      gap
}

// observation is a sample with the load right before it.
type observation struct {
	at        time.Time
	used      float64
	remaining float64 // amount below the nearest threshold; negative above it
	tripped   bool
	load
	starts []time.Time // of the running requests, in order
	steady bool        // no request has started or ended while the sample was taken
}

func (o observation) threshold() float64 { return o.used + o.remaining }

// startedBy returns how many of the running requests had started at t.
func (o observation) startedBy(t time.Time) int {
	return sort.Search(len(o.starts), func(i int) bool { return o.starts[i].After(t) })
}

// tolerance is the factor by which requests must exceed the room before they are rejected. Their peaks may not coincide.
const tolerance = 2

func (e *estimator) update(o observation) allowance {
	a, running := allowAll, float64(o.running)
	if e.fixed {
		a.running = count(running + o.remaining/e.guess)
		return a
	}
	measured := e.baseline.update(o)
	roundEnded := e.ramp.update(o)
	e.needs.update(o, &e.baseline, measured, roundEnded)

	room := max(0, o.threshold()-e.baseline.level)
	most, least := max(e.min, e.needs.most(&e.baseline)), e.needs.least
	byNeed := max(1, count(min(room/most, running+o.remaining/most)))
	byRamp := e.ramp.limit(o, room/e.guess)
	a.running = min(byNeed, byRamp)
	holding := o.used - e.baseline.level
	each := holding / max(1, running)
	a.occupied, a.large = o.running >= a.running && !e.baseline.little(holding, o), !e.baseline.little(each, o)
	a.certain = each > o.remaining || least*float64(a.running+1) > room
	if least > 0 {
		a.plausible = tolerance * max(a.running, count(room/least))
	}
	if e.gap.update(o, o.tripped || byNeed < byRamp, measured, &e.ramp) {
		a.running, a.measuring = 0, true
	}
	return a
}
