package local

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// How the scheduler takes the steps of capacity.Decide.

const (
	// declinedPreemptionBackoff is how long a function counts as in use after it has declined a preemption. busyPreemptionBackoff applies
	// while it also reports work.
	declinedPreemptionBackoff, busyPreemptionBackoff = time.Second, 5 * time.Second
	// preemptTimeout is how long the answer may take, which includes a hibernation.
	preemptTimeout = time.Minute
	// requestRefusalDuration is how long requests fail after a refusal. Later ones wait again.
	requestRefusalDuration = time.Second
	// maxListedMemoryHolders limits the functions that a refusal names.
	maxListedMemoryHolders = 5
)

// preemption says for whom a function is to sleep.
type preemption struct {
	by       function.Ref
	shortage capacity.Shortage
	at       time.Time
	// agreed: all replicas have answered that they are unused.
	agreed bool
}

// applyStepsInBatch calls applySteps, and batches the stops that the steps cause. Their indexes refer to reservations.
func (sc *scheduler) applyStepsInBatch(steps []capacity.Step, reservations []*memoryReservation, free int64, now time.Time) {
	var held map[*workload]bool
	var complete bool
	sc.provider.batchStops(func() { held, complete = sc.applySteps(steps, reservations, free, now) })
	if !complete {
		return
	}
	// A pause ends only after the stops, or its requests could still reach a replica that has had its quiet time.
	for _, w := range sc.provider.functions {
		m := &w.memory
		m.paused = held[w] || m.preemption != nil && (m.paused || m.preemption.agreed)
	}
}

func (sc *scheduler) applySteps(steps []capacity.Step, reservations []*memoryReservation, free int64, now time.Time) (held map[*workload]bool, complete bool) {
	held = map[*workload]bool{}
	for _, step := range steps {
		s, other := reservations[step.Replica], reservations[step.For].replica.def.ref
		w, why := s.replica.workload, preemption{by: other, shortage: step.Shortage, at: now}
		if (step.Action == capacity.ActionOvercommit || step.Action == capacity.ActionRefuse) && s.awaitsPendingStop() {
			step.Action = capacity.ActionWait
		}
		admits := step.Action == capacity.ActionOvercommit || step.Action == capacity.ActionAdmit
		if admits && s.requeueStoppingSleeper(free) || step.Action == capacity.ActionOvercommit && sc.provider.stopDependenciesEarlyFor(s) {
			return nil, false // the other steps assume that s wakes now
		}
		switch step.Action {
		case capacity.ActionOvercommit:
			if s.phase == capacity.PhaseNoProcess && s.replica.def.server {
				s.overcommittedFree = free
			} else if s.replica.stopping && s.pid != 0 {
				s.setOOMScore([]byte(maxOOMScoreAdj))
			}
			sc.admit(s, now)
		case capacity.ActionAdmit:
			sc.admit(s, now)
		case capacity.ActionWait:
			s.waiting, s.shortage = sc.explainWait(s, step.Shortage, reservations[step.For]), step.Shortage
		case capacity.ActionRefuse:
			s.waiting, s.shortage = sc.explainWait(s, step.Shortage, reservations[step.For]), step.Shortage
			sc.refuse(s, step.Shortage, free, now)
		case capacity.ActionReplace:
			if old := s.replicaToReplace(); old != nil && !old.isStopRequested() && !old.hasStoppingDependent() { // it would linger, and free nothing
				w.stop(old)
			}
		case capacity.ActionPreempt:
			sc.requestPreemption(w, why)
		case capacity.ActionHoldRequests:
			held[w] = true
		case capacity.ActionDrain:
			if drained := w.memory.drained; !drained.IsZero() && isIdleEnoughToPreempt(drained, now) {
				w.stopForPreemption(why)
			}
			held[w] = w.want > 0
		case capacity.ActionStop:
			w.stopForPreemption(why)
		}
	}
	return held, true
}

func (sc *scheduler) admit(s *memoryReservation, now time.Time) {
	if !s.admission.isQueued() {
		return
	}
	s.admission.dequeue()
	s.waiting, s.refusal = "", ""
	s.admitted, s.grew, s.startTime = now, now, 0
	s.answer = preemptUnanswered
	s.requestsAtAdmission = sc.uses[s.replica.def.ref].Pods[s.replica.name].Attempts
	s.replica.oomKilled, s.replica.killedDuringBackoff = false, false
	if s.replica.stopping {
		s.start, s.outcome = warmupGrowing, startOutcomeKnown
	} else {
		s.start, s.outcome = warmupGrowingAwaitingRequest, startOutcomePending
		s.replica.workload.memory.sleptFor = ""
	}
	s.setPhase(capacity.PhaseStarting)
	if s.wakeCause == wakeToRetry { // the start may hang again, so it is preemptible like an idle program
		s.start.endRequestWait()
		s.setPhase(capacity.PhaseRunning)
	}
	s.noteQueueMoved(now)
	if s.acceptsControlMessages() {
		s.resumeSleeperAfterDependencies(now)
	}
	sc.provider.changed.Broadcast()
}

