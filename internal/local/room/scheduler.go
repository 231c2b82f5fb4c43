// Package room makes room on one machine: it lets replicas start and wake when memory, the replica quota and their group
// allow it, and puts idle functions to sleep for them. Package capacity has the rules; this one remembers, measures and acts.
//
// Facts come in and orders go out. The owner describes each [Function] and [Replica] in their exported fields, and tells of
// a replica's life with Enqueue, OnLaunch, OnEvent, OnStop and Release. In between, the replica has a reservation. A round is:
//
//	BeginRound ─▶ Measurement.Take ─▶ Record ─▶ Decide ─▶ EndRound
//
// After each step, the owner carries out the [Scheduler.TakeOrders]. It holds one lock for all calls, unless they say otherwise.
package room

import (
	"log/slog"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Times between two rounds of the scheduler. Events cause further rounds, and while all replicas sleep there are no others.
const (
	busyScheduleInterval      = 100 * time.Millisecond // replicas wait, start or are preempted
	contendedScheduleInterval = time.Second            // one function may grow, and need the memory of another
	idleScheduleInterval      = 5 * time.Second        // only the displayed sizes can change
)

// Config has the settings of a Scheduler.
type Config struct {
	// MaxReplicas limits the replicas of all functions that are awake.
	MaxReplicas int
	// HoldTime is the default of weir/hold-timeout.
	HoldTime time.Duration
	// CacheDir is where the sizes of the programs of Stack outlast a restart. It may be empty.
	CacheDir, Stack string
	// Event gets the warnings.
	Event func(function.Ref, function.Event)
	Log   *slog.Logger
}

// Scheduler lets replicas start and wake when there is capacity. The owner keeps its exported fields up to date.
type Scheduler struct {
	// Fleet says which replicas are ready.
	Fleet *fleet.Fleet
	// Running is false during the shutdown.
	Running bool
	// Retired are the replicas that linger or are stopping, including those of removed functions.
	Retired []*Replica

	cfg       Config
	headroom  resource.MemoryHeadroom
	sizes     *peakMemoryCache
	functions map[function.Ref]*Function
	// reservations are in the order in which they have last joined the queue.
	reservations []*reservation
	// uses is the gateway's knowledge at the beginning of the round.
	uses map[function.Ref]autoscaler.Usage
	// held are the functions whose requests this round holds back, or nil if it has ended early.
	held   map[*Function]bool
	orders []Order
	wake   chan struct{}
}

// New returns a Scheduler without functions.
func New(cfg Config) *Scheduler {
	return &Scheduler{
		cfg:       cfg,
		headroom:  resource.NewMemoryHeadroom(),
		sizes:     openPeakMemoryCache(cfg.CacheDir, cfg.Stack),
		functions: map[function.Ref]*Function{},
		wake:      make(chan struct{}, 1),
	}
}

// Changed has a value when a round is due before its time. It needs no lock.
func (sc *Scheduler) Changed() <-chan struct{} { return sc.wake }

// notify causes a round.
func (sc *Scheduler) notify() {
	select {
	case sc.wake <- struct{}{}:
	default:
	}
}

// BeginRound applies what has happened since the last round, and returns the measurements that are due.
func (sc *Scheduler) BeginRound(uses map[function.Ref]autoscaler.Usage, now time.Time) (due []*Measurement) {
	sc.uses = uses
	for _, s := range sc.reservations {
		use := sc.uses[s.replica.Def.Ref]
		if s.admission.awaitsDependency() {
			s.resumeSleeperAfterDependencies(now)
		}
		if s.admission.isQueued() && s.isStartOptional(use) { // its wait timeout begins when somebody needs it
			s.queueMoved = now
		}
		s.replica.function.memory.recordUsage(use, now)
		s.updateStartState(use, now)
		sc.advancePreemption(s.replica.function, use, now)
		if s.needsMeasuring(use, now) {
			due = append(due, &Measurement{reservation: s, pid: s.pid, since: s.since})
		}
	}
	return due
}

// Record takes the measurements, and gives up the starts that nobody waits for.
func (sc *Scheduler) Record(taken []*Measurement, now time.Time) {
	for _, m := range taken {
		m.reservation.recordMeasurement(m, now)
	}
	for _, s := range sc.reservations {
		sc.cancelUnwantedStart(s, now)
	}
}

// Decide takes the steps of capacity.Decide.
func (sc *Scheduler) Decide(now time.Time) {
	snapshot := sc.snapshot(now)
	sc.held = sc.applySteps(capacity.Decide(snapshot), slices.Clone(sc.reservations), snapshot.Free, now)
}

// EndRound returns the time until the next one, or 0. Call it only after the orders of Decide, or the requests that a function
// has held back could still reach a replica that has had its quiet time.
func (sc *Scheduler) EndRound() (untilNext time.Duration) {
	if sc.held != nil {
		for _, f := range sc.functions {
			m := &f.memory
			isAboutToStop := m.preemption != nil && (m.paused || m.preemption.agreed)
			m.paused = sc.held[f] || isAboutToStop
		}
	}
	sc.cachePeakMemory()
	return sc.nextRoundIn()
}

func (sc *Scheduler) nextRoundIn() time.Duration {
	awake, anyPreemptible := 0, false
	for _, s := range sc.reservations {
		isNeeded := s.admission.isQueued() && !s.isAboveMinReplicas() && s.wakeCause == wakeOnDemand
		if isNeeded || s.start.isMemoryGrowing() || s.admission.awaitsDependency() || s.replica.function.memory.preemption != nil {
			return busyScheduleInterval
		}
		if s.phase.Awake() || s.admission.isQueued() || s.measured.IsZero() {
			awake++
			anyPreemptible = anyPreemptible || s.replica.function.isPreemptible()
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

func (sc *Scheduler) snapshot(now time.Time) capacity.Snapshot {
	snapshot := capacity.Snapshot{MaxAwake: sc.cfg.MaxReplicas, Typical: sc.typicalPeakMemory(), Disks: map[uint64]int64{}}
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

func (sc *Scheduler) typicalPeakMemory() int64 {
	var sizes []int64
	for _, f := range sc.functions {
		if f.memory.peak > 0 {
			sizes = append(sizes, f.memory.peak)
		}
	}
	if len(sizes) == 0 {
		return 0
	}
	slices.Sort(sizes)
	return sizes[(len(sizes)-1)/2]
}

func (sc *Scheduler) replicaSnapshot(s *reservation, now time.Time) capacity.Replica {
	f := s.replica.function
	use := sc.uses[f.Def.Ref]
	r := capacity.Replica{
		Function: f.Def.Ref.String(), Group: s.group(), Share: capacity.ShareOf(s.replica.Def.Spec.GroupShare), Paused: f.memory.paused,
		Phase: s.phase, Age: now.Sub(s.since), StartTime: s.startTime, Stopping: s.replica.stopping,
		AwaitsFirstRequest: s.start.awaitsFirstRequest(), Grows: s.start.isMemoryGrowing(),
		Steady: max(0, s.measured.Sub(s.changed)),
		Used:   s.used, Peak: f.memory.peak, Least: f.memory.least, Requested: s.replica.Def.RequestedMemory,
		Stored: s.stored, Disk: s.disk.device,
		Preemptible: f.isPreemptible(), InUse: sc.inUse(f, now), Needed: len(use.NeededBy) > 0, Idle: now.Sub(f.lastUse(f.withoutHeldRequests(use))),
		JustUsed: !isIdleEnoughToPreempt(f.withoutHeldRequests(use).Last, now) || !isIdleEnoughToPreempt(f.memory.needed, now),
		Waits:    s.admission.isQueued(), Stalled: now.Sub(s.queueMoved), WaitTimeout: s.requestHoldTimeout(),
	}
	if now.Sub(f.memory.killedAt) < oomKillTTL {
		r.Least = max(r.Least, f.memory.insufficientSize)
	}
	if s.phase == capacity.PhaseRunning && !r.InUse && r.Idle >= s.replica.Def.HibernateAfter {
		r.Disk = 0 // it may be writing its file, which would then count twice
	}
	if s.stored > 0 {
		r.Least = s.stored + s.used
		r.Peak = max(r.Peak, r.Least)
	}
	if preemption := f.memory.preemption; preemption != nil && s.phase == capacity.PhaseRunning {
		r.Phase, r.Age = capacity.PhaseStopping, now.Sub(preemption.at)
	}
	if s.admission.isQueued() {
		r.Replaces = s.replicaToReplace() != nil
		r.Extra = !r.Replaces && s.isStartOptional(use)
		r.Failed, r.Took = !s.replica.stopping && f.memory.pause.Lasts(now), f.memory.took
		r.Dependencies = s.dependencyMemory()
		r.Urgent = slices.ContainsFunc(sc.reservations, func(other *reservation) bool {
			return other.phase.Awake() && slices.Contains(use.NeededBy, other.replica.Def.Ref)
		})
		r.AwaitedInGroup = r.Urgent && sc.isAwaitedInGroup(s, use.NeededBy)
	}
	return r
}

func isIdleEnoughToPreempt(lastUse, now time.Time) bool {
	return now.Sub(lastUse) >= contract.MinIdleBeforePreempt
}

// inUse reports whether it is pointless to preempt f, or the functions that need it.
func (sc *Scheduler) inUse(f *Function, now time.Time) bool {
	use := f.withoutHeldRequests(sc.uses[f.Def.Ref])
	if use.HasOpenRequests() || now.Sub(f.memory.declinedAt) < declinedPreemptionBackoff {
		return true
	}
	for s := range f.reservations {
		// The report of work may be from the start, so fwatchdog is asked to confirm it.
		if s.start.awaitsFirstRequest() || s.replica.IsBusy && (!s.acceptsControl || now.Sub(f.memory.declinedAt) < busyPreemptionBackoff) {
			return true
		}
		if s.phase.Awake() && !s.acceptsControl { // it is starting
			return true
		}
	}
	return slices.ContainsFunc(use.NeededBy, func(ref function.Ref) bool {
		dependent := sc.functions[ref]
		return dependent == nil || !dependent.isPreemptible() || !dependent.isAwake() || len(dependent.Retired) > 0 || sc.inUse(dependent, now)
	})
}

// ReplicaQuota returns how many replicas f may request, and how many of all functions are awake or about to be.
func (sc *Scheduler) ReplicaQuota(f *Function) (limit, awake int) {
	for _, other := range sc.functions {
		n := other.Want - other.CountSleepers()
		awake += n
		if n > 0 && other.isPreemptible() {
			limit = 1 // the first replica waits until that one is preempted
		}
	}
	return max(limit, f.Want+sc.cfg.MaxReplicas-awake), awake
}
