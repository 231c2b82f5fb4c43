package queue

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// cancellationMemoryTTL is how long a canceled call is remembered, because the store may be delivering it.
const cancellationMemoryTTL = time.Minute

// maxRememberedCancellations limits the number of remembered calls.
const maxRememberedCancellations = 100_000

// activeJobs has all jobs of this instance. It is not divided by lane, because an ID does not say which lane it belongs
// to. It remembers cancellations under the same lock, so that a call that is canceled during its delivery cannot start.
type activeJobs struct {
	mu   sync.Mutex
	byID map[storage.ID]*job
	// cancelled has the calls that Cancel has recently canceled, and ranges has those of CancelAll.
	cancelled map[storage.ID]time.Time
	ranges    map[storage.Lane]cancelRange
}

func newActiveJobs() *activeJobs {
	return &activeJobs{byID: map[storage.ID]*job{}, cancelled: map[storage.ID]time.Time{}, ranges: map[storage.Lane]cancelRange{}}
}

// add returns false if the call has a job already, which then uses the delivery of j.
func (a *activeJobs) add(j *job) (added bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if here := a.byID[j.id]; here != nil {
		here.mu.Lock()
		defer here.mu.Unlock()
		here.delivery = j.delivery
		return false
	}
	_, cancelled := a.cancelled[j.id]
	j.cancelled = cancelled || a.ranges[j.lane].covers(j.id.Seq)
	a.byID[j.id] = j
	return true
}

func (a *activeJobs) remove(j *job) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byID[j.id] == j {
		delete(a.byID, j.id)
	}
}

// find returns the job of a call, or nil if this instance does not process it.
func (a *activeJobs) find(id storage.ID) *job {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byID[id]
}

func (a *activeJobs) all() []*job {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.byID))
}

func (a *activeJobs) countByLane() map[storage.Lane]int {
	counts := map[storage.Lane]int{}
	for _, j := range a.all() {
		counts[j.lane]++
	}
	return counts
}

// cancel stops a call now, or when the store delivers it.
func (a *activeJobs) cancel(id storage.ID) {
	a.mu.Lock()
	if len(a.cancelled) < maxRememberedCancellations {
		a.cancelled[id] = time.Now()
	}
	j := a.byID[id]
	a.mu.Unlock()
	if j != nil {
		j.cancelCall()
		j.queue.wake(false)
	}
}

// cancelRange is cancel for all calls of a range.
func (a *activeJobs) cancelRange(m cancelRange) {
	var stopped []*job
	m.at = time.Now()
	a.mu.Lock()
	if earlier, ok := a.ranges[m.Lane]; ok && m.After <= earlier.Through && earlier.After <= m.Through {
		m.After, m.Through = min(m.After, earlier.After), max(m.Through, earlier.Through)
	}
	a.ranges[m.Lane] = m
	for id, j := range a.byID {
		if j.lane == m.Lane && m.covers(id.Seq) {
			stopped = append(stopped, j)
		}
	}
	a.mu.Unlock()
	// Cancel the newest first. They are waiting, and would otherwise take the slots that the canceled running calls free.
	slices.SortFunc(stopped, func(a, b *job) int { return cmp.Compare(b.id.Seq, a.id.Seq) })
	for _, j := range stopped {
		j.cancelCall()
	}
}

// isBeingCancelled reports whether CancelAll works on a lane.
func (a *activeJobs) isBeingCancelled(lane storage.Lane) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	m := a.ranges[lane]
	return m.Hold && time.Since(m.at) < cancelFetchPause
}

func (a *activeJobs) forgetOldCancellations() {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.cancelled, func(_ storage.ID, at time.Time) bool { return time.Since(at) > cancellationMemoryTTL })
	maps.DeleteFunc(a.ranges, func(_ storage.Lane, m cancelRange) bool { return time.Since(m.at) > cancellationMemoryTTL })
}