// explainWait returns function.MemoryStatus.Waiting.
func (sc *scheduler) explainWait(s *memoryReservation, shortage capacity.Shortage, other *memoryReservation) string {
	switch shortage {
	case capacity.ShortageGroupLock:
		return sc.explainGroupWait(s, other)
	case capacity.ShortageRetryBackoff:
		return "its last start has failed, and no other function sleeps for it before " + s.replica.workload.memory.failed.until.UTC().Format(time.RFC3339)
	case capacity.ShortageReplicaQuota:
		return fmt.Sprintf("all functions together may have %d replicas that are awake", sc.provider.cfg.MaxReplicas)
	}
	return "too little memory is free"
}

// refuse makes the requests fail that wait for s.
func (sc *scheduler) refuse(s *memoryReservation, shortage capacity.Shortage, free int64, now time.Time) {
	if !s.admission.isQueued() || s.refusal != "" {
		return
	}
	w := s.replica.workload
	text := "it cannot run now, because " + s.waiting
	switch shortage {
	case capacity.ShortageMemory:
		text += fmt.Sprintf(": it needs %d MiB, and %d MiB are free. %s. Add memory, or let them sleep", w.neededMemory()/mebibyte, free/mebibyte, sc.describeMemoryHolders(w, now))
	case capacity.ShortageRetryBackoff:
		text += ". If it is repaired, reload the stack file"
	default:
		text += ", and that has not changed in time. To wait longer, raise weir/hold-timeout"
	}
	if now.Sub(w.memory.refusalLoggedAt) >= time.Minute {
		w.memory.refusalLoggedAt = now
		sc.provider.Event(w.def.ref, function.Event{Warning: true, Reason: "NoRoom", Message: text})
	}
	if s.phase == capacity.PhaseNoProcess {
		s.refusal, s.refused, s.queueMoved = text, now, now
		return
	}
	s.admission.dequeue()
	s.waiting = ""
	s.session.send(contract.ControlMessage{Kind: contract.ControlDenyAdmission, Text: "function " + w.def.ref.String() + ": " + text})
}

// describeMemoryHolders names the largest functions other than w.
func (sc *scheduler) describeMemoryHolders(w *workload, now time.Time) string {
	all := slices.Collect(maps.Values(sc.provider.functions))
	all = slices.DeleteFunc(all, func(other *workload) bool { return other == w || other.usedMemory() == 0 })
	slices.SortFunc(all, func(a, b *workload) int { return cmp.Compare(b.usedMemory(), a.usedMemory()) })
	var names []string
	for _, other := range all[:min(len(all), maxListedMemoryHolders)] {
		state := "idle"
		if other.def.spec.WorkingHours.Include(now) {
			state = "in its working hours"
		} else if !other.isPreemptible() {
			state = "without weir/zero"
		} else if sc.inUse(other, now) {
			state = "in use"
		}
		names = append(names, fmt.Sprintf("%s (%d MiB, %s)", other.def.ref, other.usedMemory()/mebibyte, state))
	}
	if more := len(all) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return "These functions hold the memory: " + strings.Join(names, ", ")
}

// cancelUnwantedStart scales a function to zero whose start nobody waits for, after a refusal or an OOM kill.
func (sc *scheduler) cancelUnwantedStart(s *memoryReservation, now time.Time) {
	expired := s.refusal != "" && now.Sub(s.refused) >= requestRefusalDuration
	if expired {
		s.refusal = ""
	}
	w := s.replica.workload
	use := sc.uses[w.def.ref]
	alwaysRuns := !w.isPreemptible() && w.def.spec.Group == ""
	wanted := use.HasOpenRequests() || len(use.NeededBy) > 0 || alwaysRuns || w.def.spec.WorkingHours.Include(now)
	if !expired && !s.replica.oomKilled || !s.admission.isQueued() || s.replica.isStopRequested() || wanted || w.hasProcess() {
		return
	}
	w.memory.oomKilled = s.replica.oomKilled
	if s.replica.oomKilled {
		sc.provider.Event(w.def.ref, function.Event{Warning: true, Reason: reasonOOMKilled, Message: messageOOMKilled})
	}
	w.resize(0)
}

// requestPreemption lets the fwatchdogs of w check whether it is in use. Those that hibernate do so if it is not.
func (sc *scheduler) requestPreemption(w *workload, why preemption) {
	w.memory.preemption = &why
	for s := range w.reservations {
		if !s.acceptsControlMessages() {
			s.answer = preemptAnsweredUnused
			continue
		}
		s.answer = preemptUnanswered
		if s.phase == capacity.PhaseRunning {
			s.session.send(contract.ControlMessage{Kind: contract.ControlPreempt})
		}
	}
	sc.notify()
}

// advancePreemption stops w when all its replicas have answered that they are unused. It first holds new requests back
// for one round, so that none is served just before the stop.
func (sc *scheduler) advancePreemption(w *workload, use autoscaler.Usage, now time.Time) {
	pending := w.memory.preemption
	if pending == nil {
		return
	}
	use = w.withoutHeldRequests(use)
	answered, hibernates := true, false
	for s := range w.reservations {
		answered = answered && (s.answer == preemptAnsweredUnused || s.replica.stopping || s.phase != capacity.PhaseRunning)
		hibernates = hibernates || s.stored > 0 && !s.replica.stopping
	}
	switch {
	case !answered && now.Sub(pending.at) < preemptTimeout:
	case !answered, hibernates, use.HasOpenRequests(), use.Last.After(pending.at), len(use.NeededBy) > 0:
		w.memory.recordDeclinedPreemption()
	case !w.memory.paused:
		pending.agreed = true
		sc.notify()
	default:
		w.stopForPreemption(*pending)
	}
}
