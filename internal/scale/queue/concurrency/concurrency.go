// Package concurrency finds out how many asynchronous calls of a function are worth running at once. More calls get no more
// done if the processors are busy, or if the calls time out because of each other.
//
// The package has no clock, and does no I/O.
package concurrency

import (
	"math"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Unlimited is the value of a limit that does not apply.
const Unlimited = math.MaxInt32

// minCalls lets one call compute while another starts or ends.
const minCalls = 2

// Controller has the limits of one function in one instance of weir. The zero value is ready, and safe for concurrent use.
type Controller struct {
	mu       sync.Mutex
	running  runningCalls
	threads  threadEstimate
	timeouts timeoutLimit
}

// Limits are the numbers of calls that this instance may run at once.
type Limits struct {
	ByProcessors, ByTimeouts int
	// PerPod is how many calls of all instances keep one pod's own processors busy, or 0 if that is unknown.
	PerPod int
}

// Limits returns the present limits. machine is the number of processors that local replicas share, or 0 if their threads
// cannot be counted. rank and instances are those of fleet.InstanceQuota.
func (c *Controller) Limits(now time.Time, e *fleet.Entry, machine, rank, instances int) Limits {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := Limits{ByProcessors: Unlimited, ByTimeouts: c.timeouts.calls()}
	switch {
	case c.threads.unknown:
	case e.Function().Kind == function.KindProcess && machine > 0:
		l.ByProcessors = c.onMachine(now, e, machine)
	default:
		l.ByProcessors, l.PerPod = c.inPods(now, e, rank, instances)
	}
	return l
}

// onMachine returns the limit for replicas that share their processors.
func (c *Controller) onMachine(now time.Time, e *fleet.Entry, processors int) int {
	spec, calls := &e.Function().Spec, c.running.raise(c.threads.callsFor(processors), now)
	started, slots, isSet := 0, 0, false
	for _, p := range e.Pods() {
		if p.State() == fleet.PodStarted {
			started++
			slots, isSet = p.CallLimit()
		}
	}
	// A server with a fixed number of threads takes any number of calls, but further copies only compete for the processors.
	if useful := max(spec.Min, c.threads.usefulReplicas(started)); started > 0 && useful < spec.Max {
		calls = min(calls, max(threadsPerProcessor*processors, int(float64(useful*slots)*spec.Proportion)))
	}
	if isSet {
		return max(calls, max(1, spec.Min)*slots)
	}
	return calls
}

// inPods returns the limit for pods that have their own processors. The gateway gives each call to the pod with the fewest.
func (c *Controller) inPods(now time.Time, e *fleet.Entry, rank, instances int) (calls, perPod int) {
	shares := 0
	for _, p := range e.Pods() {
		share := 0
		if p.State() == fleet.PodStarted && !p.Info().Draining {
			if !IsMeasurable(p) {
				return Unlimited, 0
			}
			perPod = c.threads.callsFor(p.Info().Processors)
			most := perPod
			if l := p.OOMLimit(now); l != nil { // or the other pods would get what this one cannot take
				most = min(most, l.Calls(now))
			}
			share = fleet.InstanceQuota(most, rank, instances, p.Info().UID)
		}
		shares += share
		calls += max(share, int(p.Calls.Load())) // a pod with too many must not leave the others idle
	}
	if perPod == 0 {
		return Unlimited, 0
	}
	if !c.threads.settled {
		perPod = 0
	}
	shares = min(max(1, shares), Unlimited) // an instance measures only while it runs a call
	return min(max(calls, c.running.raise(shares, now)), Unlimited), perPod
}

// IsMeasurable reports whether a pod has its own processors and fwatchdog, and its owner has not said how many calls it takes.
func IsMeasurable(p *fleet.Pod) bool {
	_, isSet := p.CallLimit()
	return !isSet && p.Info().Processors > 0 && p.Status().Kind == fleet.KindWatchdog
}

// NextSample returns when AddSample should be called next, while calls run. hasBacklog means that others wait.
func (c *Controller) NextSample(hasBacklog bool) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.threads.nextSample(hasBacklog)
}

// AddSample adds a count of threads that has taken from began until now.
func (c *Controller) AddSample(began, now time.Time, s Sample, hasBacklog bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.threads.cost = now.Sub(began)
	leftOut := float64(c.running.leftOut()*s.Calls) / float64(max(1, s.Calls, c.running.count())) // the sample may be of only some pods
	c.threads.add(now, s, leftOut, hasBacklog)
}

// ForgetSamples is called when no calls wait, and at most one runs. The next ones may do other work.
func (c *Controller) ForgetSamples() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.threads = threadEstimate{unknown: c.threads.unknown}
}

// EndBatch is called while the function has no calls, not even retries.
func (c *Controller) EndBatch() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeouts.endBatch()
	c.running.batchHistory = batchHistory{}
}

// Begin is called when a call gets a slot. End must follow. again means that its last attempt has timed out.
func (c *Controller) Begin(now time.Time, again bool) *Attempt {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := &Attempt{began: now, successes: c.timeouts.successes, again: again, round: c.timeouts.round, calls: c.running.count() + 1}
	c.running.begin(a)
	return a
}

// End is called when a call gives up its slot. Succeeded or TimedOut may follow.
func (c *Controller) End(a *Attempt, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	a.ended = now
	c.running.end(a)
}

// Succeeded counts an attempt that has succeeded.
func (c *Controller) Succeeded(a *Attempt) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running.succeeded(a)
	c.timeouts.succeeded(a)
}

// TimedOut counts an attempt that has timed out, and reports whether fewer calls run for that reason.
func (c *Controller) TimedOut(a *Attempt) (limited bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running.timedOut(a)
	c.timeouts.timedOut(a, float64(max(a.calls, c.running.count()+1)))
	return c.timeouts.limit > 0
}

// StalledFor returns the age of the oldest running call if none has ended for an unusually long time, and otherwise 0.
func (c *Controller) StalledFor(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running.stalledFor(now)
}
