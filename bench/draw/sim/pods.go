package main

import (
	"cmp"
	"slices"
	"strconv"
	"time"
)

// packedSlots is the max_inflight up to which weir's gateway fills the first pods. Larger pods take turns.
const packedSlots = 3

type pod struct {
	name    string
	created time.Duration
	// responds: its fwatchdog does. started: its handler is ready.
	responds, started, stopping bool

	// startup is how long its handler takes from runningSince.
	startup, runningSince time.Duration
	// exited: its container waits for a restart. failure is function.Pod.Failure.
	hasNode, exited bool
	crashes         int
	failure         string

	running            gauge
	finished, rejected int
	abandoned          int // of running
	lastStart          time.Time
	lastSuccess        time.Time
}

func (p *pod) ready() bool { return p.started && !p.stopping }

// deletionCost is lowest for a pod that has not started, and then for an idle one.
func (p *pod) deletionCost() int {
	if !p.started {
		return -1
	}
	return p.running.value
}

// varyStartup adds up to 20 %, for a random number between 0 and 1.
func varyStartup(startup time.Duration, random float64) time.Duration {
	return startup + time.Duration(random*float64(startup)/5)
}

func (s *simulation) readyPods() int {
	n := 0
	for _, p := range s.pods {
		if p.ready() {
			n++
		}
	}
	return n
}

// freePod returns the pod to which the gateway sends the next request, or nil.
func (s *simulation) freePod() *pod {
	if s.maxInflight <= packedSlots {
		s.nextPod = 0
	}
	for range s.pods {
		if s.nextPod >= len(s.pods) {
			s.nextPod = 0
		}
		p := s.pods[s.nextPod]
		s.nextPod++
		if p.ready() && p.running.value < s.maxInflight {
			return p
		}
	}
	return nil
}

// randomPod returns any ready pod, or nil.
func (s *simulation) randomPod() *pod {
	for slices.ContainsFunc(s.pods, (*pod).ready) {
		if p := s.pods[s.random.IntN(len(s.pods))]; p.ready() {
			return p
		}
	}
	return nil
}

func (s *simulation) scale(replicas int) {
	for s.replicas < replicas {
		s.startPod()
	}
	for s.replicas > replicas {
		s.stopPod()
	}
}

func (s *simulation) addPod(created time.Duration) *pod {
	p := &pod{name: strconv.FormatUint(s.random.Uint64(), 36), created: created}
	s.pods = append(s.pods, p)
	slices.SortFunc(s.pods, func(a, b *pod) int { return cmp.Compare(a.name, b.name) })
	s.replicas++
	s.revision++
	return p
}

func (s *simulation) startPod() {
	p := s.addPod(s.now)
	p.startup = varyStartup(s.startup, s.random.Float64())
	s.schedule(p)
}

// stopPod stops the youngest pod of those with the lowest deletionCost. Its requests finish.
func (s *simulation) stopPod() {
	candidates := slices.DeleteFunc(slices.Clone(s.pods), func(p *pod) bool { return p.stopping })
	p := slices.MinFunc(candidates, func(a, b *pod) int {
		return cmp.Or(cmp.Compare(a.deletionCost(), b.deletionCost()), cmp.Compare(b.created, a.created))
	})
	p.stopping = true
	s.replicas--
	s.revision++
	s.removeIfDrained(p)
}

func (s *simulation) removeIfDrained(p *pod) {
	if !p.stopping || p.running.value > 0 {
		return
	}
	s.pods = slices.DeleteFunc(s.pods, func(other *pod) bool { return other == p })
	s.revision++
	s.result.addPod(p.created, s.now)
}
