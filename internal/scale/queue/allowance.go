package queue

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// allowance is the answer to whether this instance may start calls of a function.
type allowance struct {
	// calls is how many may go to the gateway now. It is negative if too many are there.
	calls int
	// callsWithoutRate is the value of calls without weir/async-rate. It determines how many calls are fetched.
	callsWithoutRate int
	// mostFetched limits the calls that are fetched and not launched. The others should stay in the store.
	mostFetched int
	// again is when the passing of time changes the allowance, or zero.
	again time.Time
	// hold is set unless calls is positive.
	hold Hold
	// backlog is for the autoscaler.
	backlog fleet.Backlog
}

// allowance applies all rules that limit the start of a function's calls. An allowed call can still be delayed: the pacer
// may hold a retry, and the gateway must find a slot. It may be called from any goroutine.
func (f *functionQueue) allowance(now time.Time) allowance {
	e, a := f.entry(), allowance{backlog: fleet.Backlog{Ready: f.readyCount()}}
	slotsHold := HoldSlots
	if e != nil {
		a.backlog.AfterOOMKill = oomLimits{entry: e, now: now}.meanCalls()
	}
	if a.backlog.AfterOOMKill > 0 {
		slotsHold = HoldOOMKill
	}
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
	case f.awaitingSpace.Load() >= maxCallsAwaitingSpace:
		a.hold, a.backlog.Ready = HoldFullStore, 0 // more replicas would not help
	case f.settling.Load() >= maxPendingOutcomes:
		a.hold = HoldSlowStore
	case f.isRateKeptElsewhere(e):
		a.hold = HoldRate
	case !f.q.pods.HasAsyncQuota(e):
		a.hold = slotsHold
	}
	if e != nil && e.Function().Spec.Access.IsRestricted() && e.Function().Replicas == 0 {
		a.backlog.Ready = 0 // a call that it refuses must not wake it; the gateway wakes it after refuseUnchecked
	}
	if e == nil {
		return a
	}
	launched, waiting := int(f.launched.Load()), int(f.waiting.Load())
	most, hold := f.mostAtOnce(now, e, launched, &a.backlog)
	fetched := int(f.fetched.Load())
	inMemory := fetched + f.memory.fits(fetched+launched)
	if _, instances := f.q.instanceRank(); inMemory < a.backlog.Ready { // the others are taken to have as much room
		a.backlog.HoldBeyond(inMemory * instances)
	}
	if a.hold != NoHold {
		return a
	}
	a.calls = math.MaxInt
	if !f.q.jobs.isBeingCancelled(f.lane) {
		a.mostFetched = inMemory
	}
	spec := &e.Function().Spec
	a.limit(most-launched, hold)
	// The queue counts no slots, because its count would lag behind the dispatcher's. One call waits in the gateway, plus one
	// for every two that run. More would fill few additional slots, and inflate the load that the autoscaler sees.
	a.limit(1+(launched-waiting)/2-waiting+int(f.inTransit.Load()), slotsHold)
	a.limit(inMemory, f.memoryHold())
	a.callsWithoutRate = a.calls
	if spec.AsyncRate.IsSet() {
		due, soon, again := f.starts.available(now, spec.AsyncRate.PerSecond)
		a.limit(due, HoldRate)
		a.limit(due-waiting, slotsHold) // the waiting calls may all get their slots at once
		a.mostFetched, a.again = min(a.mostFetched, soon-waiting), again
	}
	return a
}

// mostAtOnce returns how many calls this instance may have launched, and why. It tells b what that means for the replicas.
func (f *functionQueue) mostAtOnce(now time.Time, e *fleet.Entry, launched int, b *fleet.Backlog) (int, Hold) {
	fn := e.Function()
	rank, instances := f.q.instanceRank()
	if fn.Spec.AsyncRate.IsSet() { // see isRateKeptElsewhere
		rank, instances = 0, 1
	}
	if most := fn.Spec.AsyncConcurrency; most > 0 {
		b.HoldBeyond(most - launched - int(f.inSlotElsewhere.Load()))
		return fleet.InstanceQuota(most, rank, instances, f.ref.String()), HoldConcurrency
	}
	l := f.concurrency.Limits(now, e, f.q.cfg.Processors, rank, instances)
	b.PerPod = l.PerPod
	if fn.Kind == function.KindProcess { // another replica brings no processors
		b.HoldBeyond(l.ByProcessors - launched)
	}
	if l.ByTimeouts < l.ByProcessors {
		return l.ByTimeouts, HoldTimeouts
	}
	return l.ByProcessors, HoldProcessors
}

// isRateKeptElsewhere reports whether the function has a rate, and another instance starts all its calls. Several instances
// would have to agree on each start to space them evenly.
func (f *functionQueue) isRateKeptElsewhere(e *fleet.Entry) bool {
	return e.Function().Spec.AsyncRate.IsSet() && !e.IsOwnedBy(f.q.instanceRank())
}

// limit lowers the allowance to at most calls. The first limit that allows no call sets a.hold.
func (a *allowance) limit(calls int, hold Hold) {
	a.calls = min(a.calls, calls)
	if calls <= 0 && a.hold == NoHold {
		a.hold = hold
	}
}

// countRefusal counts a call that was rejected before it reached a handler. From the second in a row, it pauses all
// starts. A single rejection may be caused by the call itself.
func (f *functionQueue) countRefusal(now time.Time, pause time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.refusedUntil.After(now) && f.refusedInRow.Add(1) > 1 {
		f.refusedUntil = now.Add(pause)
	}
}
