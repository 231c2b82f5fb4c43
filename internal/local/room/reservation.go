package room

import (
	"cmp"
	"os"
	"slices"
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

// reservation is what the scheduler knows about one fwatchdog, from its wait for admission until all its processes have
// ended. capacity.Replica explains the fields that both have.
type reservation struct {
	scheduler      *Scheduler
	replica        *Replica
	pid            int  // 0 before the start
	acceptsControl bool // see contract.EventAcceptsControl
	disk           Volume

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

// Enqueue asks for the admission of a process, which the order Start gives. Call Release afterwards, also without that.
func (r *Replica) Enqueue(disk Volume) {
	r.reservation = &reservation{scheduler: r.function.scheduler, replica: r, disk: disk}
	r.reservation.enqueue()
}

func (s *reservation) enqueue() {
	s.admission.enqueue()
	s.queueMoved = time.Now()
	s.scheduler.reservations = append(slices.DeleteFunc(s.scheduler.reservations, s.is), s)
	s.scheduler.notify()
}

func (s *reservation) is(other *reservation) bool { return other == s }

// Release is called when all processes have ended.
func (r *Replica) Release() {
	s, f := r.reservation, r.function
	s.scheduler.reservations = slices.DeleteFunc(s.scheduler.reservations, s.is)
	r.reservation = nil
	f.raisePeakMemory(s)
	s.recordStartFailure()
	if s.pid != 0 {
		f.memory.ended = time.Now()
	}
	if !f.isAwake() {
		f.memory.preemption = nil
	}
	s.scheduler.notify()
}

// noteQueueMoved tells those behind s that the queue has moved. A replica that stops comes before all others.
func (s *reservation) noteQueueMoved(now time.Time) {
	behind := s.scheduler.reservations
	if !s.replica.stopping {
		behind = behind[slices.Index(behind, s)+1:]
	}
	for _, other := range behind {
		other.queueMoved = now
	}
}

func (s *reservation) setPhase(phase capacity.Phase) {
	if phase.Awake() && s.replica.stopping {
		phase = capacity.PhaseStopping
	}
	s.phase, s.since, s.measured = phase, time.Now(), time.Time{}
	s.changed = s.since
	s.scheduler.notify()
}

// OnStop is called when the replica begins to stop.
func (r *Replica) OnStop() {
	r.stopping = true
	s := r.reservation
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

// OnLaunch is called when fwatchdog has been started.
func (r *Replica) OnLaunch(pid int) {
	s := r.reservation
	s.pid = pid
	if s.overcommittedFree > 0 {
		s.setOOMScore([]byte(maxOOMScoreAdj)) // it has no data to lose yet
	}
}

func (s *reservation) setOOMScore(score []byte) {
	set := func(pid int) { _ = os.WriteFile(proctable.ProcPath(pid, "oom_score_adj"), score, 0) }
	set(s.pid) // before the search, so that a handler that it misses inherits the score
	for _, p := range proctable.Tree(s.pid) {
		set(p.PID)
	}
}

// OnEvent follows the events of its fwatchdog.
func (r *Replica) OnEvent(e contract.Event) {
	s, sc := r.reservation, r.function.scheduler
	switch e.Kind {
	case contract.EventAcceptsControl:
		s.acceptsControl = true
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
		s.replica.function.memory.recordDeclinedPreemption()
		sc.notify()
	case contract.EventOutOfMemory:
		s.onOOMKill()
	}
}

func (s *reservation) markAsleep() {
	if s.phase == capacity.PhaseAsleep {
		return
	}
	s.recordStartFailure()
	s.endWarmup()
	s.used, s.handler = 0, handlerAsleepOrWaking
	s.setPhase(capacity.PhaseAsleep)
	if f := s.replica.function; f.memory.preemption != nil && !f.isAwake() && s.answer == preemptUnanswered {
		f.recordPreemption(*f.memory.preemption)
	}
}

// OnKill follows an exit with SIGKILL, which may be an OOM kill that fwatchdog has not reported, because it was the victim.
// counted is true if the kernel has counted a kill that no other exit explains.
func (r *Replica) OnKill(counted bool) {
	if counted {
		r.reservation.onOOMKill()
	}
	r.oomKilled = counted // fwatchdog may have taken a neighbor's kill for its handler's
}

// onOOMKill learns from an OOM kill. A program that was killed at its start needs more than it has got.
func (s *reservation) onOOMKill() {
	byPause := s.endPauseAfterOOM()
	s.replica.oomKilled = true
	s.replica.killedByPause = s.replica.killedByPause || byPause
	m := &s.replica.function.memory
	if s.start.awaitsFirstRequest() && !byPause {
		m.peak = max(m.peak, 2*s.peak, s.overcommittedFree)
	}
	if s.overcommittedFree > 0 {
		m.insufficientSize, m.killedAt = s.overcommittedFree+s.overcommittedFree/8, time.Now()
	}
	s.start, s.overcommittedFree = warmupDone, 0
	s.setPhase(capacity.PhaseStopping)
}

// updateStartState notices that the program is ready, and that it has served its first request.
func (s *reservation) updateStartState(use autoscaler.Usage, now time.Time) {
	if s.outcome == startOutcomePending && s.handler == handlerAwake && s.replica.isStarted() { // also if no request has waited for that long
		s.recordStartSuccess()
	}
	if s.start == warmupDone {
		return
	}
	if now.Sub(s.grew) >= memoryGrowthTimeout {
		s.start.endGrowth()
	}
	served := use.Pods[s.replica.Name].Attempts > s.requestsAtAdmission
	ready := s.handler == handlerAwake && (served || s.replica.isStarted())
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
	graceFrom := s.replica.function.lastUse(use)
	if ready {
		graceFrom = s.since
	}
	unwanted := !use.HasOpenRequests() && (!s.replica.function.isPreemptible() || now.Sub(graceFrom) >= firstRequestGrace)
	if s.phase == capacity.PhaseRunning && (served || unwanted || ready && s.isAboveMinReplicas()) {
		s.endWarmup()
	}
}

func (s *reservation) endWarmup() {
	s.start, s.measured = warmupDone, time.Time{}
	if s.overcommittedFree > 0 {
		own, _ := os.ReadFile("/proc/self/oom_score_adj")
		s.setOOMScore([]byte(process.ChildOOMScore(string(own))))
		_ = os.WriteFile(proctable.ProcPath(s.pid, "oom_score_adj"), own, 0)
		s.overcommittedFree = 0
	}
}

// isAboveMinReplicas is false for a sleeper, because only a new start adds a replica.
func (s *reservation) isAboveMinReplicas() bool {
	before := 0
	for _, other := range s.replica.function.Active {
		if other == s.replica {
			return s.phase != capacity.PhaseAsleep && before >= s.replica.function.Def.Spec.At(time.Now()).Min
		}
		if other.Def.SameProcess(s.replica.Def) {
			before++
		}
	}
	return false
}

func (s *reservation) isStartOptional(use autoscaler.Usage) bool {
	return s.wakeCause == wakeToRetry || s.isAboveMinReplicas() || s.isSpeculative(use)
}

// isSpeculative reports whether s is a start that nobody has asked for since the function last ran: after a crash, or of a
// group's member that has a dependent, or has made room in its working hours. Such starts would push other functions out again and again.
func (s *reservation) isSpeculative(use autoscaler.Usage) bool {
	f, crashed, needed := s.replica.function, s.replica.HasExited, len(use.NeededBy) > 0
	switch {
	case s.phase != capacity.PhaseNoProcess, use.HasOpenRequests(), use.Last.After(f.memory.ended), f.hasWaitingDependent():
		return false
	case f.Def.Spec.Group != "":
		return crashed || needed || f.memory.sleptFor != "" && f.Def.Spec.WorkingHours.Include(time.Now())
	}
	return crashed && !needed && f.isPreemptible()
}

// requestHoldTimeout is how long the requests of its function wait for a start.
func (s *reservation) requestHoldTimeout() time.Duration {
	return cmp.Or(s.replica.function.Def.Spec.HoldTimeout, s.scheduler.cfg.HoldTime)
}

// replicaToReplace returns an old replica that is to stop when s has started, or nil.
func (s *reservation) replicaToReplace() *Replica {
	f := s.replica.function
	if s.phase != capacity.PhaseNoProcess || !s.replica.Def.SameProcess(f.Def) {
		return nil
	}
	// Until its calls have ended, an old replica keeps its memory and its GPU.
	if i := slices.IndexFunc(f.Retired, func(r *Replica) bool { return r.isStopPending() && len(r.StopsAfter) == 0 && !r.Def.SameProcess(f.Def) }); i >= 0 {
		return f.Retired[i]
	}
	i := slices.IndexFunc(f.Active, func(r *Replica) bool { return !r.Def.SameProcess(f.Def) })
	if i < 0 || len(f.Active) <= f.Want {
		return nil
	}
	return f.Active[i]
}
