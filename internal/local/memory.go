package local

import (
	"cmp"
	"math"
	"slices"
	"time"

	diskusage "github.com/shirou/gopsutil/v3/disk"
	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// The status of a function that is at zero after an OOM kill.
const (
	reasonOOMKilled  = function.ReasonOutOfMemory
	messageOOMKilled = "the kernel has killed it for lack of memory, so it starts again only for a request"
)

// oomKillTTL is how long a kill proves that a program does not fit. A neighbor may have been the cause.
const oomKillTTL = 5 * time.Minute

// memoryState is what the scheduler knows about a function.
type memoryState struct {
	// peak and least are those of capacity.Replica, from the last run. sizedBy is the reservation of that run.
	peak, least int64
	sizedBy     *memoryReservation
	sizeKey     string // of the program that peak was measured for
	// insufficientSize did not suffice for the start that was killed at killedAt.
	insufficientSize int64
	killedAt         time.Time
	failed           failedStarts
	ended            time.Time   // its last process
	needed           time.Time   // by a dependent, whose calls may bypass the gateway
	preemption       *preemption // nil unless one is in progress
	declinedAt       time.Time   // the last preemption that it has declined
	// paused: new requests are held back. drained is since when none has been running in that pause, or zero.
	paused    bool
	drained   time.Time
	oomKilled bool
	lastKill  function.OOMKill

	sleptFor        string
	earlySleeps     uint64
	refusalLoggedAt time.Time
	published       memoryStatus
}

// memoryStatus is the scheduler's part of a function.Function.
type memoryStatus struct {
	function.MemoryStatus
	unschedulable string
	paused        bool
	// queued: its requests wait for the scheduler, which limits that time itself.
	queued bool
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

func (w *workload) reservations(yield func(*memoryReservation) bool) {
	for _, list := range [...][]*replica{w.active, w.stopping} {
		for _, r := range list {
			if r.reservation != nil && !yield(r.reservation) {
				return
			}
		}
	}
}

func (w *workload) isAwake() bool {
	return slices.ContainsFunc(slices.Collect(w.reservations), func(s *memoryReservation) bool { return s.phase.Awake() })
}

// hasProcess reports whether a replica that is not stopping has a fwatchdog.
func (w *workload) hasProcess() bool {
	return slices.ContainsFunc(w.active, (*replica).hasProcess)
}

func (r *replica) hasProcess() bool {
	return r.reservation != nil && r.reservation.phase != capacity.PhaseNoProcess
}

func (r *replica) isAwake() bool { return r.reservation != nil && r.reservation.phase.Awake() }

// countSleepers counts the replicas whose program sleeps, and is not about to wake.
func (w *workload) countSleepers() (n int) {
	for s := range w.reservations {
		if s.phase == capacity.PhaseAsleep && !s.admission.isQueued() && !s.replica.isStopRequested() {
			n++
		}
	}
	return n
}

// isPreemptible reports whether the function may sleep early. That would not free the memory of a lingering replica.
func (w *workload) isPreemptible() bool {
	return w.def.spec.At(time.Now()).ScaleToZero && w.provider.running && !slices.ContainsFunc(w.stopping, (*replica).isStopPending)
}

// lastUse includes the start, and the work that fwatchdog has found.
func (w *workload) lastUse(use autoscaler.Usage) time.Time {
	times := []time.Time{w.created, use.Last, w.memory.declinedAt}
	for s := range w.reservations {
		times = append(times, s.admitted.Add(s.startTime))
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// learnMemorySize takes the size of a replica that serves. A new run replaces the sizes of one that has ended.
func (w *workload) learnMemorySize(s *memoryReservation) {
	m := &w.memory
	if m.sizedBy == nil || m.sizedBy.replica.reservation != m.sizedBy {
		m.sizedBy, m.peak, m.least, m.insufficientSize = s, 0, s.used, 0
		m.sizeKey = s.replica.def.peakMemoryCacheKey()
	}
	m.peak = max(m.peak, s.peak)
	m.least = min(m.least, s.used)
}

// raisePeakMemory learns from a replica that has not served yet, or no longer does. It may not have reached its full size,
// and one that was never ready may have been only a launcher.
func (w *workload) raisePeakMemory(s *memoryReservation) {
	if m := &w.memory; s.startTime > 0 && s.peak > m.peak && s.replica.def.sameProcess(w.def) {
		m.peak, m.sizeKey = s.peak, w.def.peakMemoryCacheKey()
	}
}

// withoutHeldRequests leaves out the requests that the scheduler itself holds back. They wait for the next start.
func (w *workload) withoutHeldRequests(use autoscaler.Usage) autoscaler.Usage {
	if drained := w.memory.drained; !drained.IsZero() {
		use.Waiting = 0
		if use.Last.After(drained) {
			use.Last = drained
		}
	}
	return use
}

func (w *workload) usedMemory() (bytes int64) {
	for s := range w.reservations {
		bytes += s.used
	}
	return bytes
}

func (w *workload) neededMemory() int64 {
	return max(w.memory.peak, w.memory.insufficientSize, w.def.requestedMemory)
}

// stopForPreemption scales the function to zero for another one.
func (w *workload) stopForPreemption(why preemption) {
	w.memory.preemption = nil
	if w.want > 0 && w.provider.running {
		w.recordPreemption(why)
		w.resize(0)
	}
}

var shortageNames = map[capacity.Shortage]string{capacity.ShortageMemory: "memory", capacity.ShortageReplicaQuota: "a replica", capacity.ShortageGroupLock: "its turn", capacity.ShortageDisk: "disk space"}

func (w *workload) recordPreemption(why preemption) {
	message := "function sleeps early to make room"
	if w.memory.preemption == nil && !w.isAwake() {
		message = "sleeping function is stopped to make room"
	}
	w.provider.cfg.Log.Info(message, "function", w.def.ref.String(), "for", why.by.String(), "needs", shortageNames[why.shortage])
	w.memory.preemption, w.memory.sleptFor = nil, why.by.String()
	w.memory.earlySleeps++
}

var waitingReasons = map[capacity.Shortage]string{capacity.ShortageMemory: "memory", capacity.ShortageReplicaQuota: "replicas", capacity.ShortageGroupLock: "turn", capacity.ShortageRetryBackoff: "retry"}

func (w *workload) memoryStatus() memoryStatus {
	m := &w.memory
	status := memoryStatus{paused: m.paused, MemoryStatus: function.MemoryStatus{
		UsedBytes: w.usedMemory(), NeedBytes: w.neededMemory(), SleptFor: m.sleptFor, EarlySleeps: m.earlySleeps,
		Holds: w.provider.scheduler.explainGroupHold(w),
	}}
	for s := range w.reservations {
		if status.Waiting == "" && s.waiting != "" {
			status.Waiting, status.WaitingReason = s.waiting, waitingReasons[s.shortage]
		}
		if !w.hasProcess() {
			status.unschedulable = cmp.Or(status.unschedulable, s.refusal)
			status.queued = status.queued || s.waiting != "" && !s.isAboveMinReplicas()
		}
	}
	return status
}

// publishMemory publishes the function if the scheduler has changed its status.
func (w *workload) publishMemory() {
	if w.memoryStatus() != w.memory.published {
		w.publish()
	}
}

// fillMemoryStatus adds the scheduler's part to fn.
func (w *workload) fillMemoryStatus(fn *function.Function) {
	status := w.memoryStatus()
	w.memory.published = status
	fn.Memory, fn.Unschedulable, fn.Paused = status.MemoryStatus, status.unschedulable, status.paused
	fn.OOMKill = w.memory.lastKill
	if status.queued || status.paused {
		w.holdFrom = time.Now().Add(function.MaxHoldTimeout)
	}
	if w.memory.oomKilled {
		fn.Reason, fn.Message = reasonOOMKilled, messageOOMKilled
	}
}

// hibernationVolume is the file system to which a program hibernates. It is zero if there is none.
type hibernationVolume struct {
	dir    string
	device uint64
}

// hibernationDisk makes the choice of a fwatchdog whose TMPDIR is in tempDir.
func (d *functionDefinition) hibernationDisk(tempDir string) hibernationVolume {
	for _, dir := range []string{cmp.Or(d.hibernateDir, tempDir), "/var/tmp", "/tmp"} {
		var stat unix.Stat_t
		if d.hibernateAfter > 0 && diskfile.CheckDir(dir) == nil && unix.Stat(dir, &stat) == nil {
			return hibernationVolume{dir, uint64(stat.Dev)}
		}
	}
	return hibernationVolume{}
}

// freeBytes returns the bytes that hibernation may take. It leaves the last 1 % alone, as fwatchdog does.
func (d hibernationVolume) freeBytes() int64 {
	usage, err := diskusage.Usage(d.dir)
	if err != nil {
		return math.MaxInt64
	}
	return int64(usage.Free) - int64(usage.Total/100)
}
