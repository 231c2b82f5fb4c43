package main

import (
	"math/rand/v2"
	"slices"
	"time"
)

const second = time.Second

// A call is sent at a fixed time after the start of its load, and keeps the handler waiting for work.
type call struct{ at, work time.Duration }

// A load is the traffic and the settings of one function, which begins at zero.
type load struct {
	name           string
	limit, maxPods int
	start          time.Duration // how long the handler needs until it listens
	warmUp         time.Duration // the waits of earlier calls are not counted, but their failures are
	oneInstance    bool          // all calls go to the same instance of weir
	calls          []call        // sorted by time
}

// loads returns the loads of a run, the longest first. The number of the run is the random seed.
func loads(run int) []load {
	random := rand.New(rand.NewPCG(uint64(run), 0))
	poisson := func(from, to time.Duration, perSecond float64, work time.Duration) (calls []call) {
		for at := from; at < to; at += time.Duration(random.ExpFloat64() / perSecond * float64(second)) {
			calls = append(calls, call{at, work})
		}
		return calls
	}
	burst := func(at time.Duration, n int, work time.Duration) []call {
		return slices.Repeat([]call{{at, work}}, n)
	}
	batches := burst(0, 4, 3*second)
	for i := range time.Duration(12) {
		batches = append(batches, burst((20+4*i)*second, 4, 3*second)...)
	}
	return []load{
		{name: "long-job", limit: 1, maxPods: 6, calls: slices.Concat(burst(0, 1, 280*second), burst(2*second, 8, 10*second))},
		{name: "step", limit: 10, maxPods: 6, calls: slices.Concat(
			poisson(0, 40*second, 1, 4*second), poisson(40*second, 130*second, 6, 4*second), poisson(130*second, 170*second, 1, 4*second))},
		{name: "steady", limit: 10, maxPods: 6, warmUp: 95 * second, oneInstance: true, calls: poisson(0, 170*second, 7, 2*second)},
		{name: "slow-start", limit: 10, maxPods: 6, start: 20 * second, calls: poisson(0, 120*second, 4, 2*second)},
		{name: "batches", limit: 4, maxPods: 1, warmUp: 20 * second, calls: batches},
		{name: "small-pods", limit: 2, maxPods: 6, calls: burst(0, 60, 5*second)},
		{name: "burst", limit: 50, maxPods: 6, calls: burst(0, 60, 5*second)},
		{name: "one-call", limit: 10, maxPods: 6, calls: burst(0, 1, 0)},
	}
}
