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
	// preemptPause is how long a function counts as in use after it has declined a preemption. workPreemptPause applies
	// while it also reports work.
	preemptPause, workPreemptPause = time.Second, 5 * time.Second
	// preemptTimeout is how long the answer may take, which includes a hibernation.
	preemptTimeout = time.Minute
	// refusalTime is how long requests fail after a refusal. Later ones wait again.
	refusalTime = time.Second
	// maxNamedMemoryHolders limits the functions that a refusal names.
	maxNamedMemoryHolders = 5
)

// preemption says for whom a function is to sleep.
type preemption struct {
	by       function.Ref
	shortage capacity.Shortage
	at       time.Time
	// agreed: all replicas have answered that they are unused.
	agreed bool
}

// apply takes the steps. Their indexes refer to reservations.
func (k *scheduler) apply(steps []capacity.Step, reservations []*reservation, free int64, now time.Time) {
	k.provider.stopTogether(func() { k.applyEach(steps, reservations, free, now) })
}

func (k *scheduler) applyEach(steps []capacity.Step, reservations []*reservation, free int64, now time.Time) {
	held := map[*workload]bool{}
	for _, step := range steps {
		s, other := reservations[step.Replica], reservations[step.For].replica.def.ref
		w, why := s.replica.workload, preemption{by: other, shortage: step.Shortage, at: now}
		if (step.Action == capacity.Overcommit || step.Action == capacity.Refuse) && s.awaitsPendingStop() {
			step.Action = capacity.Wait
		}
		admits := step.Action == capacity.Overcommit || step.Action == capacity.Admit
		if admits && s.deferForShutdown(free) || step.Action == capacity.Overcommit && k.provider.stopDependenciesEarlyFor(s) {
			return // the other steps assume that s wakes now
		}
		switch step.Action {
		case capacity.Overcommit:
			if s.phase == capacity.Absent && s.replica.def.server {
				s.overcommittedFree = free
			} else if s.replica.stopping && s.pid != 0 {
				s.setOOMScore([]byte(maxOOMScoreAdj))
			}
			k.admit(s, now)
		case capacity.Admit:
			k.admit(s, now)
		case capacity.Wait:
			s.waiting, s.shortage = k.explainWait(s, step.Shortage, other), step.Shortage
		case capacity.Refuse:
			s.waiting, s.shortage = k.explainWait(s, step.Shortage, other), step.Shortage
			k.refuse(s, step.Shortage, free, now)
		case capacity.Replace:
			if old := s.replicaToReplace(); old != nil && !old.hasStoppingDependent() { // it would linger, and free nothing
				w.stop(old)
			}
		case capacity.Preempt:
			k.requestPreemption(w, why)
		case capacity.HoldRequests:
			held[w] = true
		case capacity.Drain:
			if drained := w.memory.drained; !drained.IsZero() && isQuiet(drained, now) {
				w.stopEarly(why)
			}
			held[w] = w.want > 0
		case capacity.Stop:
			w.stopEarly(why)
		}
	}
	for _, w := range k.provider.functions {
		m := &w.memory
		m.paused = held[w] || m.preemption != nil && (m.paused || m.preemption.agreed)
	}
}

func (k *scheduler) admit(s *reservation, now time.Time) {
	if !s.admission.isQueued() {
		return
	}
	s.admission.dequeue()
	s.waiting, s.refusal = "", ""
	s.admitted, s.grew, s.startTime = now, now, 0
	s.answer = unanswered
	s.requestsAtAdmission = k.uses[s.replica.def.ref].Pods[s.replica.name].Attempts
	s.replica.oomKilled, s.replica.killedDuringBackoff = false, false
	if s.replica.stopping {
		s.start, s.outcome = growing, outcomeKnown
	} else {
		s.start, s.outcome = warmingUp, outcomePending
		s.replica.workload.memory.sleptFor = ""
	}
	s.enter(capacity.Starting)
	if s.wakeCause == wakeToRetry { // the start may hang again, so it is preemptible like an idle program
		s.start.endRequestWait()
		s.enter(capacity.Running)
	}
	s.noteQueueMoved(now)
	if s.acceptsControl() {
		s.resumeAfterDependencies(now)
	}
	k.provider.changed.Broadcast()
}

// explainWait returns function.Memory.Waiting.
func (k *scheduler) explainWait(s *reservation, shortage capacity.Shortage, other function.Ref) string {
	switch shortage {
	case capacity.GroupLock:
		return fmt.Sprintf("it is the turn of %s in the group %s", other, s.replica.def.spec.Group)
	case capacity.Retry:
		return "its last start has failed, and no other function sleeps for it before " + s.replica.workload.memory.failed.until.UTC().Format(time.RFC3339)
	case capacity.ReplicaQuota:
		return fmt.Sprintf("all functions together may have %d replicas that are awake", k.provider.cfg.MaxReplicas)
	}
	return "too little memory is free"
}

