package guard

import "github.com/weir-run/weir/internal/host/resource"

// Thresholds are meant for what requests use. A handler may also hold most of a
// resource without any request: a fixed heap, a model, a pool of threads. That is
// its idle baseline. A default threshold leaves a margin above that level.

// baselinePolicy says which samples without a running request set the idle baseline.
type baselinePolicy int

const (
	// baselineIgnored leaves the threshold where it is set.
	baselineIgnored baselinePolicy = iota
	// baselineAtStart uses only the first sample.
	baselineAtStart
	// baselineBeforeRequests uses those before the first request, so that a leak still
	// reaches the threshold.
	baselineBeforeRequests
	// baselineAlways uses all, so that a model may be loaded late and a heap may grow.
	baselineAlways
)

const (
	// usableHeadroomFraction is how much of what is free above the idle baseline requests may use. The
	// remainder is for errors of the estimate.
	usableHeadroomFraction = 2.0 / 3
	// A raised threshold still keeps minFreeFraction of the limit free, or minReserveFraction of the largest reserve if that is less.
	minFreeFraction    = 0.01
	minReserveFraction = 0.1
)

// idleBaseline is the usage without requests.
type idleBaseline struct {
	policy  baselinePolicy
	samples []resource.Sample // in the order of the source
	final   bool
}

// update takes samples, of which lastingWork uses the amount lasting.
func (b *idleBaseline) update(samples []resource.Sample, load requestLoad, idle bool, lasting uint64) {
	if b.policy == baselineIgnored || b.policy == baselineBeforeRequests && !load.noRequestsYet() {
		b.final = true
	}
	if idle && !b.final {
		b.samples = append(b.samples[:0], samples...)
		for i := range b.samples {
			b.samples[i].Used -= min(lasting, b.samples[i].Used)
		}
		b.final = b.policy == baselineAtStart
	}
}

// raiseThreshold returns the threshold for sample i: threshold, or more if that leaves too
// little above the idle baseline.
func (b *idleBaseline) raiseThreshold(threshold float64, i int, limit, maxReserve float64) (raised float64) {
	if i >= len(b.samples) {
		return threshold
	}
	idle := float64(b.samples[i].Used)
	highest := limit - min(minFreeFraction*limit, minReserveFraction*maxReserve)
	return max(threshold, min(idle+usableHeadroomFraction*(limit-idle), highest))
}
