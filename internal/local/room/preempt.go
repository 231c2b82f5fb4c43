package room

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

// applySteps returns Scheduler.held. The indexes of the steps refer to reservations.
func (sc *Scheduler) applySteps(steps []capacity.Step, reservations []*reservation, free int64, now time.Time) (held map[*Function]bool) {
	held = map[*Function]bool{}
	for _, step := range steps {
		s, other := reservations[step.Replica], reservations[step.For].replica.Def.Ref
		f, why := s.replica.function, preemption{by: other, shortage: step.Shortage, at: now}
		if (step.Action == capacity.ActionOvercommit || step.Action == capacity.ActionRefuse) && s.awaitsPendingStop() {
			step.Action = capacity.ActionWait
		}
		admits := step.Action == capacity.ActionOvercommit || step.Action == capacity.ActionAdmit
		if admits && s.requeueStoppingSleeper(free) || step.Action == capacity.ActionOvercommit && sc.stopDependenciesEarlyFor(s) {
			return nil // the other steps assume that s wakes now
		}
		switch step.Action {
		case capacity.ActionOvercommit:
			if s.phase == capacity.PhaseNoProcess && s.replica.Def.Server {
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
			if old := s.replicaToReplace(); old != nil && !old.IsRetired && !old.hasStoppingDependent() { // it would linger, and free nothing
				sc.order(Order{Kind: Retire, Replica: old})
			}
		case capacity.ActionPreempt:
			sc.requestPreemption(f, why)
		case capacity.ActionHoldRequests:
			held[f] = true
		case capacity.ActionDrain:
			if drained := f.memory.drained; !drained.IsZero() && isIdleEnoughToPreempt(drained, now) {
				f.stopForPreemption(why)
			}
			held[f] = f.Want > 0
		case capacity.ActionStop:
			f.stopForPreemption(why)
		}
	}
	return held
}

func (sc *Scheduler) admit(s *reservation, now time.Time) {
	if !s.admission.isQueued() {
		return
	}
	s.admission.dequeue()
	s.waiting, s.refusal = "", ""
	s.admitted, s.grew, s.startTime = now, now, 0
	s.answer = preemptUnanswered
	s.requestsAtAdmission = sc.uses[s.replica.Def.Ref].Pods[s.replica.Name].Attempts
	s.replica.oomKilled, s.replica.killedByPause = false, false
	if s.replica.stopping {
		s.start, s.outcome = warmupGrowing, startOutcomeKnown
	} else {
		s.start, s.outcome = warmupGrowingAwaitingRequest, startOutcomePending
		s.replica.function.memory.sleptFor = ""
	}
	s.setPhase(capacity.PhaseStarting)
	if s.wakeCause == wakeToRetry { // the start may hang again, so it is preemptible like an idle program
		s.start.endRequestWait()
		s.setPhase(capacity.PhaseRunning)
	}
	s.noteQueueMoved(now)
	if s.acceptsControl {
		s.resumeSleeperAfterDependencies(now)
	} else {
		sc.order(Order{Kind: Start, Replica: s.replica})
	}
}

// explainWait returns function.MemoryStatus.Waiting.
func (sc *Scheduler) explainWait(s *reservation, shortage capacity.Shortage, other *reservation) string {
	switch shortage {
	case capacity.ShortageGroupLock:
		return sc.explainGroupWait(s, other)
	case capacity.ShortageRetryBackoff:
		return "its last start has failed, and no other function sleeps for it before " + s.replica.function.memory.pause.Until.UTC().Format(time.RFC3339)
	case capacity.ShortageReplicaQuota:
		return fmt.Sprintf("all functions together may have %d replicas that are awake", sc.cfg.MaxReplicas)
	}
	return "too little memory is free"
}

// refuse makes the requests fail that wait for s.
func (sc *Scheduler) refuse(s *reservation, shortage capacity.Shortage, free int64, now time.Time) {
	if !s.admission.isQueued() || s.refusal != "" {
		return
	}
	f := s.replica.function
	text := "it cannot run now, because " + s.waiting
	switch shortage {
	case capacity.ShortageMemory:
		text += fmt.Sprintf(": it needs %d MiB, and %d MiB are free. %s. Add memory, or let them sleep", f.neededMemory()/mebibyte, free/mebibyte, sc.describeMemoryHolders(f, now))
	case capacity.ShortageRetryBackoff:
		text += ". If it is repaired, reload the stack file"
	default:
		text += ", and that has not changed in time. To wait longer, raise weir/hold-timeout"
	}
	if now.Sub(f.memory.refusalLoggedAt) >= time.Minute {
		f.memory.refusalLoggedAt = now
		sc.cfg.Event(f.Def.Ref, function.Event{Warning: true, Reason: "NoRoom", Message: text})
	}
	if s.phase == capacity.PhaseNoProcess {
		s.refusal, s.refused, s.queueMoved = text, now, now
		return
	}
	s.admission.dequeue()
	s.waiting = ""
	s.send(contract.ControlMessage{Kind: contract.ControlDenyAdmission, Text: "function " + f.Def.Ref.String() + ": " + text})
}

// describeMemoryHolders names the largest functions other than f.
func (sc *Scheduler) describeMemoryHolders(f *Function, now time.Time) string {
	all := slices.Collect(maps.Values(sc.functions))
	all = slices.DeleteFunc(all, func(other *Function) bool { return other == f || other.usedMemory() == 0 })
	slices.SortFunc(all, func(a, b *Function) int { return cmp.Compare(b.usedMemory(), a.usedMemory()) })
	var names []string
	for _, other := range all[:min(len(all), maxListedMemoryHolders)] {
		state := "idle"
		if other.Def.Spec.WorkingHours.Include(now) {
			state = "in its working hours"
		} else if !other.isPreemptible() {
			state = "without weir/zero"
		} else if sc.inUse(other, now) {
			state = "in use"
		}
		names = append(names, fmt.Sprintf("%s (%d MiB, %s)", other.Def.Ref, other.usedMemory()/mebibyte, state))
	}
	if more := len(all) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return "These functions hold the memory: " + strings.Join(names, ", ")
}

// cancelUnwantedStart scales a function to zero whose start nobody waits for, after a refusal or an OOM kill.
func (sc *Scheduler) cancelUnwantedStart(s *reservation, now time.Time) {
	expired := s.refusal != "" && now.Sub(s.refused) >= requestRefusalDuration
	if expired {
		s.refusal = ""
	}
	f := s.replica.function
	use := sc.uses[f.Def.Ref]
	alwaysRuns := !f.isPreemptible() && f.Def.Spec.Group == ""
	wanted := use.HasOpenRequests() || len(use.NeededBy) > 0 || alwaysRuns || f.Def.Spec.WorkingHours.Include(now)
	isHopeless := expired || s.replica.oomKilled
	if !isHopeless || !s.admission.isQueued() || s.replica.IsRetired || f.Want == 0 || wanted || f.hasProcess() {
		return
	}
	f.memory.oomKilled = s.replica.oomKilled
	if s.replica.oomKilled {
		sc.cfg.Event(f.Def.Ref, function.Event{Warning: true, Reason: function.ReasonOutOfMemory, Message: MessageOOMKilled})
	}
	f.scaleToZero()
}

// requestPreemption lets the fwatchdogs of f check whether it is in use. Those that hibernate do so if it is not.
func (sc *Scheduler) requestPreemption(f *Function, why preemption) {
	f.memory.preemption = &why
	for s := range f.reservations {
		if !s.acceptsControl {
			s.answer = preemptAnsweredUnused
			continue
		}
		s.answer = preemptUnanswered
		if s.phase == capacity.PhaseRunning {
			s.send(contract.ControlMessage{Kind: contract.ControlPreempt})
		}
	}
	sc.notify()
}

// advancePreemption stops f when all its replicas have answered that they are unused. It first holds new requests back
// for one round, so that none is served just before the stop.
func (sc *Scheduler) advancePreemption(f *Function, use autoscaler.Usage, now time.Time) {
	pending := f.memory.preemption
	if pending == nil {
		return
	}
	use = f.withoutHeldRequests(use)
	answered, hibernates := true, false
	for s := range f.reservations {
		answered = answered && (s.answer == preemptAnsweredUnused || s.replica.stopping || s.phase != capacity.PhaseRunning)
		hibernates = hibernates || s.stored > 0 && !s.replica.stopping
	}
	switch {
	case !answered && now.Sub(pending.at) < preemptTimeout:
	case !answered, hibernates, use.HasOpenRequests(), use.Last.After(pending.at), len(use.NeededBy) > 0:
		f.memory.recordDeclinedPreemption()
	case !f.memory.paused:
		pending.agreed = true
		sc.notify()
	default:
		f.stopForPreemption(*pending)
	}
}
