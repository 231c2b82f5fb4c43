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
	"github.com/weir-run/weir/internal/local/room"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

// How the keeper takes the steps of room.Decide.

const (
	// askPause is how long a function counts as in use after it has declined to give way. workAskPause applies
	// while it also reports work.
	askPause, workAskPause = time.Second, 5 * time.Second
	// askTimeout is how long the answer may take, which includes a hibernation.
	askTimeout = time.Minute
	// refusalTime is how long requests fail after a refusal. Later ones wait again.
	refusalTime = time.Second
	// maxHolders limits the functions that a refusal names.
	maxHolders = 5
)

// demand says for whom a function is to sleep.
type demand struct {
	by   function.Ref
	lack room.Lack
	at   time.Time
	// agreed: all replicas have answered that they are unused.
	agreed bool
}

// take takes the steps. Their indexes refer to seats.
func (k *keeper) take(steps []room.Step, seats []*seat, free int64, now time.Time) {
	k.p.stopTogether(func() { k.takeEach(steps, seats, free, now) })
}

func (k *keeper) takeEach(steps []room.Step, seats []*seat, free int64, now time.Time) {
	held := map[*workload]bool{}
	for _, step := range steps {
		s, other := seats[step.Replica], seats[step.For].r.def.ref
		w, why := s.r.w, demand{by: other, lack: step.Lack, at: now}
		if (step.Verb == room.Risk || step.Verb == room.Refuse) && s.awaitsLingering() {
			step.Verb = room.Wait
		}
		admits := step.Verb == room.Risk || step.Verb == room.Admit
		if admits && s.letsOthersSave(free) || step.Verb == room.Risk && k.p.signalEarlyFor(s) {
			return // the other steps assume that s wakes now
		}
		switch step.Verb {
		case room.Risk:
			if s.phase == room.Absent && s.r.def.server {
				s.risked = free
			} else if s.r.stopping && s.pid != 0 {
				s.setOOMScore([]byte(firstVictim))
			}
			k.admit(s, now)
		case room.Admit:
			k.admit(s, now)
		case room.Wait:
			s.waiting, s.lack = k.explain(s, step.Lack, other), step.Lack
		case room.Refuse:
			s.waiting, s.lack = k.explain(s, step.Lack, other), step.Lack
			k.refuse(s, step.Lack, free, now)
		case room.Replace:
			if old := s.replaced(); old != nil && !old.hasStoppingDependent() { // it would linger, and free nothing
				w.stop(old)
			}
		case room.GiveWay:
			k.ask(w, why)
		case room.Hold:
			held[w] = true
		case room.Drain:
			if drained := w.memory.drained; !drained.IsZero() && isQuiet(drained, now) {
				w.stopEarly(why)
			}
			held[w] = w.want > 0
		case room.Stop:
			w.stopEarly(why)
		}
	}
	for _, w := range k.p.functions {
		m := &w.memory
		m.paused = held[w] || m.asked != nil && (m.paused || m.asked.agreed)
	}
}

func (k *keeper) admit(s *seat, now time.Time) {
	if !s.waits {
		return
	}
	s.waits, s.waiting, s.refusal = false, "", ""
	s.admitted, s.grew, s.startTime = now, now, 0
	s.fresh, s.grows, s.unused = !s.r.stopping, true, false
	s.handled = k.uses[s.r.def.ref].Pods[s.r.name].Attempts
	s.unproven, s.r.killed, s.r.cramped = !s.r.stopping, false, false
	if !s.r.stopping {
		s.r.w.memory.sleptFor = ""
	}
	s.enter(room.Starting)
	if s.retries { // the start may hang again, so it gives way like an idle program
		s.fresh = false
		s.enter(room.Running)
	}
	s.advance(now)
	if s.takesOrders {
		s.resume(now)
	}
	k.p.turns.Broadcast()
}

// explain returns function.Memory.Waiting.
func (k *keeper) explain(s *seat, lack room.Lack, other function.Ref) string {
	switch lack {
	case room.Turn:
		return fmt.Sprintf("it is the turn of %s in the group %s", other, s.r.def.spec.Group)
	case room.Retry:
		return "its last start has failed, and no other function sleeps for it before " + s.r.w.memory.failed.until.UTC().Format(time.RFC3339)
	case room.Place:
		return fmt.Sprintf("all functions together may have %d replicas that are awake", k.p.cfg.MaxReplicas)
	}
	return "too little memory is free"
}

