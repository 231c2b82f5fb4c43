package queue

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// prefetchFor is the time for which calls are fetched in advance, so that pods stay busy while
	// the store responds.
	prefetchFor = 50 * time.Millisecond
	// prefetchNever is the duration from which calls are not fetched in advance.
	prefetchNever = 500 * time.Millisecond
	// maxPrefetch and maxHeldBytes limit the calls that are fetched in advance.
	maxPrefetch  = 64
	maxHeldBytes = 4 << 20
	// maxOnTheWay limits the calls that make up for a slow store.
	maxOnTheWay = 128
)

// flow calculates how many calls of a function the gateway gets, and how many are fetched. Only the
// gateway knows how many can run. It always gets some more, which wait there for the next free slot.
type flow struct {
	// running are the calls that the gateway has. waiting is how many of them have no slot.
	running map[*job]struct{}
	waiting atomic.Int64
	// These are the average duration and size in bytes of a call.
	meanTime time.Duration
	meanSize float64
	pace     pace
	// readsRecords is true if the last call had to read its record. Meanwhile a call counts as waiting.
	readsRecords bool
}

// room returns how many more calls the gateway may get.
func (f *flow) room(q *Queue, e *fleet.Entry) int {
	spec := &e.Function().Spec
	rank, instances := q.share()
	if spec.Stopped || !q.pods.HasShare(e) {
		return 0
	}
	waiting := int(f.waiting.Load())
	n := 1 + (len(f.running)-waiting)/2 - waiting
	if f.readsRecords && f.meanTime < prefetchNever {
		n += min(f.pace.calls(), int(maxHeldBytes/max(f.meanSize, 1)))
	}
	if most := spec.AsyncConcurrency; most > 0 {
		n = min(n, fleet.Share(most, rank, instances, e.Function().Ref.String())-len(f.running))
	}
	return n
}

// fetchCount returns how many more calls to fetch. The gateway may get room calls, and held calls with this
// many bytes are here. Calls in advance are fetched in batches, to save requests to the store.
func (f *flow) fetchCount(room, held, bytes int) int {
	n := room - held
	extra := f.prefetchCount()
	if extra > 0 && f.meanSize > 0 {
		extra = min(extra, int(float64(maxHeldBytes-bytes)/f.meanSize))
	}
	extra = max(0, extra)
	if n <= 0 && n+extra < extra/2 {
		return 0
	}
	return n + extra
}

// prefetchCount returns how many calls are fetched in advance.
func (f *flow) prefetchCount() int {
	running := len(f.running) - int(f.waiting.Load())
	if f.meanTime == 0 || f.meanTime >= prefetchNever {
		return 0
	}
	n := math.Ceil(float64(running) * float64(prefetchFor) / float64(f.meanTime))
	return max(int(min(n, float64(max(maxPrefetch, running)))), f.pace.calls())
}

// addTime adds the duration of a call to the average.
func (f *flow) addTime(took time.Duration) {
	took = max(took, time.Microsecond)
	if f.meanTime == 0 || f.meanTime >= prefetchNever && took < prefetchNever {
		f.meanTime = took
		return
	}
	f.meanTime += (took - f.meanTime) / 8
}

// addSize adds the size of a call to the average.
func (f *flow) addSize(bytes int) {
	if f.meanSize == 0 {
		f.meanSize = float64(bytes)
		return
	}
	f.meanSize += (float64(bytes) - f.meanSize) / 8
}
