package local

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// Times between two rounds of the scheduler. Events cause further rounds, and while all replicas sleep there are no others.
const (
	busyScheduleInterval      = 100 * time.Millisecond // replicas wait, start or are preempted
	contendedScheduleInterval = time.Second            // one function may grow, and need the memory of another
	idleScheduleInterval      = 5 * time.Second        // only the displayed sizes can change
	// scheduleDebounce lets one round handle a burst of events.
	scheduleDebounce = 5 * time.Millisecond
)

// scheduler lets replicas start and wake when there is capacity. In each round it gathers a capacity.Snapshot, and takes the
// steps of capacity.Decide. The Provider's mu protects it, and the caller of its methods holds that, unless they say otherwise.
type scheduler struct {
	provider *Provider
	headroom resource.MemoryHeadroom
	kills    *resource.OOMKills
	// reservations are in the order in which they have last joined the queue.
	reservations []*memoryReservation
	// uses is the gateway's knowledge at the beginning of the round.
	uses map[function.Ref]autoscaler.Usage
	wake chan struct{}
}

func newScheduler(p *Provider) *scheduler {
	return &scheduler{provider: p, headroom: resource.NewMemoryHeadroom(), kills: resource.NewOOMKills(), wake: make(chan struct{}, 1)}
}

// notify causes a round. It needs no lock.
func (sc *scheduler) notify() {
	select {
	case sc.wake <- struct{}{}:
	default:
	}
}

// run makes rounds until done is closed. It takes the lock itself.
func (sc *scheduler) run(done <-chan struct{}) {
	for {
		var next <-chan time.Time
		if pause := sc.scheduleOnce(); pause > 0 {
			next = time.After(pause)
		}
		time.Sleep(scheduleDebounce)
		select {
		case <-next:
		case <-sc.wake:
		case <-done:
			sc.provider.mu.Lock()
			defer sc.provider.mu.Unlock()
			sc.provider.cachePeakMemory()
			close(sc.provider.sizes.unsaved)
			return
		}
	}
}

// scheduleOnce returns the time until the next one, or 0. It takes the lock itself, but not while it measures processes.
func (sc *scheduler) scheduleOnce() (untilNextRound time.Duration) {
	uses := sc.provider.cfg.Uses()
	sc.provider.mu.Lock()
	sc.uses = uses
	due := sc.updateReservations(time.Now())
	sc.provider.mu.Unlock()

	for _, m := range due {
		m.measure()
	}

	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	now := time.Now()
	for _, m := range due {
		m.reservation.recordMeasurement(m, now)
	}
	for _, s := range sc.reservations {
		sc.cancelUnwantedStart(s, now)
	}
	reservations, snapshot := slices.Clone(sc.reservations), sc.snapshot(now)
	sc.applyStepsInBatch(capacity.Decide(snapshot), reservations, snapshot.Free, now)
	for _, w := range sc.provider.functions {
		w.publishMemory()
	}
	sc.provider.cachePeakMemory()
	return sc.nextRoundIn()
}

// updateReservations applies what has happened since the last round, and returns the measurements that are due.
func (sc *scheduler) updateReservations(now time.Time) (due []*memoryMeasurement) {
	for _, s := range sc.reservations {
		use := sc.uses[s.replica.def.ref]
		if s.admission.awaitsDependency() {
			s.resumeSleeperAfterDependencies(now)
		}
		if s.admission.isQueued() && s.isStartOptional(use) { // its wait timeout begins when somebody needs it
			s.queueMoved = now
		}
		s.replica.workload.memory.recordUsage(use, now)
		s.updateStartState(use, now)
		sc.advancePreemption(s.replica.workload, use, now)
		if s.needsMeasuring(use, now) {
			due = append(due, &memoryMeasurement{reservation: s, pid: s.pid, since: s.since})
		}
	}
	return due
}

func (sc *scheduler) nextRoundIn() time.Duration {
	awake, anyPreemptible := 0, false
	for _, s := range sc.reservations {
		isNeeded := s.admission.isQueued() && !s.isAboveMinReplicas() && s.wakeCause == wakeOnDemand
		if isNeeded || s.start.isMemoryGrowing() || s.admission.awaitsDependency() || s.replica.workload.memory.preemption != nil {
			return busyScheduleInterval
		}
		if s.phase.Awake() || s.admission.isQueued() || s.measured.IsZero() {
			awake++
			anyPreemptible = anyPreemptible || s.replica.workload.isPreemptible()
		}
	}
	switch {
	case awake > 1 && anyPreemptible:
		return contendedScheduleInterval
	case awake > 0:
		return idleScheduleInterval
	}
	return 0
}

func (sc *scheduler) snapshot(now time.Time) capacity.Snapshot {
	snapshot := capacity.Snapshot{MaxAwake: sc.provider.cfg.MaxReplicas, Typical: sc.typicalPeakMemory(), Disks: map[uint64]int64{}}
	snapshot.Free, snapshot.Swap, snapshot.Measured = sc.headroom.Read()
	for _, s := range sc.reservations {
		r := sc.replicaSnapshot(s, now)
		snapshot.Replicas = append(snapshot.Replicas, r)
		if _, known := snapshot.Disks[r.Disk]; !known && r.Disk != 0 && r.Stored > 0 {
			snapshot.Disks[r.Disk] = s.disk.freeBytes()
		}
	}
	return snapshot
}

