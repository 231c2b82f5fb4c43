package guard

import "github.com/weir-run/weir/internal/host/resource"

// Thresholds are meant for what requests use. A handler may also hold most of a
// resource without any request: a fixed heap, a model, a pool of threads. That is
// its resting level. A default threshold leaves a margin above that level.

// restPolicy says which samples without a running request set the resting level.
type restPolicy int

const (
	// restIgnored leaves the threshold where it is set.
	restIgnored restPolicy = iota
	// restAtStart uses only the first sample.
	restAtStart
	// restBeforeRequests uses those before the first request, so that a leak still
	// reaches the threshold.
	restBeforeRequests
	// restAlways uses all, so that a model may be loaded late and a heap may grow.
	restAlways
)

const (
	// restShare is how much of what is free above the resting level requests may use. The
	// remainder is for errors of the estimate.
	restShare = 2.0 / 3
	// maxRaised is the highest share of the limit to which a threshold is raised.
	maxRaised = 0.99
)

// restingLevel is the usage without requests.
type restingLevel struct {
	policy  restPolicy
	samples []resource.Sample // as the source returned them
	final   bool
}

func (r *restingLevel) update(samples []resource.Sample, load load, idle bool) {
	if r.policy == restIgnored || r.policy == restBeforeRequests && !load.unused() {
		r.final = true
	}
	if idle && !r.final {
		r.samples = append(r.samples[:0], samples...)
		r.final = r.policy == restAtStart
	}
}

// raise returns the threshold for sample i: threshold, or more if that leaves too
// little above the resting level.
func (r *restingLevel) raise(threshold float64, i int, limit float64) float64 {
	if i >= len(r.samples) {
		return threshold
	}
	rest := float64(r.samples[i].Used)
	return max(threshold, min(rest+restShare*(limit-rest), maxRaised*limit))
}
