package fleet

import (
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
)

// Kubernetes restarts a container after an OOM kill, and doubles its wait with each further kill. If the container got the
// same calls again, it would be down for most of the time. So it gets one asynchronous call at a time, and that number
// doubles after each round of calls, as long as twice the calls would fit into its memory.
//
// Suppose that a pod is 20 % full before its first request, and that one call at a time takes it to 50 %. That call has used
// less than half of the free 80 %, so the pod gets two. If two take it to 75 %, it stays at two. After a leak or one huge
// record, the calls of the restarted pod use little, so it is back at its usual number after about a hundred calls.

const (
	// A round has callsPerRound calls, which is enough to meet the larger records of most batches. With long calls, that would
	// take far more time than another kill. So a round also ends after roundTime, once as many calls have ended as may run at once.
	callsPerRound = 20
	roundTime     = 10 * time.Second
	// maxDoublingTime ends the limit of a pod whose calls take very long, or whose memory is full of garbage. Kubernetes
	// forgets a kill after that time, so a doubling that goes too far costs no long wait.
	maxDoublingTime = 10 * time.Minute
)

// OOMLimit limits the asynchronous calls, of all instances of weir together, in a pod that has run out of memory. It
// begins anew with each kill. It is safe for concurrent use.
type OOMLimit struct {
	pod      *Pod
	killedAt time.Time

	mu sync.Mutex
	// raisedTo is the limit since the last doubling, which was at raisedAt.
	raisedTo int
	raisedAt time.Time
	// ended counts the calls since roundBegan.
	ended      int
	roundBegan time.Time
}

// OOMLimit returns the limit of a pod that now gets fewer calls than its CallLimit, and otherwise nil.
func (p *Pod) OOMLimit(now time.Time) *OOMLimit {
	l := p.oomLimit.Load()
	if l == nil || p.entry.Function().Spec.AsyncConcurrency > 0 {
		return nil
	}
	if usual, _ := p.CallLimit(); l.Calls(now) >= usual {
		return nil
	}
	return l
}

// RaisedOOMLimit returns the number to which calls have raised the pod's OOMLimit, even if that has ended it, or 0.
func (p *Pod) RaisedOOMLimit() int {
	l := p.oomLimit.Load()
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.raisedTo
}

// noticeOOMKill begins a new limit if info has a kill that the present one does not know.
func (p *Pod) noticeOOMKill(info *function.Pod) {
	switch l := p.oomLimit.Load(); {
	case info.OOMKilled.IsZero():
		p.oomLimit.Store(nil)
	case l == nil || !l.killedAt.Equal(info.OOMKilled):
		p.oomLimit.Store(&OOMLimit{pod: p, killedAt: info.OOMKilled})
	}
}

// Calls returns how many calls the pod may run at once.
func (l *OOMLimit) Calls(now time.Time) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.calls(now)
}

// calls takes the doublings by time from the container's age, so that they are the same in each instance, and after its restart.
func (l *OOMLimit) calls(now time.Time) int {
	byAge := 1
	if since := l.pod.Info().RunningSince; !since.IsZero() {
		for age := now.Sub(since); age >= maxDoublingTime && byAge < function.MaxConcurrency; age -= maxDoublingTime {
			byAge *= 2
		}
	}
	return max(byAge, l.raisedTo)
}

// CountEnded counts a call that the pod has finished. It reports whether that ends a round, so that the caller should call
// DoubleIfRoom. Each of the instances that share the pod sees only its part of the calls.
func (l *OOMLimit) CountEnded(now time.Time, instances int) (endsRound bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	calls := l.calls(now)
	l.ended += min(instances, calls)
	began := order.Latest(l.roundBegan, l.pod.Info().RunningSince)
	hasLongCalls := l.ended >= calls && now.Sub(began) >= roundTime
	if l.ended < callsPerRound && !hasLongCalls {
		return false
	}
	l.beginRound(now)
	return true
}

func (l *OOMLimit) beginRound(now time.Time) {
	l.roundBegan = now
	l.ended = 0
}

// MemoryPeak is the most memory that a pod's requests have used, as a share of what was free without them. Cold compares it
// with the usage before the first request, and Warm with the lowest after that request.
type MemoryPeak struct {
	Known      bool
	Cold, Warm float64
}

// DoubleIfRoom doubles the limit from calls, unless twice as many would not fit.
//
// That is uncertain if the pod reports no peak. It also is if the first request has kept much memory, because that may be a model,
// which all calls share, or garbage that each call needs again. Only a further kill can then show that the number is too high.
// So each step takes the longer, the longer Kubernetes has delayed the restart: after a wait of 80 s, the pod runs one call
// for 80 s, two for 40 s, four for 20 s, and so on. A pod that is killed again and again thus still works for half of the time.
func (l *OOMLimit) DoubleIfRoom(now time.Time, calls int, peak MemoryPeak) {
	switch {
	case peak.Known && 2*peak.Cold < 1:
		l.RaiseTo(now, 2*calls)
	case peak.Known && 2*peak.Warm >= 1:
	case l.timeSinceRaise(now) >= l.downtime()/time.Duration(calls):
		l.RaiseTo(now, 2*calls)
	}
}

func (l *OOMLimit) downtime() time.Duration { return l.pod.Info().RunningSince.Sub(l.killedAt) }

func (l *OOMLimit) timeSinceRaise(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(order.Latest(l.raisedAt, l.pod.Info().RunningSince))
}

// RaiseTo raises the limit to calls, unless it is as high already.
func (l *OOMLimit) RaiseTo(now time.Time, calls int) {
	l.mu.Lock()
	isHigher := calls > l.calls(now)
	if isHigher {
		l.raisedTo = calls
		l.raisedAt = now
		l.beginRound(now)
	}
	l.mu.Unlock()
	if isHigher {
		l.pod.entry.broadcast()
	}
}
