package local

import (
	"cmp"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

const (
	// memoryGrowthTimeout is how long memory stays promised to a start that takes no more of it.
	memoryGrowthTimeout = 30 * time.Second
	// firstRequestGrace is how long a replica that has started waits for its first request. A starting page needs that.
	firstRequestGrace = 3 * time.Second
	// maxOOMScoreAdj is the oom_score_adj of a program that the kernel is to kill before all others.
	maxOOMScoreAdj = "1000"
	mebibyte       = 1 << 20
)

// memoryReservation is what the scheduler knows about one fwatchdog, from its wait for admission until all its processes have
// ended. The Provider's mu protects it. capacity.Replica explains the fields that both have.
type memoryReservation struct {
	scheduler *scheduler
	replica   *replica
	pid       int              // 0 before the start
	session   *watchdogSession // nil unless fwatchdog accepts control messages
	idleTime  time.Duration    // of the last ControlSetIdleTime, or 0
	disk      hibernationVolume

	// See reservationstate.go.
	admission admissionState
	start     warmupState
	outcome   startOutcome
	handler   handlerState
	wakeCause wakeCause
	answer    preemptAnswer

	phase               capacity.Phase
	since               time.Time // in this phase
	startTime           time.Duration
	requestsAtAdmission uint64

	queueMoved time.Time // the beginning of capacity.Replica.Stalled
	admitted   time.Time
	waiting    string            // function.MemoryStatus.Waiting
	shortage   capacity.Shortage // the cause of that
	refusal    string            // function.Function.Unschedulable
	refused    time.Time
	// overcommittedFree is the memory that was free when it was admitted with capacity.ActionOvercommit, or 0.
	overcommittedFree int64

	used, peak, stored int64
	measured, grew     time.Time // measured is zero after a change of the phase
	changed            time.Time // the beginning of capacity.Replica.Steady
	cpu                time.Duration
}

// awaitAdmission waits until r may start a process, and returns false if it is stopped before. In both cases, call release
// afterwards. It takes the lock itself.
func (sc *scheduler) awaitAdmission(r *replica) (admitted bool) {
	s := &memoryReservation{scheduler: sc, replica: r, disk: r.def.hibernationDisk(sc.provider.cfg.TempDir)}
	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	r.reservation = s
	s.enqueue()
	for s.admission.isQueued() && !r.stopping {
		sc.provider.changed.Wait()
	}
	return !r.stopping
}

func (s *memoryReservation) enqueue() {
	s.admission.enqueue()
	s.queueMoved = time.Now()
	s.scheduler.reservations = append(slices.DeleteFunc(s.scheduler.reservations, s.is), s)
	s.scheduler.notify()
}

func (s *memoryReservation) acceptsControlMessages() bool { return s.session != nil }

func (s *memoryReservation) is(other *memoryReservation) bool { return other == s }

// release is called when all processes have ended.
func (s *memoryReservation) release() {
	s.scheduler.reservations = slices.DeleteFunc(s.scheduler.reservations, s.is)
	s.replica.reservation = nil
	s.replica.workload.raisePeakMemory(s)
	s.recordStartFailure()
	if s.pid != 0 {
		s.replica.workload.memory.ended = time.Now()
	}
	if !s.replica.workload.isAwake() {
		s.replica.workload.memory.preemption = nil
	}
	s.scheduler.notify()
}

// noteQueueMoved tells those behind s that the queue has moved. A replica that stops comes before all others.
func (s *memoryReservation) noteQueueMoved(now time.Time) {
	behind := s.scheduler.reservations
	if !s.replica.stopping {
		behind = behind[slices.Index(behind, s)+1:]
	}
	for _, other := range behind {
		other.queueMoved = now
	}
}

func (s *memoryReservation) setPhase(phase capacity.Phase) {
	if phase.Awake() && s.replica.stopping {
		phase = capacity.PhaseStopping
	}
	s.phase, s.since, s.measured = phase, time.Now(), time.Time{}
	s.changed = s.since
	s.scheduler.notify()
}

// onStop is called when the replica begins to stop. s may be nil.
func (s *memoryReservation) onStop() {
	if s == nil {
		return
	}
	s.start.endRequestWait()
	s.refusal = ""
	if s.phase == capacity.PhaseNoProcess {
		s.admission.dequeue()
	}
	s.setPhase(s.phase)
}

// onProcessStart is called when fwatchdog has been started.
func (s *memoryReservation) onProcessStart(process *watchdogSession) {
	s.pid = process.process.Pid
	if s.overcommittedFree > 0 {
		s.setOOMScore([]byte(maxOOMScoreAdj)) // it has no data to lose yet
	}
}

func (s *memoryReservation) setOOMScore(score []byte) {
	set := func(pid int) { _ = os.WriteFile(proctable.ProcPath(pid, "oom_score_adj"), score, 0) }
	set(s.pid) // before the search, so that a handler that it misses inherits the score
	for _, p := range proctable.Tree(s.pid) {
		set(p.PID)
	}
}

// onEvent follows the events of a fwatchdog. It takes the lock itself.
func (sc *scheduler) onEvent(process *watchdogSession, e contract.Event) {
	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	s := process.r.reservation
	switch e.Kind {
	case contract.EventAcceptsControl:
		s.session = process
		process.send(contract.ControlMessage{Kind: contract.ControlRequireAdmission})
		s.replica.workload.applySchedule()
	case contract.EventAdmissionRequest:
		s.markAsleep()
		s.enqueue()
	case contract.EventBackgroundStart:
		s.wakeCause = wakeToRetry
		sc.notify()
	case contract.EventBackgroundStartEnded:
		s.wakeCause = wakeOnDemand
		sc.notify()
	case contract.EventHibernated:
		s.markAsleep()
		s.stored = max(s.stored, e.Bytes)
	case contract.EventAsleep:
		s.markAsleep()
		s.stored = 0
	case contract.EventResumed, contract.EventServing:
		s.handler, s.stored = handlerAwake, 0
		if s.phase == capacity.PhaseAsleep { // it has not asked
			s.setPhase(capacity.PhaseRunning)
		}
	case contract.EventUnused, contract.EventStopping:
		s.answer = preemptAnsweredUnused
		sc.notify()
	case contract.EventInUse:
		s.replica.workload.memory.recordDeclinedPreemption()
		sc.notify()
	case contract.EventOutOfMemory:
		s.onOOMKill()
	}
}

func (s *memoryReservation) markAsleep() {
	if s.phase == capacity.PhaseAsleep {
		return
	}
	s.recordStartFailure()
	s.endWarmup()
	s.used, s.handler = 0, handlerAsleepOrWaking
	s.setPhase(capacity.PhaseAsleep)
	if w := s.replica.workload; w.memory.preemption != nil && !w.isAwake() && s.answer == preemptUnanswered {
		w.recordPreemption(*w.memory.preemption)
	}
}

// onExit notices an OOM kill that fwatchdog has not reported, because it was the victim. It takes
// the lock itself. It reports whether the kernel has counted a kill that no other exit explains.
func (sc *scheduler) onExit(r *replica, code int) (counted bool) {
	if code != 128+int(syscall.SIGKILL) {
		return false
	}
	kills, _ := sc.kills.TakeUnattributed(1)
	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	if kills > 0 {
		r.reservation.onOOMKill()
	}
	r.oomKilled = kills > 0 // fwatchdog may have taken a neighbor's kill for its handler's
	return kills > 0
}

// onOOMKill learns from an OOM kill. A program that was killed at its start needs more than it has got.
func (s *memoryReservation) onOOMKill() {
	byBackoff := s.clearBackoffAfterOOM()
	s.replica.oomKilled, s.replica.killedDuringBackoff = true, s.replica.killedDuringBackoff || byBackoff
	m := &s.replica.workload.memory
	if s.start.awaitsFirstRequest() && !byBackoff {
		m.peak = max(m.peak, 2*s.peak, s.overcommittedFree)
	}
	if s.overcommittedFree > 0 {
		m.insufficientSize, m.killedAt = s.overcommittedFree+s.overcommittedFree/8, time.Now()
	}
	s.start, s.overcommittedFree = warmupDone, 0
	s.setPhase(capacity.PhaseStopping)
}

// updateStartState notices that the program is ready, and that it has served its first request.
func (s *memoryReservation) updateStartState(use autoscaler.Usage, now time.Time) {
	if s.outcome == startOutcomePending && s.handler == handlerAwake && s.replica.workload.isStarted(s.replica) { // also if no request has waited for that long
		s.recordStartSuccess()
	}
	if s.start == warmupDone {
		return
	}
	if now.Sub(s.grew) >= memoryGrowthTimeout {
		s.start.endGrowth()
	}
	served := use.Pods[s.replica.name].Attempts > s.requestsAtAdmission
	ready := s.handler == handlerAwake && (served || s.replica.workload.isStarted(s.replica))
	switch {
	case s.phase == capacity.PhaseStopping:
	case ready && s.startTime == 0:
		s.startTime = now.Sub(s.admitted)
		s.recordStartSuccess()
		s.setPhase(capacity.PhaseRunning)
		s.noteQueueMoved(now)
	case s.phase == capacity.PhaseStarting && !s.start.isMemoryGrowing():
		s.phase = capacity.PhaseRunning // it may never be ready, so it keeps the queue waiting no longer
	}
	graceFrom := s.replica.workload.lastUse(use)
	if ready {
		graceFrom = s.since
	}
	unwanted := !use.HasOpenRequests() && (!s.replica.workload.isPreemptible() || now.Sub(graceFrom) >= firstRequestGrace)
	if s.phase == capacity.PhaseRunning && (served || unwanted || ready && s.isAboveMinReplicas()) {
		s.endWarmup()
	}
}

func (s *memoryReservation) endWarmup() {
	s.start, s.measured = warmupDone, time.Time{}
	if s.overcommittedFree > 0 {
		own, _ := os.ReadFile("/proc/self/oom_score_adj")
		s.setOOMScore([]byte(process.ChildOOMScore(string(own))))
		_ = os.WriteFile(proctable.ProcPath(s.pid, "oom_score_adj"), own, 0)
		s.overcommittedFree = 0
	}
}

// isAboveMinReplicas is false for a sleeper, because only a new start adds a replica.
func (s *memoryReservation) isAboveMinReplicas() bool {
	before := 0
	for _, other := range s.replica.workload.active {
		if other == s.replica {
			return s.phase != capacity.PhaseAsleep && before >= s.replica.workload.def.spec.At(time.Now()).Min
		}
		if other.def.sameProcess(s.replica.def) {
			before++
		}
	}
	return false
}

func (s *memoryReservation) isStartOptional(use autoscaler.Usage) bool {
	return s.wakeCause == wakeToRetry || s.isAboveMinReplicas() || s.isSpeculative(use)
}

// isSpeculative reports whether s is a start that nobody has asked for since the function last ran: after a crash, or of a
// group's member that has a dependent, or has made room in its working hours. Such starts would push other functions out again and again.
func (s *memoryReservation) isSpeculative(use autoscaler.Usage) bool {
	w, crashed, needed := s.replica.workload, s.replica.exit != nil, len(use.NeededBy) > 0
	switch {
	case s.phase != capacity.PhaseNoProcess, use.HasOpenRequests(), use.Last.After(w.memory.ended), w.hasWaitingDependent():
		return false
	case w.def.spec.Group != "":
		return crashed || needed || w.memory.sleptFor != "" && w.def.spec.WorkingHours.Include(time.Now())
	}
	return crashed && !needed && w.isPreemptible()
}

// requestHoldTimeout is how long the requests of its function wait for a start.
func (s *memoryReservation) requestHoldTimeout() time.Duration {
	return cmp.Or(s.replica.workload.def.spec.HoldTimeout, s.scheduler.provider.cfg.HoldTime)
}

// replicaToReplace returns an old replica that is to stop when s has started, or nil.
func (s *memoryReservation) replicaToReplace() *replica {
	w := s.replica.workload
	if s.phase != capacity.PhaseNoProcess || !s.replica.def.sameProcess(w.def) {
		return nil
	}
	// Until its calls have ended, an old replica keeps its memory and its GPU.
	if i := slices.IndexFunc(w.stopping, func(r *replica) bool { return r.isStopPending() && len(r.stopsAfter) == 0 && !r.def.sameProcess(w.def) }); i >= 0 {
		return w.stopping[i]
	}
	i := slices.IndexFunc(w.active, func(r *replica) bool { return !r.def.sameProcess(w.def) })
	if i < 0 || len(w.active) <= w.want {
		return nil
	}
	return w.active[i]
}

// extraStopGrace returns how much longer r may take to stop, because it has waited for admission. It takes the lock itself.
func (sc *scheduler) extraStopGrace(r *replica) time.Duration {
	sc.provider.mu.Lock()
	defer sc.provider.mu.Unlock()
	if r.reservation.admission.isQueued() {
		return r.def.grace
	}
	return r.def.grace - time.Since(r.reservation.admitted)
}
