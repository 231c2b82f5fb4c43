package main

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// request arrives at a time, and occupies a slot for a duration.
type request struct{ at, duration time.Duration }

// startLoad schedules the requests of the scenario.
func (s *simulation) startLoad() {
	s.replay(s.recorded)
	s.startArrivals()
	for _, b := range s.bursts {
		for range b.requests {
			s.events.add(b.at, s.arriveRandom)
		}
	}
	for _, b := range s.asyncCalls {
		for range b.requests {
			s.events.add(b.at, s.arriveAsync)
		}
	}
	if s.cancelCalls > 0 {
		s.events.add(s.cancelCalls, func() { s.queue = nil })
	}
	for range s.clients {
		s.events.add(s.clientsFrom, s.arriveRandom)
	}
}

// replay schedules one request at a time, which keeps the heap of events small.
func (s *simulation) replay(requests []request) {
	if len(requests) == 0 {
		return
	}
	s.events.add(requests[0].at, func() {
		s.arrive(requests[0])
		s.replay(requests[1:])
	})
}

func (s *simulation) randomRequest() request {
	return request{s.now, time.Duration((0.5 + s.random.Float64()) * float64(s.service))}
}

func (s *simulation) arriveRandom() { s.arrive(s.randomRequest()) }

// startArrivals generates requests as a Poisson process. It generates them at the rate of
// the peak load, and randomly skips so many that the rest has the rate of the current load.
func (s *simulation) startArrivals() {
	peakRate := s.peak / s.service.Seconds()
	if peakRate == 0 {
		return
	}
	gap := func() time.Duration { return time.Duration(s.random.ExpFloat64() / peakRate * float64(time.Second)) }
	var arrive func()
	arrive = func() {
		if s.now > s.length {
			return
		}
		if s.random.Float64()*s.peak < s.load(s.now) {
			s.arriveRandom()
		}
		s.after(gap(), arrive)
	}
	s.after(gap(), arrive)
}

// currentLoad is the load of the scenario. If a scenario only has bursts, async calls or
// clients, it is the number of requests without a response. Async calls in the queue count
// less: as many as must run at the same time so that all have ended after PanicWindow.
func (s *simulation) currentLoad() float64 {
	if load := s.load(s.now); load > 0 {
		return load
	}
	queued := float64(len(s.queue))
	if !s.lastEnd.IsZero() {
		queued = min(queued, queued*s.service.Seconds()/policy.PanicWindow.Seconds())
	}
	return float64(s.running.value+len(s.waiting)) + queued
}

// neededReplicas is the number of replicas for the current load.
func (s *simulation) neededReplicas() int {
	load := s.currentLoad()
	if load == 0 && s.result.spec.ScaleToZero {
		return 0
	}
	perReplica := s.result.spec.TargetPerReplica(s.maxInflight) * s.result.spec.Proportion
	return min(max(1, s.result.spec.Min, int(math.Ceil(load/perReplica))), s.result.spec.Max)
}
