package main

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

const (
	decisionInterval = policy.TickInterval
	// waitTimeout is how long a request waits for a pod before it is rejected.
	waitTimeout = 2 * time.Minute
)

// epoch is the virtual time at which every simulation starts.
var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// scaler observes a simulation and calls its method scale.
type scaler interface {
	// tick is called once per decisionInterval.
	tick()
	// trigger is called when requests begin to wait because all pods are full.
	trigger()
}

// simulation is one function with its pods, its gateway and its clients, in
// virtual time.
type simulation struct {
	scenario
	scaler scaler
	result *result
	random *rand.Rand
	now    time.Duration
	events events

	replicas int
	pods     []*pod // by name
	revision int    // changes with the pods and their states
	nextPod  int    // whose turn it is
	running  gauge  // in all pods
	waiting  []request
	queue    []request // async calls

	// What the gateway counts.
	waitingSeconds               float64
	arrived                      uint64
	lastStart, lastEnd, lastWake time.Time
	dependencyMissingSince       time.Duration

	delayed int // requests that waited or were rejected since the last snapshot
}

// gauge is a number of requests, and its integral over time.
type gauge struct {
	value   int
	sum     time.Duration
	changed time.Duration
}

func (g *gauge) add(now time.Duration, n int) {
	g.sum += time.Duration(g.value) * (now - g.changed)
	g.changed = now
	g.value += n
}

func (g *gauge) seconds(now time.Duration) float64 {
	g.add(now, 0)
	return g.sum.Seconds()
}

// simulate runs a scenario to its end, and then until no request waits.
func simulate(sc scenario) *result {
	r := &result{scenario: sc, spec: sc.labels.parse(), tally: tally{from: sc.warmUp, to: sc.length}}
	s := &simulation{scenario: sc, result: r, random: rand.New(rand.NewPCG(sc.seed, 0x57e1))}
	for range min(sc.replicas, r.spec.Max) {
		p := s.addPod(-time.Hour)
		p.hasNode = true
		p.started = true
	}
	s.scaler = sc.newScaler(s)
	s.startLoad()
	s.startFaults()
	s.events.add(sc.firstTick, s.tick)
	for e := s.events.next(); e.at <= sc.length || len(s.waiting) > 0; e = s.events.next() {
		s.waitingSeconds += (e.at - s.now).Seconds() * float64(len(s.waiting))
		s.now = e.at
		e.do()
	}
	for _, p := range s.pods {
		r.addPod(p.created, sc.length)
	}
	slices.Sort(r.waits)
	return r
}

func (s *simulation) after(d time.Duration, do func()) { s.events.add(s.now+d, do) }

func (s *simulation) clock() time.Time { return epoch.Add(s.now) }

func (s *simulation) arrive(r request) {
	s.result.requests++
	if s.bypassGateway {
		s.sendDirectly(r)
		return
	}
	s.countArrival()
	s.waiting = append(s.waiting, r)
	s.dispatch()
	if len(s.waiting) > 0 {
		s.delayed++
	}
	switch {
	case s.replicas == 0:
		s.lastWake = s.clock()
		s.result.wakes++
		s.scale(s.result.spec.ReplicasOnWake())
	case len(s.waiting) == 1 && s.readyPods() > 0:
		s.scaler.trigger()
	}
}

func (s *simulation) countArrival() {
	s.arrived++
	s.lastStart = s.clock()
}

// sendDirectly acts as a Service, which chooses any ready pod, whether it has a free slot or not.
func (s *simulation) sendDirectly(r request) {
	if p := s.randomPod(); p != nil {
		if p.running.value < s.maxInflight {
			s.start(p, r)
			return
		}
		p.rejected++
	}
	s.delayed++
	s.result.addRejected(r)
}

// arriveAsync simulates the arrival of an async call. The call stays in the queue until a
// pod has a free slot, and does not wake the function.
func (s *simulation) arriveAsync() {
	s.result.requests++
	s.queue = append(s.queue, s.randomRequest())
	s.dispatch()
}

// dispatch sends waiting requests, and then async calls, to pods with free slots.
func (s *simulation) dispatch() {
	for len(s.waiting) > 0 && s.now-s.waiting[0].at > s.patience {
		s.result.addRejected(s.waiting[0])
		s.waiting = s.waiting[1:]
		s.lastEnd = s.clock()
		s.after(0, s.continueClient)
	}
	if s.has(deadDependency) {
		return
	}
	for len(s.waiting)+len(s.queue) > 0 {
		p := s.freePod()
		if p == nil {
			return
		}
		from := &s.waiting
		if len(s.waiting) == 0 {
			from = &s.queue
			s.countArrival()
		}
		s.start(p, (*from)[0])
		*from = (*from)[1:]
	}
}

func (s *simulation) start(p *pod, r request) {
	s.result.addWait(r, s.now-r.at)
	s.running.add(s.now, 1)
	p.running.add(s.now, 1)
	p.lastStart = s.clock()
	if s.has(hungHandler) {
		s.hang(p, r)
		return
	}
	s.after(r.duration, func() { s.finish(p) })
}

func (s *simulation) finish(p *pod) {
	s.running.add(s.now, -1)
	s.lastEnd = s.clock()
	p.lastSuccess = s.lastEnd
	s.freeSlot(p)
	s.continueClient()
}

func (s *simulation) freeSlot(p *pod) {
	p.running.add(s.now, -1)
	p.finished++
	s.removeIfDrained(p)
	s.dispatch()
}

// continueClient sends the next request of a client that has got a response, or has given up.
func (s *simulation) continueClient() {
	if s.now >= s.clientsFrom && s.now < s.clientsTo {
		s.arriveRandom()
	}
}

func (s *simulation) tick() {
	s.dispatch()
	if !s.awaitsDependency() {
		s.dependencyMissingSince = s.now
	}
	s.scaler.tick()
	if s.load != nil && s.now < s.length {
		s.takeSnapshot()
	}
	s.after(decisionInterval, s.tick)
}

func (s *simulation) takeSnapshot() {
	delayed := float64(s.delayed) / decisionInterval.Seconds() * s.service.Seconds()
	s.delayed = 0
	s.result.snapshots = append(s.result.snapshots, snapshot{
		at: s.now, load: s.currentLoad(), replicas: s.replicas, started: s.readyPods(), needed: s.neededReplicas(), delayed: delayed,
		hasWork:   s.running.value+len(s.waiting)+len(s.queue) > 0 || s.clock().Sub(s.lastEnd) < decisionInterval,
		abandoned: slices.ContainsFunc(s.pods, func(p *pod) bool { return p.abandoned > 0 && !p.stopping }),
	})
}