// refuse makes the requests fail that wait for s.
func (k *keeper) refuse(s *seat, lack room.Lack, free int64, now time.Time) {
	if !s.waits || s.refusal != "" {
		return
	}
	w := s.r.w
	text := "it cannot run now, because " + s.waiting
	switch lack {
	case room.Memory:
		text += fmt.Sprintf(": it needs %d MiB, and %d MiB are free. %s. Add memory, or let them sleep", w.neededMemory()/mebibyte, free/mebibyte, k.holders(w, now))
	case room.Retry:
		text += ". If it is repaired, reload the stack file"
	default:
		text += ", and that has not changed in time. To wait longer, raise weir/hold-timeout"
	}
	if now.Sub(w.memory.toldRefusal) >= time.Minute {
		w.memory.toldRefusal = now
		k.p.Event(w.def.ref, function.Event{Warning: true, Reason: "NoRoom", Message: text})
	}
	if s.phase == room.Absent {
		s.refusal, s.refused, s.advanced = text, now, now
		return
	}
	s.waits, s.waiting = false, ""
	s.process.order(contract.Order{Kind: contract.OrderNoRoom, Text: "function " + w.def.ref.String() + ": " + text})
}

// holders names the largest functions other than w.
func (k *keeper) holders(w *workload, now time.Time) string {
	all := slices.Collect(maps.Values(k.p.functions))
	all = slices.DeleteFunc(all, func(other *workload) bool { return other == w || other.usedMemory() == 0 })
	slices.SortFunc(all, func(a, b *workload) int { return cmp.Compare(b.usedMemory(), a.usedMemory()) })
	var names []string
	for _, other := range all[:min(len(all), maxHolders)] {
		state := "idle"
		if !other.yields() {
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

// dismiss scales a function to zero whose start nobody waits for, after a refusal or an OOM kill.
func (k *keeper) dismiss(s *seat, now time.Time) {
	expired := s.refusal != "" && now.Sub(s.refused) >= refusalTime
	if expired {
		s.refusal = ""
	}
	w := s.r.w
	use := k.uses[w.def.ref]
	wanted := use.Open() || len(use.NeededBy) > 0 || !w.yields() && w.def.spec.Group == ""
	if !expired && !s.r.killed || !s.waits || s.r.isRetired() || wanted || w.hasProcess() {
		return
	}
	w.memory.killed = s.r.killed
	if s.r.killed {
		k.p.Event(w.def.ref, function.Event{Warning: true, Reason: reasonKilled, Message: messageKilled})
	}
	w.resize(0)
}

// ask lets the fwatchdogs of w check whether it is in use. Those that hibernate do so if it is not.
func (k *keeper) ask(w *workload, why demand) {
	w.memory.asked = &why
	for s := range w.seats {
		s.unused = !s.takesOrders
		if s.takesOrders && s.phase == room.Running {
			s.process.order(contract.Order{Kind: contract.OrderGiveWay})
		}
	}
	k.notify()
}

// followGiveWay stops w when all its replicas have answered that they are unused. It first holds new requests back
// for one round, so that none is served just before the stop.
func (k *keeper) followGiveWay(w *workload, use autoscaler.Usage, now time.Time) {
	asked := w.memory.asked
	if asked == nil {
		return
	}
	use = w.withoutHeld(use)
	answered, hibernates := true, false
	for s := range w.seats {
		answered = answered && (s.unused || s.r.stopping || s.phase != room.Running)
		hibernates = hibernates || s.stored > 0 && !s.r.stopping
	}
	switch {
	case !answered && now.Sub(asked.at) < askTimeout:
	case !answered, hibernates, use.Open(), use.Last.After(asked.at), len(use.NeededBy) > 0:
		w.memory.decline()
	case !w.memory.paused:
		asked.agreed = true
		k.notify()
	default:
		w.stopEarly(*asked)
	}
}
