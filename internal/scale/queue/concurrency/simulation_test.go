package concurrency_test

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
)

// This file runs one batch on a virtual clock, and calls a Controller as the queue does. It has no pacer, and repeats no last
// attempt. All times are in seconds.

const (
	maxAttempts  = 10
	replicaSlots = function.DefaultRequestTarget
	maxReplicas  = 20
	replicaStart = 1
)

var (
	never = math.Inf(1)
	epoch = time.Unix(1e9, 0)
)

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// batch is a number of records, and the function that gets them.
type batch struct {
	records, badRecords int
	timeout             float64
	// slots is fixed. If it is 0, replicas are added for the calls that may run.
	slots int
	// processors is 0 if the function's threads cannot be counted. They are those of one pod, or of the machine.
	processors int
	inPod      bool
	// followsQuickBatch means that the Controller has seen another batch before.
	followsQuickBatch bool
	// fixedNumbers are the candidates for the best fixed number of calls.
	fixedNumbers []int
	newHandler   func(*simulation) handler
}

// handler is a model of a function.
type handler struct {
	// serve begins an attempt. It must call end after at most the timeout.
	serve func(record int, end func(ok bool))
	// threads returns the number of runnable ones.
	threads  func() int
	isServer bool
}

type simulation struct {
	batch
	clock
	random     *rand.Rand
	controller *concurrency.Controller // nil for a fixed number
	fixed      int
	handler    handler

	attempts, retries                 []int
	next, missing, unfinished         int
	running, abandoned                int // an abandoned call has timed out, but keeps its slot
	replicas, wantedReplicas, mostRun int
}

// result has the time until 99 % of the good records had succeeded, and how many of them never did.
type result struct {
	took          float64
	lost, mostRun int
}

func simulate(b batch, c *concurrency.Controller, fixed int, seed uint64) result {
	good := b.records - b.badRecords
	s := &simulation{
		batch: b, controller: c, fixed: fixed, random: rand.New(rand.NewPCG(seed, 0)),
		attempts: make([]int, b.records), missing: good, unfinished: b.records, replicas: 1, wantedReplicas: 1,
	}
	s.handler = b.newHandler(s)
	if c != nil && b.processors > 0 {
		s.after(0, s.sample)
	}
	took := never
	for s.missing > 0 && s.unfinished > 0 {
		s.startCalls()
		s.step()
		if s.missing <= good/100 {
			took = min(took, s.now)
		}
	}
	return result{took, s.missing, s.mostRun}
}

// compare returns the Controller's result, and its time as a multiple of the best fixed number's. grace is added to both times.
func compare(b batch, grace float64, seed uint64) (r result, ratio float64) {
	best := never
	for _, n := range b.fixedNumbers {
		best = min(best, simulate(b, nil, n, seed).took)
	}
	c := new(concurrency.Controller)
	if b.followsQuickBatch {
		simulate(batch{records: 2 * b.slots, slots: b.slots, timeout: b.timeout, newHandler: waiting(func(*simulation, int) float64 { return .01 })}, c, 0, seed)
		c.EndBatch()
	}
	r = simulate(b, c, 0, seed)
	return r, (r.took + grace) / (best + grace)
}

func (s *simulation) time() time.Time { return epoch.Add(duration(s.now)) }
func (s *simulation) backlog() int    { return len(s.retries) + s.records - s.next }

// vary returns a time that differs from mean by at most the share spread.
func (s *simulation) vary(mean, spread float64) float64 {
	return mean * (1 + spread*(2*s.random.Float64()-1))
}

type entryKey struct {
	kind             string
	pods, processors int
}

var entries = map[entryKey]*fleet.Entry{}

func (s *simulation) limit() int {
	if s.controller == nil {
		return s.fixed
	}
	key := entryKey{function.KindProcess, s.replicas, s.processors}
	if s.inPod {
		key.kind = function.KindDeployment
	}
	e := entries[key]
	if e == nil {
		e = newEntryWith(key.kind, key.pods, key.processors, 0)
		entries[key] = e
	}
	e.Pods()[0].Calls.Store(int32(s.running))
	l := s.controller.Limits(s.time(), e, s.processors, 0, 1)
	return min(l.ByProcessors, l.ByTimeouts)
}

func (s *simulation) startCalls() {
	calls, slots := min(s.limit(), s.running+s.backlog()), s.slots
	if slots == 0 {
		slots = s.replicas * replicaSlots
		if n := min(maxReplicas, int(math.Ceil(float64(calls)/(.9*replicaSlots)))); n > s.wantedReplicas {
			s.wantedReplicas = n
			s.after(replicaStart, func() { s.replicas = max(s.replicas, n) })
		}
	}
	for s.running < min(calls, slots-s.abandoned) {
		if len(s.retries) > 0 { // the store delivers them first
			s.attempt(s.retries[0])
			s.retries = s.retries[1:]
		} else {
			s.attempt(s.next)
			s.next++
		}
	}
	s.mostRun = max(s.mostRun, s.running)
}

func (s *simulation) attempt(record int) {
	s.running++
	s.attempts[record]++
	c, n := s.controller, s.attempts[record]
	var a *concurrency.Attempt
	if c != nil {
		a = c.Begin(s.time(), n > 1)
	}
	s.handler.serve(record, func(ok bool) {
		s.running--
		if c != nil {
			c.End(a, s.time())
			if ok {
				c.Succeeded(a)
			} else {
				c.TimedOut(a)
			}
		}
		switch {
		case ok:
			s.missing--
			s.unfinished--
		case n == maxAttempts:
			s.unfinished--
		default:
			s.after(s.vary(.75*min(24, math.Exp2(float64(n))), 1./3), func() { s.retries = append(s.retries, record) })
		}
	})
}

func (s *simulation) sample() {
	now, hasBacklog := s.time(), s.backlog() > 0
	s.controller.AddSample(now, now, concurrency.Sample{
		Threads: s.handler.threads(), Processors: s.processors, Calls: s.running, Replicas: s.replicas,
		OwnProcesses: !s.handler.isServer && !s.inPod,
	}, hasBacklog)
	s.after(s.controller.NextSample(hasBacklog).Sub(now).Seconds(), s.sample)
}

// clock runs functions in the order of their times. Those with the same time run in the order in which they were added.
type clock struct {
	now float64
	due []*event
}

type event struct {
	at  float64
	run func()
}

func (c *clock) after(delay float64, run func()) *event {
	e := &event{c.now + delay, run}
	i, _ := slices.BinarySearchFunc(c.due, e.at, func(other *event, at float64) int {
		if other.at <= at {
			return -1
		}
		return 1
	})
	c.due = slices.Insert(c.due, i, e)
	return e
}

func (c *clock) cancel(e *event) {
	if i := slices.Index(c.due, e); i >= 0 {
		c.due = slices.Delete(c.due, i, i+1)
	}
}

func (c *clock) step() {
	e := c.due[0]
	c.now, c.due = e.at, c.due[1:]
	e.run()
}
