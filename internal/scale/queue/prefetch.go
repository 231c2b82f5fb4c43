package queue

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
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
	// maxCallsInTransit limits the calls that make up for a slow store.
	maxCallsInTransit = 128
)

// prefetcher calculates how many calls of a function the gateway gets, and how many are fetched. Only the
// gateway knows how many can run. It always gets some more, which wait there for the next free slot.
type prefetcher struct {
	// running are the calls that the gateway has. waiting is how many of them have no slot.
	running map[*job]struct{}
	waiting atomic.Int64
	// These are the average duration and size in bytes of a call.
	meanTime   time.Duration
	meanSize   float64
	throughput throughput
	// readsRecords is true if the last call had to read its record. Meanwhile a call counts as waiting.
	readsRecords bool
}

// gatewayCredit returns how many more calls the gateway may get. The queue counts no slots, because its count would lag behind
// the dispatcher's. One call waits in the gateway, plus one for every two that run. More would fill few additional slots,
// and inflate the load that the autoscaler sees.
func (f *prefetcher) gatewayCredit(q *Queue, e *fleet.Entry) (moreCalls int) {
	spec := &e.Function().Spec
	rank, instances := q.instanceRank()
	if spec.Stopped || !q.pods.HasAsyncQuota(e) {
		return 0
	}
	waiting := int(f.waiting.Load())
	n := 1 + (len(f.running)-waiting)/2 - waiting
	if f.readsRecords && f.meanTime < longCallThreshold {
		n += min(f.throughput.callsInTransit(), int(maxPrefetchBytes/max(f.meanSize, 1)))
	}
	if most := spec.AsyncConcurrency; most > 0 {
		n = min(n, fleet.InstanceQuota(most, rank, instances, e.Function().Ref.String())-len(f.running))
	}
	return n
}

// fetchCount returns how many more calls to fetch. bytes is the size of the prefetched ones.
// Calls are prefetched in batches, to save requests to the store.
func (f *prefetcher) fetchCount(credit, prefetched, bytes int) int {
	n := credit - prefetched
	extra := f.prefetchCount()
	if extra > 0 && f.meanSize > 0 {
		extra = min(extra, int(float64(maxPrefetchBytes-bytes)/f.meanSize))
	}
	extra = max(0, extra)
	if n <= 0 && n+extra < extra/2 {
		return 0
	}
	return n + extra
}

func (f *prefetcher) prefetchCount() int {
	running := len(f.running) - int(f.waiting.Load())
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
