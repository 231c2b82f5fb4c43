package main

import (
	"fmt"
	"slices"
	"time"
)

// noticeableWait is the wait for a pod above which a request counts as one that waits.
const noticeableWait = 100 * time.Millisecond

// tally counts requests and pods between two times, of a simulation or of a real run.
type tally struct {
	from, to         time.Duration
	waits            []time.Duration // for a pod, of the requests that got one
	rejected, starts int
	podTime          time.Duration
}

func (t *tally) addWait(r request, wait time.Duration) {
	if r.at >= t.from {
		t.waits = append(t.waits, wait)
	}
}

func (t *tally) addRejected(r request) {
	if r.at >= t.from {
		t.rejected++
	}
}

// addPod counts a pod's life, including its start and its drain.
func (t *tally) addPod(created, ended time.Duration) {
	t.podTime += max(0, min(ended, t.to)-max(created, t.from))
	if created >= t.from && created <= t.to {
		t.starts++
	}
}

// score is the cost and the waiting of a run. Times are in seconds.
type score struct {
	cost, starts, failed      float64
	percentWaiting, mean, p99 float64
}

// score counts a rejected request as one that waited for waitTimeout.
func (t *tally) score() score {
	waits := append(slices.Repeat([]time.Duration{waitTimeout}, t.rejected), t.waits...)
	slices.Sort(waits)
	s := score{cost: t.podTime.Seconds(), starts: float64(t.starts), failed: float64(t.rejected), p99: quantileOf(waits, 0.99).Seconds()}
	for _, wait := range waits {
		s.mean += wait.Seconds() / float64(len(waits))
		if wait > noticeableWait {
			s.percentWaiting += 100 / float64(len(waits))
		}
	}
	return s
}

func quantileOf(sorted []time.Duration, quantile float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(quantile*float64(len(sorted)-1))]
}

// add adds another score, with one weight for its totals and one for its waits.
func (s *score) add(other score, totals, waits float64) {
	s.cost += totals * other.cost
	s.starts += totals * other.starts
	s.failed += totals * other.failed
	s.percentWaiting += waits * other.percentWaiting
	s.mean += waits * other.mean
	s.p99 += waits * other.p99
}

// scoreHeading ends the heading of a table with two columns before those of a score.
const scoreHeading = "| replica-seconds | requests that wait | mean wait | p99 wait | failed | pod starts |\n|---|---|--:|--:|--:|--:|--:|--:|\n"

// row returns a row of that table.
func (s score) row(startup time.Duration, name string) string {
	return fmt.Sprintf("| %g s | %s | %.0f | %.1f %% | %.2f s | %.1f s | %.0f | %.0f |\n",
		startup.Seconds(), name, s.cost, s.percentWaiting, s.mean, s.p99, s.failed, s.starts)
}
