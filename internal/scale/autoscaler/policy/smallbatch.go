package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

const (
	// burstSpan is the time within which requests or calls arrive together.
	burstSpan = 5 * time.Second
	// batchArrivalShare is the part of the start time within which the calls of a small batch arrive. If more follow, their
	// pods are requested that much later.
	batchArrivalShare = 30
	// batchGap is the time without a backlog after which the next one is a new batch, and not part of a stream of calls.
	batchGap = StableWindow
	// lastCallsFactor times the duration of a call is how long the last ones of a batch wait in the gateway and run.
	lastCallsFactor = 3
	// expectedPaceWeight is for how many calls the pace counts that is expected of a batch, beside the one that it shows.
	expectedPaceWeight = 5
)

// smallBatch follows a function's backlog of async calls, which adds no replicas while it is small. It is small as long as its
// calls have arrived together, and the started pods will finish them before a pod that was requested for them could have started.
type smallBatch struct {
	exists, isLarge bool
	// age is the time since it began, and emptyFor that since it last had a backlog.
	age, emptyFor time.Duration
	// backlog is that of the last evaluation, and size the highest one, which it had at the age grownAt.
	backlog, size float64
	grownAt       time.Duration
	// movedAt is the age at which the backlog last changed.
	movedAt time.Duration
	// service is the duration of a call when it began, 0 if that was unknown.
	service time.Duration
}

// leaveOut takes the calls of a small batch out of the useful work, as long as they wait or run.
func (b *smallBatch) leaveOut(e *evaluation, useful *usefulWork) {
	b.follow(e)
	isSmall := b.exists && !b.isLarge
	hasEnded := (b.emptyFor-TickInterval)/lastCallsFactor > e.Service
	if !isSmall || hasEnded || e.spec.Type == function.ScaleTypeQueue {
		return
	}
	calls := max(sanitizeLoad(e.Calls), float64(e.Started))
	useful.Running -= calls
	useful.Waiting -= 1 + calls/2 // the queue sends so many ahead to the gateway
	useful.Calls = 0
	useful.Backlog = 0
	useful.why = "the async calls add no replica because they will end before it could start"
}

func (b *smallBatch) follow(e *evaluation) {
	backlog := sanitizeLoad(e.Backlog)
	if b.exists {
		b.age += e.elapsed
		b.emptyFor += e.elapsed
	} else {
		b.service = e.Service
	}
	if backlog > 0 {
		b.exists = true
		b.emptyFor = 0
	}
	if !b.exists || b.emptyFor >= batchGap {
		*b = smallBatch{}
		return
	}
	keepsGrowing := backlog > b.backlog && b.age > min(burstSpan, e.StartTime/batchArrivalShare)
	if backlog != b.backlog {
		b.movedAt = b.age
	}
	b.backlog = backlog
	if backlog > b.size {
		b.size = backlog
		b.grownAt = b.age
	}
	isOverdue := e.Calls > 0 && b.age-b.movedAt > max(burstSpan, TickInterval+lastCallsFactor*b.service)
	isPredictable := e.Started > 0 && b.service > 0 && !isOverdue
	if keepsGrowing || !isPredictable || b.age.Seconds()+b.secondsLeft(e) >= e.StartTime.Seconds() {
		b.isLarge = true
	}
}

// secondsLeft is how long the started pods will need for the backlog.
func (b *smallBatch) secondsLeft(e *evaluation) float64 {
	expectedPace := b.service.Seconds() / max(1, sanitizeLoad(e.Calls), float64(e.Started))
	pace := (expectedPaceWeight*expectedPace + (b.age - b.grownAt).Seconds()) / (expectedPaceWeight + b.size - b.backlog)
	return b.backlog * pace
}
