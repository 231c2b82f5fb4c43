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
	// growthTime is how long memory stays promised to a start that takes no more of it.
	growthTime = 30 * time.Second
	// firstRequestGrace is how long a replica that has started waits for its first request. A starting page needs that.
	firstRequestGrace = 3 * time.Second
	// maxOOMScoreAdj is the oom_score_adj of a program that the kernel is to kill before all others.
	maxOOMScoreAdj = "1000"
	mebibyte       = 1 << 20
)

// reservation is what the scheduler knows about one fwatchdog, from its wait for admission until all its processes have
// ended. The Provider's mu protects it. capacity.Replica explains the fields that both have.
type reservation struct {
	scheduler *scheduler
	replica   *replica
	pid       int              // 0 before the start
	session   *watchdogSession // nil unless fwatchdog accepts control messages
	idleTime  time.Duration    // of the last ControlIdleTime, or 0
	disk      disk

	// See reservationstate.go.
	admission admissionState
	start     startState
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
	waiting    string            // function.Memory.Waiting
	shortage   capacity.Shortage // the cause of that
	refusal    string            // function.Function.Unschedulable
	refused    time.Time
	// overcommittedFree is the memory that was free when it was admitted with capacity.Overcommit, or 0.
	overcommittedFree int64

	used, peak, stored int64
	measured, grew     time.Time // measured is zero after a change of the phase
	changed            time.Time // the beginning of capacity.Replica.Steady
	cpu                time.Duration
}

// awaitAdmission waits until r may start a process, and returns false if it is stopped before. In both cases, call release
// afterwards. It takes the lock itself.
func (k *scheduler) awaitAdmission(r *replica) bool {
	s := &reservation{scheduler: k, replica: r, disk: r.def.hibernationDisk(k.provider.tempDir)}
	k.provider.mu.Lock()
	defer k.provider.mu.Unlock()
	r.reservation = s
	s.enqueue()
	for s.admission.isQueued() && !r.stopping {
		k.provider.changed.Wait()
	}
	return !r.stopping
}

func (s *reservation) enqueue() {
	s.admission.enqueue()
	s.queueMoved = time.Now()
	s.scheduler.reservations = append(slices.DeleteFunc(s.scheduler.reservations, s.is), s)
	s.scheduler.notify()
}

func (s *reservation) acceptsControl() bool { return s.session != nil }

func (s *reservation) is(other *reservation) bool { return other == s }

