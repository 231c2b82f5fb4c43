package queue

import (
	"math"
	"time"
)

const (
	// prefetchTime is the time for which calls are fetched in advance, so that pods stay busy while
	// the store responds.
	prefetchTime = 50 * time.Millisecond
	// longCallThreshold is the duration from which calls are not fetched in advance.
	longCallThreshold = 500 * time.Millisecond
	// maxPrefetch and maxPrefetchBytes limit the calls that are fetched in advance.
	maxPrefetch      = 64
	maxPrefetchBytes = 4 << 20
	// maxCallsInTransit limits the extra calls that are fetched to hide the latency of the store.
	maxCallsInTransit = 128
)

// prefetcher calculates how many calls of a function are fetched in advance.
type prefetcher struct {
	// These are the average duration and size in bytes of a call.
	meanTime   time.Duration
	meanSize   float64
	throughput throughput
	// readsRecords is true if the last call had to read its record. Meanwhile a call counts as waiting.
	readsRecords bool
}

// callsReadingRecords returns functionQueue.inTransit.
func (f *prefetcher) callsReadingRecords() int {
	if !f.readsRecords || f.meanTime >= longCallThreshold {
		return 0
	}
	return min(f.throughput.callsInTransit(), int(maxPrefetchBytes/max(f.meanSize, 1)))
}

// fetchCount returns how many more calls to fetch. bytes is the size of the prefetched ones.
// Calls are prefetched in batches, to save requests to the store.
func (f *prefetcher) fetchCount(credit, running, prefetched, bytes int) int {
	n := credit - prefetched
	extra := f.prefetchCount(running)
	if extra > 0 && f.meanSize > 0 {
		extra = min(extra, int(float64(maxPrefetchBytes-bytes)/f.meanSize))
	}
	extra = max(0, extra)
	if n <= 0 && n+extra < extra/2 {
		return 0
	}
	return n + extra
}

func (f *prefetcher) prefetchCount(running int) int {
	if f.meanTime == 0 || f.meanTime >= longCallThreshold {
		return 0
	}
	n := math.Ceil(float64(running) * float64(prefetchTime) / float64(f.meanTime))
	return max(int(min(n, float64(max(maxPrefetch, running)))), f.throughput.callsInTransit())
}

// addDuration adds the duration of a call to the average.
func (f *prefetcher) addDuration(took time.Duration) {
	took = max(took, time.Microsecond)
	if f.meanTime == 0 || f.meanTime >= longCallThreshold && took < longCallThreshold {
		f.meanTime = took
		return
	}
	f.meanTime += (took - f.meanTime) / 8
}

// addSize adds the size of a call to the average.
func (f *prefetcher) addSize(bytes int) {
	if f.meanSize == 0 {
		f.meanSize = float64(bytes)
		return
	}
	f.meanSize += (float64(bytes) - f.meanSize) / 8
}
