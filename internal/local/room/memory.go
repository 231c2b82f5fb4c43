package room

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// MessageOOMKilled is the status of a function that is at zero after an OOM kill.
const MessageOOMKilled = "the kernel has killed it for lack of memory, so it starts again only for a request"

// oomKillTTL is how long a kill proves that a program does not fit. A neighbor may have been the cause.
const oomKillTTL = 5 * time.Minute

// memoryState is what the scheduler knows about a function.
type memoryState struct {
	// peak and least are those of capacity.Replica, from the last run. sizedBy is the reservation of that run.
	peak, least int64
	sizedBy     *reservation
	sizeKey     string // of the program that peak was measured for
	// insufficientSize did not suffice for the start that was killed at killedAt.
	insufficientSize int64
	killedAt         time.Time
	// pause follows failed starts, and took is capacity.Replica.Took.
	pause      restart.Pause
	took       int64
	ended      time.Time   // its last process
	needed     time.Time   // by a dependent, whose calls may bypass the gateway
	preemption *preemption // nil unless one is in progress
	declinedAt time.Time   // the last preemption that it has declined
	// paused: new requests are held back. drained is since when none has been running in that pause, or zero.
	paused    bool
	drained   time.Time
	oomKilled bool

	sleptFor        string
	earlySleeps     uint64
	refusalLoggedAt time.Time
}

func (m *memoryState) recordDeclinedPreemption() { m.preemption, m.declinedAt = nil, time.Now() }

// recordUsage needs a use that is newer than paused. Only such a count of requests is final.
func (m *memoryState) recordUsage(use autoscaler.Usage, now time.Time) {
	if len(use.NeededBy) > 0 {
		m.needed = now
	}
	if !m.paused || use.Running > 0 {
		m.drained = time.Time{}
	} else if m.drained.IsZero() {
		m.drained = now
	}
}

func (f *Function) reservations(yield func(*reservation) bool) {
	for _, list := range [...][]*Replica{f.Active, f.Retired} {
		for _, r := range list {
			if r.reservation != nil && !yield(r.reservation) {
				return
			}
		}
	}
}

func (f *Function) isAwake() bool {
	return slices.ContainsFunc(slices.Collect(f.reservations), func(s *reservation) bool { return s.phase.Awake() })
}

// hasProcess reports whether a replica that is not stopping has a fwatchdog.
func (f *Function) hasProcess() bool {
	return slices.ContainsFunc(f.Active, (*Replica).HasProcess)
}

// CountSleepers counts the replicas whose program sleeps, and is not about to wake.
func (f *Function) CountSleepers() (n int) {
	for s := range f.reservations {
		if s.phase == capacity.PhaseAsleep && !s.admission.isQueued() && !s.replica.IsRetired {
			n++
		}
	}
	return n
}

// isPreemptible reports whether the function may sleep early. That would not free the memory of a lingering replica.
func (f *Function) isPreemptible() bool {
	return f.Def.Spec.At(time.Now()).ScaleToZero && f.scheduler.Running && !slices.ContainsFunc(f.Retired, (*Replica).isStopPending)
}

// lastUse includes the start, and the work that fwatchdog has found.
func (f *Function) lastUse(use autoscaler.Usage) time.Time {
	times := []time.Time{f.created, use.Last, f.memory.declinedAt}
	for s := range f.reservations {
		times = append(times, s.admitted.Add(s.startTime))
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// learnMemorySize takes the size of a replica that serves. A new run replaces the sizes of one that has ended.
func (f *Function) learnMemorySize(s *reservation) {
	m := &f.memory
	if m.sizedBy == nil || m.sizedBy.replica.reservation != m.sizedBy {
		m.sizedBy, m.peak, m.least, m.insufficientSize = s, 0, s.used, 0
		m.sizeKey = s.replica.Def.SizeKey()
	}
	m.peak = max(m.peak, s.peak)
	m.least = min(m.least, s.used)
}

// raisePeakMemory learns from a replica that has not served yet, or no longer does. It may not have reached its full size,
// and one that was never ready may have been only a launcher.
func (f *Function) raisePeakMemory(s *reservation) {
	if m := &f.memory; s.startTime > 0 && s.peak > m.peak && s.replica.Def.SameProcess(f.Def) {
		m.peak, m.sizeKey = s.peak, f.Def.SizeKey()
	}
}

// withoutHeldRequests leaves out the requests that the scheduler itself holds back. They wait for the next start.
func (f *Function) withoutHeldRequests(use autoscaler.Usage) autoscaler.Usage {
	if drained := f.memory.drained; !drained.IsZero() {
		use.Waiting = 0
		if use.Last.After(drained) {
			use.Last = drained
		}
	}
	return use
}

func (f *Function) usedMemory() (bytes int64) {
	for s := range f.reservations {
		bytes += s.used
	}
	return bytes
}

func (f *Function) neededMemory() int64 {
	return max(f.memory.peak, f.memory.insufficientSize, f.Def.RequestedMemory)
}

// stopForPreemption scales the function to zero for another one.
func (f *Function) stopForPreemption(why preemption) {
	f.memory.preemption = nil
	if f.Want > 0 && f.scheduler.Running {
		f.recordPreemption(why)
		f.scaleToZero()
	}
}

var shortageNames = map[capacity.Shortage]string{capacity.ShortageMemory: "memory", capacity.ShortageReplicaQuota: "a replica", capacity.ShortageGroupLock: "its turn", capacity.ShortageDisk: "disk space"}

func (f *Function) recordPreemption(why preemption) {
	message := "function sleeps early to make room"
	if f.memory.preemption == nil && !f.isAwake() {
		message = "sleeping function is stopped to make room"
	}
	f.scheduler.cfg.Log.Info(message, "function", f.Def.Ref.String(), "for", why.by.String(), "needs", shortageNames[why.shortage])
	f.memory.preemption, f.memory.sleptFor = nil, why.by.String()
	f.memory.earlySleeps++
}

var waitingReasons = map[capacity.Shortage]string{capacity.ShortageMemory: "memory", capacity.ShortageReplicaQuota: "replicas", capacity.ShortageGroupLock: "turn", capacity.ShortageRetryBackoff: "retry"}

// Status is the Scheduler's part of a function.Function.
type Status struct {
	function.MemoryStatus
	Unschedulable string
	Paused        bool
	// Queued: its requests wait for the Scheduler, which limits that time itself.
	Queued bool
	// OOMKilled: it is at zero after such a kill.
	OOMKilled bool
}

// Status may change in each round.
func (f *Function) Status() Status {
	m := &f.memory
	status := Status{Paused: m.paused, OOMKilled: m.oomKilled, MemoryStatus: function.MemoryStatus{
		UsedBytes: f.usedMemory(), NeedBytes: f.neededMemory(), SleptFor: m.sleptFor, EarlySleeps: m.earlySleeps,
		Holds: f.scheduler.explainGroupHold(f),
	}}
	for s := range f.reservations {
		if status.Waiting == "" && s.waiting != "" {
			status.Waiting, status.WaitingReason = s.waiting, waitingReasons[s.shortage]
		}
		if !f.hasProcess() {
			status.Unschedulable = cmp.Or(status.Unschedulable, s.refusal)
			isNeeded := s.waiting != "" && !s.isAboveMinReplicas()
			status.Queued = status.Queued || isNeeded
		}
	}
	return status
}
