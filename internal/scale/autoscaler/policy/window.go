package policy

import (
	"slices"
	"time"
)

// A window has one bucket per second. The number of buckets is enough for the longest
// window and a part of one more second, rounded up to a power of two.
const (
	bucketWidth = time.Second
	numBuckets  = 64
	bucketMask  = numBuckets - 1
)

// firstReadingSpan is the time that the first reading is recorded for. It is a present value,
// not a mean, so it should have almost no weight after the second reading.
const firstReadingSpan = time.Millisecond

// loadWindow remembers a load for StableWindow. It can be copied: sums is never modified
// after it was stored. A window without load allocates nothing.
type loadWindow struct {
	// sums holds load × seconds per bucket; nil if all are 0.
	sums *[numBuckets]float64
	// from and at are the begin and end of the recorded time.
	from, at time.Duration
	filled   bool
}

// record adds the mean load between the last record and at.
func (w loadWindow) record(at time.Duration, load float64) loadWindow {
	if !w.filled {
		w = loadWindow{from: at - firstReadingSpan, at: at - firstReadingSpan, filled: true}
	}
	if at <= w.at {
		return w
	}
	if w.sums == nil && load == 0 {
		w.at = at
		return w
	}
	var sums [numBuckets]float64
	if w.sums != nil {
		sums = *w.sums
	}
	first, last := bucketAt(w.at), bucketAt(at)
	if last-first >= numBuckets {
		sums = [numBuckets]float64{}
		first = last - numBuckets + 1
	}
	for b := first; b <= last; b++ {
		begin, end := time.Duration(b)*bucketWidth, time.Duration(b+1)*bucketWidth
		if begin >= w.at {
			sums[b&bucketMask] = 0
		}
		sums[b&bucketMask] += load * (min(end, at) - max(begin, w.at)).Seconds()
	}
	w.at = at
	w.sums = nil
	if sums != ([numBuckets]float64{}) {
		w.sums = &sums
	}
	return w
}

// bucketAt is floor(at / bucketWidth).
func bucketAt(at time.Duration) int64 {
	b := int64(at / bucketWidth)
	if at%bucketWidth < 0 {
		b--
	}
	return b
}

// mean returns the mean load over the last span, or over the recorded part of it. at must
// not be before the last record.
func (w loadWindow) mean(at, span time.Duration) float64 {
	begin := max(at-span, w.from, at-StableWindow)
	if w.sums == nil || begin >= w.at {
		return 0
	}
	var sum float64
	for b := bucketAt(begin); b <= bucketAt(w.at); b++ {
		sum += w.sums[b&bucketMask] * w.bucketFractionSince(b, begin)
	}
	return sum / (w.at - begin).Seconds()
}

// bucketFractionSince is the share of a bucket's recorded time that is at begin or later.
func (w loadWindow) bucketFractionSince(b int64, begin time.Duration) float64 {
	start := max(time.Duration(b)*bucketWidth, w.from)
	end := min(time.Duration(b+1)*bucketWidth, w.at)
	if begin <= start {
		return 1
	}
	if begin >= end {
		return 0
	}
	return float64(end-begin) / float64(end-start)
}

// maxWindow remembers the highest number of replicas that was wanted within a
// down-window. It is a monotonic queue: each entry is lower and later than the one
// before. It can be copied.
type maxWindow struct {
	past   []recommendation
	last   recommendation
	filled bool
}

// recommendation is a number of replicas, and the last time that it was wanted.
type recommendation struct {
	replicas int
	at       time.Duration
}

// record adds the number wanted now, and drops those older than span.
func (m maxWindow) record(at time.Duration, replicas int, span time.Duration) maxWindow {
	switch {
	case !m.filled || replicas >= m.last.replicas:
		n := len(m.past)
		for n > 0 && m.past[n-1].replicas <= replicas {
			n--
		}
		m.past = m.past[:n]
	default:
		m.past = append(slices.Clip(m.past), m.last)
	}
	m.last, m.filled = recommendation{replicas, at}, true
	for len(m.past) > 0 && at-m.past[0].at >= span {
		m.past = m.past[1:]
	}
	if len(m.past) == 0 {
		m.past = nil
	}
	return m
}

// max is the highest number within the window.
func (m maxWindow) max() int {
	if len(m.past) > 0 {
		return m.past[0].replicas
	}
	return m.last.replicas
}