// refuse makes the requests fail that wait for s.
func (k *scheduler) refuse(s *reservation, shortage capacity.Shortage, free int64, now time.Time) {
	if !s.admission.isQueued() || s.refusal != "" {
		return
	}
	w := s.replica.workload
	text := "it cannot run now, because " + s.waiting
	switch shortage {
	case capacity.Memory:
		text += fmt.Sprintf(": it needs %d MiB, and %d MiB are free. %s. Add memory, or let them sleep", w.neededMemory()/mebibyte, free/mebibyte, k.describeMemoryHolders(w, now))
	case capacity.Retry:
		text += ". If it is repaired, reload the stack file"
	default:
		text += ", and that has not changed in time. To wait longer, raise weir/hold-timeout"
	}
	if now.Sub(w.memory.refusalLoggedAt) >= time.Minute {
		w.memory.refusalLoggedAt = now
		k.provider.Event(w.def.ref, function.Event{Warning: true, Reason: "NoRoom", Message: text})
	}
	if s.phase == capacity.Absent {
		s.refusal, s.refused, s.queueMoved = text, now, now
		return
	}
	s.admission.dequeue()
	s.waiting = ""
	s.session.send(contract.ControlMessage{Kind: contract.ControlDenyAdmission, Text: "function " + w.def.ref.String() + ": " + text})
}

// describeMemoryHolders names the largest functions other than w.
func (k *scheduler) describeMemoryHolders(w *workload, now time.Time) string {
	all := slices.Collect(maps.Values(k.provider.functions))
	all = slices.DeleteFunc(all, func(other *workload) bool { return other == w || other.usedMemory() == 0 })
	slices.SortFunc(all, func(a, b *workload) int { return cmp.Compare(b.usedMemory(), a.usedMemory()) })
	var names []string
	for _, other := range all[:min(len(all), maxNamedMemoryHolders)] {
		state := "idle"
		if !other.isPreemptible() {
			state = "without weir/zero"
		} else if k.inUse(other, now) {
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
func (k *scheduler) cancelUnwantedStart(s *reservation, now time.Time) {
	expired := s.refusal != "" && now.Sub(s.refused) >= refusalTime
	if expired {
		s.refusal = ""
	}
	w := s.replica.workload
	use := k.uses[w.def.ref]
	wanted := use.HasOpenRequests() || len(use.NeededBy) > 0 || !w.isPreemptible() && w.def.spec.Group == ""
	if !expired && !s.replica.oomKilled || !s.admission.isQueued() || s.replica.isRetired() || wanted || w.hasProcess() {
		return
	}
	w.memory.oomKilled = s.replica.oomKilled
	if s.replica.oomKilled {
		k.provider.Event(w.def.ref, function.Event{Warning: true, Reason: reasonKilled, Message: messageKilled})
	}
	w.resize(0)
}

// requestPreemption lets the fwatchdogs of w check whether it is in use. Those that hibernate do so if it is not.
func (k *scheduler) requestPreemption(w *workload, why preemption) {
	w.memory.preemption = &why
	for s := range w.reservations {
		if !s.acceptsControl() {
			s.answer = answeredUnused
			continue
		}
		s.answer = unanswered
		if s.phase == capacity.Running {
			s.session.send(contract.ControlMessage{Kind: contract.ControlPreempt})
		}
	}
	k.notify()
}

// advancePreemption stops w when all its replicas have answered that they are unused. It first holds new requests back
// for one round, so that none is served just before the stop.
func (k *scheduler) advancePreemption(w *workload, use autoscaler.Usage, now time.Time) {
	pending := w.memory.preemption
	if pending == nil {
		return
	}
	use = w.withoutHeldRequests(use)
	answered, hibernates := true, false
	for s := range w.reservations {
		answered = answered && (s.answer == answeredUnused || s.replica.stopping || s.phase != capacity.Running)
		hibernates = hibernates || s.stored > 0 && !s.replica.stopping
	}
	switch {
	case !answered && now.Sub(pending.at) < preemptTimeout:
	case !answered, hibernates, use.HasOpenRequests(), use.Last.After(pending.at), len(use.NeededBy) > 0:
		w.memory.declinePreemption()
	case !w.memory.paused:
		pending.agreed = true
		k.notify()
	default:
		w.stopEarly(*pending)
	}
}
