package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/weir-run/weir/bench/draw/chart"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// result contains the results of a scenario.
type result struct {
	scenario
	tally
	spec      function.Spec
	snapshots []snapshot // one per decisionInterval
	decisions []policy.Decision

	requests, wakes int
}

// snapshot is the state at one point in time.
type snapshot struct {
	at                        time.Duration
	load                      float64
	replicas, started, needed int
	// delayed is the part of the load since the last snapshot that waited or was rejected.
	delayed float64
	// hasWork: a client or the queue has had a request open since the last snapshot.
	hasWork bool
	// abandoned: a replica still runs a request whose client has left.
	abandoned bool
}

// shortage is the longest time in which there were too few started pods for the load, even
// if requests had been distributed perfectly.
func (r *result) shortage() time.Duration {
	var since, longest time.Duration
	short := false
	for _, s := range r.snapshots {
		if float64(s.started*r.maxInflight) >= s.load {
			short = false
			continue
		}
		if !short {
			since, short = s.at, true
		}
		longest = max(longest, s.at+decisionInterval-since)
	}
	return longest
}

// peaks are the highest numbers of requested and of needed replicas.
func (r *result) peaks() (replicas, needed int) {
	for _, s := range r.snapshots {
		replicas, needed = max(replicas, s.replicas), max(needed, s.needed)
	}
	return replicas, needed
}

// directionChanges counts the changes between scaling up and scaling down.
func (r *result) directionChanges() int {
	count, direction, last := 0, 0, r.snapshots[0].replicas
	for _, s := range r.snapshots {
		change := s.replicas - last
		if change*direction < 0 {
			count++
		}
		if change != 0 {
			direction = change
		}
		last = s.replicas
	}
	return count
}

func (r *result) podSeconds() (requested, needed float64) {
	for _, s := range r.snapshots {
		requested += float64(s.replicas) * decisionInterval.Seconds()
		needed += float64(s.needed) * decisionInterval.Seconds()
	}
	return requested, needed
}

func (r *result) rejectedShare() float64 { return float64(r.rejected) / float64(max(1, r.requests)) }

// waitQuantile is a quantile of the time that requests waited for a pod.
func (r *result) waitQuantile(quantile float64) time.Duration {
	return quantileOf(r.waits, quantile)
}

func table(results []*result) string {
	var b strings.Builder
	b.WriteString("| load | requests | rejected | wait for a pod: p50, p99 | longest time with too few pods | highest replicas: actual, needed | changes of direction | pod-seconds: actual, needed |\n|---|---|---|---|---|---|---|---|\n")
	for _, r := range results {
		replicas, needed := r.peaks()
		podSeconds, neededSeconds := r.podSeconds()
		fmt.Fprintf(&b, "| %s | %d | %.2f %% | %.2f s, %.2f s | %s | %d, %d | %d | %.0f, %.0f |\n",
			r.title, r.requests, 100*r.rejectedShare(), r.waitQuantile(0.5).Seconds(), r.waitQuantile(0.99).Seconds(), r.shortage(), replicas, needed, r.directionChanges(), podSeconds, neededSeconds)
	}
	return b.String()
}

// timeToRest is how long the function took after its last work to reach its minimum, or zero if it may, and to stay there.
func (r *result) timeToRest() (_ time.Duration, rests bool) {
	least := r.spec.Min
	if r.spec.ScaleToZero {
		least = 0
	}
	var lastSurplus time.Duration
	for _, s := range r.snapshots {
		rests = s.replicas <= least
		if !rests {
			lastSurplus = s.at
		}
	}
	return max(0, lastSurplus-r.lastWork()), rests
}

func (r *result) lastWork() (at time.Duration) {
	for _, s := range r.snapshots {
		if s.hasWork {
			at = s.at
		}
	}
	return at
}

func faultTable(results []*result) string {
	var b strings.Builder
	b.WriteString("| fault | highest replicas | pod-seconds | from the last work to zero |\n|---|--:|--:|--:|\n")
	for _, r := range results {
		replicas, _ := r.peaks()
		podSeconds, _ := r.podSeconds()
		rest := "not reached"
		if took, rests := r.timeToRest(); rests {
			rest = took.String()
		}
		fmt.Fprintf(&b, "| %s | %d | %.0f | %s |\n", r.title, replicas, podSeconds, rest)
	}
	return b.String()
}

// draw returns the diagram as SVG. All lines are in replicas, so that they share one axis.
func (r *result) draw() chart.Chart {
	perReplica := r.spec.TargetPerReplica(r.maxInflight) * r.spec.Proportion
	line := func(name string, color int, value func(snapshot) float64) chart.Line {
		l := chart.Line{Name: name, Color: color}
		for _, s := range r.snapshots {
			l.Points = append(l.Points, [2]float64{s.at.Minutes(), value(s)})
		}
		l.Points = corners(l.Points)
		return l
	}
	lines := []chart.Line{
		line("load, in replicas", 3, func(s snapshot) float64 { return s.load / perReplica }),
		line("requested replicas", 2, func(s snapshot) float64 { return float64(s.replicas) }),
		line("started pods", 1, func(s snapshot) float64 { return float64(s.started) }),
		line("waiting or rejected load, in replicas", 0, func(s snapshot) float64 { return s.delayed / perReplica }),
	}
	top := 4.0
	for _, l := range lines {
		for _, p := range l.Points {
			top = max(top, p[1])
		}
	}
	return chart.Chart{
		Title: r.title, Unit: "replicas", XUnit: "minutes", Lines: lines,
		X: chart.Axis{To: r.length.Minutes(), Ticks: ticks(r.length.Minutes(), 8)},
		Y: chart.Axis{To: top * 1.02, Ticks: ticks(top, 6)},
	}
}

// ticks returns round numbers from 0 to highest, in about n steps.
func ticks(highest float64, n int) []float64 {
	interval, factors := 1.0, []float64{2, 2.5, 2}
	for i := 0; highest/interval > float64(n); i++ {
		interval *= factors[i%len(factors)]
	}
	var all []float64
	for v := 0.0; v <= highest; v += interval {
		all = append(all, v)
	}
	return all
}

// corners removes points between two others with the same value.
func corners(points [][2]float64) [][2]float64 {
	var kept [][2]float64
	for i, p := range points {
		if i == 0 || i == len(points)-1 || points[i-1][1] != p[1] || points[i+1][1] != p[1] {
			kept = append(kept, p)
		}
	}
	return kept
}
