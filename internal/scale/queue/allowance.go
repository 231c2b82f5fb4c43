package queue

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// Hold says why no further call of a function starts.
type Hold string

// The holds.
const (
	NoHold          Hold = ""
	HoldNotRunning  Hold = "not-running" // before Queue.Run
	HoldNoFunction  Hold = "no-function"
	HoldStopped     Hold = "stopped"     // weir/stopped
	HoldRefused     Hold = "refused"     // no handler has started the last calls
	HoldFullStore   Hold = "full-store"  // the callbacks of the last calls wait for room
	HoldSlowStore   Hold = "slow-store"  // too many outcomes are being stored
	HoldConcurrency Hold = "concurrency" // weir/async-concurrency
	HoldSlots       Hold = "slots"       // enough calls wait in the gateway, or the slots belong to other instances
)

// allowance is the answer to whether this instance may start calls of a function.
type allowance struct {
	// calls is how many may go to the gateway now. It is negative if too many are there.
	calls int
	// mayFetch is false if calls should stay in the store, even those that would be fetched in advance.
	mayFetch bool
	// again is when the answer changes by itself, or zero.
	again time.Time
	// hold is set unless calls is positive.
	hold Hold
	// backlog is how many calls the autoscaler should provide replicas for, in all instances.
	backlog int
}

// allowance has all rules about the start of calls. Two decisions follow for each single call: the pacer may hold a retry, and the
// gateway finds its slot. It may be called from any goroutine.
func (f *functionQueue) allowance(now time.Time) allowance {
	e, a := f.entry(), allowance{backlog: f.readyCount()}
	f.mu.Lock()
	refusedUntil := f.refusedUntil
	f.mu.Unlock()
	switch {
	case !f.q.running.Load():
		a.hold = HoldNotRunning
	case e == nil:
		a.hold = HoldNoFunction
	case e.Function().Spec.Stopped:
		a.hold = HoldStopped
	case refusedUntil.After(now):
		a.hold, a.again = HoldRefused, refusedUntil
	case f.awaitingRoom.Load() >= maxCallsAwaitingRoom:
		a.hold, a.backlog = HoldFullStore, 0 // more replicas would not help
	case f.settling.Load() >= maxPendingOutcomes:
		a.hold = HoldSlowStore
	case !f.q.pods.HasAsyncQuota(e):
		a.hold = HoldSlots
	}
	if a.hold != NoHold {
		return a
	}
	a.calls, a.mayFetch = math.MaxInt, !f.q.jobs.isBeingCancelled(f.lane)
	launched, waiting := int(f.launched.Load()), int(f.waiting.Load())
	if most := e.Function().Spec.AsyncConcurrency; most > 0 {
		rank, instances := f.q.instanceRank()
		a.limit(fleet.InstanceQuota(most, rank, instances, f.ref.String())-launched, HoldConcurrency)
	}
	// The queue counts no slots, because its count would lag behind the dispatcher's. One call waits in the gateway, plus one
	// for every two that run. More would fill few additional slots, and inflate the load that the autoscaler sees.
	a.limit(1+(launched-waiting)/2-waiting+int(f.inTransit.Load()), HoldSlots)
	return a
}

// limit applies one rule. The first that allows no call is the hold.
func (a *allowance) limit(calls int, hold Hold) {
	a.calls = min(a.calls, calls)
	if calls <= 0 && a.hold == NoHold {
		a.hold = hold
	}
}

// countRefusal pauses the starts from the second refusal in a row on. The first may concern only its call.
func (f *functionQueue) countRefusal(now time.Time, pause time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.refusedUntil.After(now) && f.refusedInRow.Add(1) > 1 {
		f.refusedUntil = now.Add(pause)
	}
}
