package main

import (
	"fmt"
	"slices"
)

// weir's waits may exceed the peer's by the larger of these.
const (
	slackShare   = 0.1
	slackSeconds = 0.5
)

// A result has the added waits in seconds.
type result struct {
	p50, p99, podSeconds float64
	failed               int
}

func (r result) String() string {
	return fmt.Sprintf("%.2f / %.2f s, %.0f pod-seconds, %d failed", r.p50, r.p99, r.podSeconds, r.failed)
}

// percentile uses the nearest rank, and returns 0 without values.
func percentile(values []float64, percent int) float64 {
	if len(values) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(values))[(len(values)*percent+99)/100-1]
}

// summarize returns the median of each figure, but the sum of the failures.
func summarize(runs []result) result {
	var p50, p99, podSeconds []float64
	failed := 0
	for _, r := range runs {
		p50, p99, podSeconds = append(p50, r.p50), append(p99, r.p99), append(podSeconds, r.podSeconds)
		failed += r.failed
	}
	return result{percentile(p50, 50), percentile(p99, 50), percentile(podSeconds, 50), failed}
}

// misses names the bounds that weir exceeds.
func misses(weir, peer result) (names []string) {
	check := func(name string, value, bound float64) {
		if value > bound {
			names = append(names, name)
		}
	}
	check("p50", weir.p50, peer.p50+max(peer.p50*slackShare, slackSeconds))
	check("p99", weir.p99, peer.p99+max(peer.p99*slackShare, slackSeconds))
	check("pod-seconds", weir.podSeconds, peer.podSeconds)
	check("failures", float64(weir.failed), 0)
	return names
}