// release is called when all processes have ended.
func (s *reservation) release() {
	s.scheduler.reservations = slices.DeleteFunc(s.scheduler.reservations, s.is)
	s.replica.reservation = nil
	s.replica.workload.raiseSize(s)
	s.noteFailure()
	if s.pid != 0 {
		s.replica.workload.memory.ended = time.Now()
	}
	if !s.replica.workload.isAwake() {
		s.replica.workload.memory.preemption = nil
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

func (s *reservation) enter(phase capacity.Phase) {
	if phase.Awake() && s.replica.stopping {
		phase = capacity.Leaving
	}
	s.phase, s.since, s.measured = phase, time.Now(), time.Time{}
	s.changed = s.since
	s.scheduler.notify()
}

// onStop is called when the replica begins to stop. s may be nil.
func (s *reservation) onStop() {
	if s == nil {
		return
	}
	s.start.endRequestWait()
	s.refusal = ""
	if s.phase == capacity.Absent {
		s.admission.dequeue()
	}
	s.enter(s.phase)
}

// onProcess is called when fwatchdog has been started.
func (s *reservation) onProcess(process *watchdogSession) {
	s.pid = process.process.Pid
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

// onEvent follows the events of a fwatchdog. It takes the lock itself.
func (k *scheduler) onEvent(process *watchdogSession, e contract.Event) {
	k.provider.mu.Lock()
	defer k.provider.mu.Unlock()
	s := process.r.reservation
	switch e.Kind {
	case contract.EventAcceptsControl:
		s.session = process
		process.send(contract.ControlMessage{Kind: contract.ControlRequireAdmission})
		s.replica.workload.applySchedule()
	case contract.EventAdmissionRequest:
		s.sleep()
		s.enqueue()
	case contract.EventBackgroundStart:
		s.wakeCause = wakeToRetry
		k.notify()
	case contract.EventBackgroundStartEnded:
		s.wakeCause = wakeOnDemand
		k.notify()
	case contract.EventHibernated:
		s.sleep()
		s.stored = max(s.stored, e.Bytes)
	case contract.EventAsleep:
		s.sleep()
		s.stored = 0
	case contract.EventResumed, contract.EventServing:
		s.handler, s.stored = handlerPresent, 0
		if s.phase == capacity.Asleep { // it has not asked
			s.enter(capacity.Running)
		}
	case contract.EventUnused, contract.EventStopping:
		s.answer = answeredUnused
		k.notify()
	case contract.EventInUse:
		s.replica.workload.memory.declinePreemption()
		k.notify()
	case contract.EventOutOfMemory:
		s.onOOMKill()
	}
}

func (s *reservation) sleep() {
	if s.phase == capacity.Asleep {
		return
	}
	s.noteFailure()
	s.endStart()
	s.used, s.handler = 0, handlerAway
	s.enter(capacity.Asleep)
	if w := s.replica.workload; w.memory.preemption != nil && !w.isAwake() && s.answer == unanswered {
		w.recordPreemption(*w.memory.preemption)
	}
}

// onExit notices an OOM kill that fwatchdog has not reported, because it is a legacy one, or was the victim. It takes
// the lock itself.
func (k *scheduler) onExit(r *replica, code int) {
	if code != 128+int(syscall.SIGKILL) {
		return
	}
	kills, _ := k.kills.TakeUnattributed(1)
	k.provider.mu.Lock()
	defer k.provider.mu.Unlock()
	if kills > 0 {
		r.reservation.onOOMKill()
	}
}

// onOOMKill learns from an OOM kill. A program that was killed at its start needs more than it has got.
func (s *reservation) onOOMKill() {
	byBackoff := s.clearBackoffAfterOOM()
	s.replica.oomKilled, s.replica.killedDuringBackoff = true, s.replica.killedDuringBackoff || byBackoff
	m := &s.replica.workload.memory
	if s.start.awaitsFirstRequest() && !byBackoff {
		m.peak = max(m.peak, 2*s.peak, s.overcommittedFree)
	}
	if s.overcommittedFree > 0 {
		m.insufficientSize, m.killedAt = s.overcommittedFree+s.overcommittedFree/8, time.Now()
	}
	s.start, s.overcommittedFree = settled, 0
	s.enter(capacity.Leaving)
}

// updateStartState notices that the program is ready, and that it has served its first request.
func (s *reservation) updateStartState(use autoscaler.Usage, now time.Time) {
	if s.outcome == outcomePending && s.handler == handlerPresent && s.replica.workload.isStarted(s.replica) { // also if no request has waited for that long
		s.noteSuccess()
	}
	if s.start == settled {
		return
	}
	if now.Sub(s.grew) >= growthTime {
		s.start.endGrowth()
	}
	served := use.Pods[s.replica.name].Attempts > s.requestsAtAdmission
	ready := s.handler == handlerPresent && (served || s.replica.workload.isStarted(s.replica))
	switch {
	case s.phase == capacity.Leaving:
	case ready && s.startTime == 0:
		s.startTime = now.Sub(s.admitted)
		s.noteSuccess()
		s.enter(capacity.Running)
		s.noteQueueMoved(now)
	case s.phase == capacity.Starting && !s.start.grows():
		s.phase = capacity.Running // it may never be ready, so it keeps the queue waiting no longer
	}
	graceFrom := s.replica.workload.lastUse(use)
	if ready {
		graceFrom = s.since
	}
	unwanted := !use.HasOpenRequests() && (!s.replica.workload.isPreemptible() || now.Sub(graceFrom) >= firstRequestGrace)
	if s.phase == capacity.Running && (served || unwanted || ready && s.isAboveMinimum()) {
		s.endStart()
	}
}

func (s *reservation) endStart() {
	s.start, s.measured = settled, time.Time{}
	if s.overcommittedFree > 0 {
		own, _ := os.ReadFile("/proc/self/oom_score_adj")
		s.setOOMScore([]byte(process.ChildOOMScore(string(own))))
		_ = os.WriteFile(proctable.ProcPath(s.pid, "oom_score_adj"), own, 0)
		s.overcommittedFree = 0
	}
}

// isAboveMinimum is false for a sleeper, because only a new start adds a replica.
func (s *reservation) isAboveMinimum() bool {
	before := 0
	for _, other := range s.replica.workload.active {
		if other == s.replica {
			return s.phase != capacity.Asleep && before >= s.replica.workload.def.spec.Min
		}
		if other.def.sameProcess(s.replica.def) {
			before++
		}
	}
	return false
}

func (s *reservation) isOptional(use autoscaler.Usage) bool {
	return s.wakeCause == wakeToRetry || s.isAboveMinimum() || s.isSpeculative(use)
}

// isSpeculative reports whether s is a start that nobody has asked for since the function last ran: after a crash, or of a
// group's member that has a dependent. Such starts would push other functions out again and again.
func (s *reservation) isSpeculative(use autoscaler.Usage) bool {
	w, crashed, needed := s.replica.workload, s.replica.exit != nil, len(use.NeededBy) > 0
	switch {
	case s.phase != capacity.Absent, use.HasOpenRequests(), use.Last.After(w.memory.ended), w.isAwaited():
		return false
	case w.def.spec.Group != "":
		return crashed || needed
	}
	return crashed && !needed && w.isPreemptible()
}

// holdTimeout is how long the requests of its function wait for a start.
func (s *reservation) holdTimeout() time.Duration {
	return cmp.Or(s.replica.workload.def.spec.HoldTimeout, s.scheduler.provider.cfg.HoldTime)
}

// replicaToReplace returns an old replica that is to stop when s has started, or nil.
func (s *reservation) replicaToReplace() *replica {
	w := s.replica.workload
	i := slices.IndexFunc(w.active, func(r *replica) bool { return !r.def.sameProcess(w.def) })
	if i < 0 || len(w.active) <= w.want || s.phase != capacity.Absent || !s.replica.def.sameProcess(w.def) {
		return nil
	}
	return w.active[i]
}

// graceLeft returns how much longer r may take to stop, because it has waited for admission. It takes the lock itself.
func (k *scheduler) graceLeft(r *replica) time.Duration {
	k.provider.mu.Lock()
	defer k.provider.mu.Unlock()
	if r.reservation.admission.isQueued() {
		return r.def.grace
	}
	return r.def.grace - time.Since(r.reservation.admitted)
}