func (sc *scheduler) typicalPeakMemory() int64 {
	var sizes []int64
	for _, w := range sc.provider.functions {
		if w.memory.peak > 0 {
			sizes = append(sizes, w.memory.peak)
		}
	}
	if len(sizes) == 0 {
		return 0
	}
	slices.Sort(sizes)
	return sizes[(len(sizes)-1)/2]
}

func (sc *scheduler) replicaSnapshot(s *memoryReservation, now time.Time) capacity.Replica {
	w := s.replica.workload
	use := sc.uses[w.def.ref]
	r := capacity.Replica{
		Function: w.def.ref.String(), Group: s.group(), Share: capacity.ShareOf(s.replica.def.spec.GroupShare), Paused: w.memory.paused,
		Phase: s.phase, Age: now.Sub(s.since), StartTime: s.startTime, Stopping: s.replica.stopping,
		AwaitsFirstRequest: s.start.awaitsFirstRequest(), Grows: s.start.isMemoryGrowing(),
		Steady: max(0, s.measured.Sub(s.changed)),
		Used:   s.used, Peak: w.memory.peak, Least: w.memory.least, Requested: s.replica.def.requestedMemory,
		Stored: s.stored, Disk: s.disk.device,
		Preemptible: w.isPreemptible(), InUse: sc.inUse(w, now), Needed: len(use.NeededBy) > 0, Idle: now.Sub(w.lastUse(w.withoutHeldRequests(use))),
		JustUsed: !isIdleEnoughToPreempt(w.withoutHeldRequests(use).Last, now) || !isIdleEnoughToPreempt(w.memory.needed, now),
		Waits:    s.admission.isQueued(), Stalled: now.Sub(s.queueMoved), WaitTimeout: s.requestHoldTimeout(),
	}
	if now.Sub(w.memory.killedAt) < oomKillTTL {
		r.Least = max(r.Least, w.memory.insufficientSize)
	}
	if s.phase == capacity.PhaseRunning && !r.InUse && r.Idle >= s.replica.def.hibernateAfter {
		r.Disk = 0 // it may be writing its file, which would then count twice
	}
	if s.stored > 0 {
		r.Least = s.stored + s.used
		r.Peak = max(r.Peak, r.Least)
	}
	if preemption := w.memory.preemption; preemption != nil && s.phase == capacity.PhaseRunning {
		r.Phase, r.Age = capacity.PhaseStopping, now.Sub(preemption.at)
	}
	if s.admission.isQueued() {
		r.Replaces = s.replicaToReplace() != nil
		r.Extra = !r.Replaces && s.isStartOptional(use)
		r.Failed, r.Took = !s.replica.stopping && w.memory.failed.isBackingOff(now), w.memory.failed.took
		r.Dependencies = s.dependencyMemory()
		r.Urgent = slices.ContainsFunc(sc.reservations, func(other *memoryReservation) bool {
			return other.phase.Awake() && slices.Contains(use.NeededBy, other.replica.def.ref)
		})
		r.AwaitedInGroup = r.Urgent && sc.isAwaitedInGroup(s, use.NeededBy)
	}
	return r
}

func isIdleEnoughToPreempt(lastUse, now time.Time) bool {
	return now.Sub(lastUse) >= contract.MinIdleBeforePreempt
}

// inUse reports whether it is pointless to preempt w, or the functions that need it.
func (sc *scheduler) inUse(w *workload, now time.Time) bool {
	use := w.withoutHeldRequests(sc.uses[w.def.ref])
	if use.HasOpenRequests() || now.Sub(w.memory.declinedAt) < declinedPreemptionBackoff {
		return true
	}
	for s := range w.reservations {
		// The report of work may be from the start, so fwatchdog is asked to confirm it.
		if s.start.awaitsFirstRequest() || s.replica.work != "" && (!s.acceptsControlMessages() || now.Sub(w.memory.declinedAt) < busyPreemptionBackoff) {
			return true
		}
		if s.phase.Awake() && !s.acceptsControlMessages() { // it is starting
			return true
		}
	}
	return slices.ContainsFunc(use.NeededBy, func(ref function.Ref) bool {
		dependent := sc.provider.functions[ref]
		return dependent == nil || !dependent.isPreemptible() || !dependent.isAwake() || len(dependent.stopping) > 0 || sc.inUse(dependent, now)
	})
}

// replicaQuota returns how many replicas w may request, and how many of all functions are awake or about to be.
func (sc *scheduler) replicaQuota(w *workload) (limit, awake int) {
	for _, other := range sc.provider.functions {
		n := other.want - other.countSleepers()
		awake += n
		if n > 0 && other.isPreemptible() {
			limit = 1 // the first replica waits until that one is preempted
		}
	}
	return max(limit, w.want+sc.provider.cfg.MaxReplicas-awake), awake
}
