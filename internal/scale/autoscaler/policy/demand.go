package policy

import (
	"cmp"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Demand is what was read for one evaluation of a function. Loads are means since
// the previous evaluation, over all pods and gateways; in the first one they are
// present values. NaN, infinite and negative loads count as 0.
type Demand struct {
	// Replicas is the requested number, Started the number of pods that serve.
	Replicas, Started int
	// Lost is how many of Replicas are on lost nodes, and may be replaced.
	Lost int
	// Unhealthy is how many of Started the gateways have ejected, because they only fail.
	Unhealthy int
	// FixedOrder: the provider decides alone which pods a reduction deletes.
	FixedOrder bool
	// LoadKnown is false if pods have started, but the metrics of none are available, and no
	// request waits. The loads are ignored then.
	LoadKnown bool
	// Complete is false if only a sample of the pods was read. Before scaling down, all
	// must be read.
	Complete bool
	// PeersRead: all other instances of weir were read.
	PeersRead bool
	// UnreadPods counts pods whose metrics could not be fetched. They count as average pods, and
	// prevent scaling down. New pods are included until they respond, but no longer
	// than zero-after.
	UnreadPods int
	// UnreadyBusy: a pod that is not ready has requests. Scaling down would delete
	// this pod first, and they might not finish. DrainAdvice is the remedy.
	UnreadyBusy bool
	DrainAdvice string
	// ExternallyScaled: another autoscaler changes the replicas, except from and to
	// zero.
	ExternallyScaled bool
	// ZeroBlocked: the function may have work that neither its pods nor weir count, or that
	// could not wake it. ZeroBlocker explains it.
	ZeroBlocked bool
	ZeroBlocker function.ScaleToZeroBlocker
	// Fixed: the replicas cannot be changed.
	Fixed bool
	// NeverScaled: nobody has requested replicas yet, so a function at zero was not
	// stopped by its owner.
	NeverScaled bool
	// Failing: no pod is expected to start; see function.Function.StartFailure. It is also set if all replicas are lost.
	Failing bool
	// StartupLeft is the longest time that the startup probes of a pod still allow it, or 0.
	StartupLeft time.Duration
	// LacksNode: no node has room for one of the pods.
	LacksNode bool
	// Stalled is set while no replica could do the work that waits. That work is then no load.
	Stalled Stall
	// MaxInflight is the limit of one pod, 0 if unknown.
	MaxInflight int
	// SaturatedAt is how many requests run in a pod on average if all pods lack resources for
	// another one, otherwise 0.
	SaturatedAt int
	// StartTime is how long a new pod takes until it serves, 0 if unknown.
	StartTime time.Duration

	// Running is the mean number of requests in the pods. If only a sample was
	// read, it is scaled to all pods.
	Running float64
	// Held is how many of Running wait in their pods. It is only for explanations.
	Held float64
	// Abandoned is how many of Running have lost their client, if new pods have not helped against that. Otherwise it is 0.
	Abandoned float64
	// Rejected is the concurrency that rejected requests would have had (rate of
	// rejections × mean service time), without those of weir's own gateways. At
	// most Running is counted.
	Rejected float64
	// Queued requests wait in the pods' own queues, Waiting ones at the gateways.
	Queued, Waiting float64
	// Arrivals is requests per second at the gateways, Service the mean time that
	// one takes in a pod, 0 if unknown. They limit how much Waiting counts.
	Arrivals float64
	Service  time.Duration
	// ServiceIsGuess means that only a few requests have been timed.
	ServiceIsGuess bool
	// Backlog is how many async calls are ready to run; running ones are in
	// Running. It does not come from the pods, so it is valid even if LoadKnown is
	// false.
	Backlog float64
	// HeldBacklog and CallsPerPod are Held and PerPod of the fleet.Backlog. Calls is the present number of async calls in the pods.
	HeldBacklog, Calls float64
	CallsPerPod        int
	// CallsAfterOOMKill is AfterOOMKill of the fleet.Backlog.
	CallsAfterOOMKill int
	// Rate is started requests per second, without rejected ones.
	Rate float64
	// ObservedRunning and ObservedRate are what observers add to Running and Rate. They are estimates
	// that may include probes, so they do not keep a function from being idle.
	ObservedRunning, ObservedRate float64
	// CPU is milli-CPU of all pods.
	CPU float64

	// Open is the present number of requests and connections that run, are queued
	// or wait. A function with any is not scaled to zero.
	Open int
	// OpenLight is the part of Open that stands for light requests.
	OpenLight int
	// Created is the creation of the workload. LastStart and LastEnd are the
	// latest times of a request, LastWake that of a wake-up. Zero means never.
	Created, LastStart, LastEnd, LastWake time.Time
	// Busy has the names of the pods with requests.
	Busy []string
	// Working pods are in use although no request begins or ends. BusyReason is the function.Pod.BusyReason of one.
	Working    int
	BusyReason string
	// HibernateAfter is the idle time of handlers that hibernate, in place of being scaled to zero, or 0.
	HibernateAfter time.Duration
	// Dependents keep the function from being scaled to zero.
	Dependents Dependents
	Sessions   Sessions

	// line is set by Decide, in its own copy.
	line startLine
}

// sanitizeLoad returns v, or 0 if v is not a valid amount.
func sanitizeLoad(v float64) float64 {
	if v > 0 && !math.IsInf(v, 1) {
		return min(v, maxLoad)
	}
	return 0
}

// load is the demand in the unit of the function's type.
func (d *Demand) load(spec *function.Spec) float64 {
	if !d.LoadKnown {
		return 0
	}
	switch spec.Type {
	case function.ScaleTypeRPS:
		return sanitizeLoad(d.Rate) + sanitizeLoad(d.ObservedRate)
	case function.ScaleTypeCPU:
		return sanitizeLoad(d.CPU)
	case function.ScaleTypeQueue:
		// Running calls have left the backlog but still need capacity.
		return sanitizeLoad(d.Running) + sanitizeLoad(d.ObservedRunning) + sanitizeLoad(d.Queued) + d.gatewayWaitingLoad() + d.runnableCalls(spec)
	}
	return d.runningAndRejected() + d.totalWaitingLoad(spec)
}

// runningAndRejected is limited to twice the running requests, even if a client repeats
// rejected ones endlessly.
func (d *Demand) runningAndRejected() float64 {
	return sanitizeLoad(d.Running) + sanitizeLoad(d.ObservedRunning) + min(sanitizeLoad(d.Rejected), sanitizeLoad(d.Running))
}

// totalWaitingLoad is the load of all requests and async calls that wait.
func (d *Demand) totalWaitingLoad(spec *function.Spec) float64 {
	return sanitizeLoad(d.Queued) + d.gatewayWaitingLoad() + d.backlogLoad(spec)
}

// occupiedPods is how many pods the running and waiting requests fill. It is the least that a
// function needs, whatever it is scaled by: if requests wait, its pods are full. Requests
// that run in pods without a limit do not count, because they fill none. Async calls do, because a pod gets only so many.
func (d *Demand) occupiedPods(spec *function.Spec) float64 {
	if !d.LoadKnown {
		return 0
	}
	pods := d.podsWithUsualLimits(spec)
	if d.CallsAfterOOMKill > 0 {
		calls := sanitizeLoad(d.Calls) + d.backlogLoad(spec)
		// A new pod has no such limit, and may be all that is needed. So this at most doubles the pods that have started.
		pods = max(pods, min(calls/float64(d.CallsAfterOOMKill), 2*float64(max(1, d.Started))))
	}
	return pods
}

// podsWithUsualLimits is occupiedPods as long as no pod gets fewer calls after an OOM kill.
func (d *Demand) podsWithUsualLimits(spec *function.Spec) float64 {
	waiting, slots := d.totalWaitingLoad(spec), cmp.Or(d.MaxInflight, spec.Concurrency)
	if d.SaturatedAt > 0 && (slots <= 0 || d.SaturatedAt < slots) {
		slots = d.SaturatedAt
	}
	if slots <= 0 {
		calls := min(sanitizeLoad(d.Calls), sanitizeLoad(d.Running)+sanitizeLoad(d.ObservedRunning))
		if d.CallsPerPod > 0 && d.CallsPerPod < function.DefaultRequestTarget {
			backlog := d.backlogLoad(spec)
			return (waiting-backlog)/function.DefaultRequestTarget + (calls+backlog)/float64(d.CallsPerPod)
		}
		if spec.Type == function.ScaleTypeRPS || spec.Type == function.ScaleTypeCPU { // the others have them in their load
			waiting += calls
		}
		return waiting / function.DefaultRequestTarget
	}
	return (d.runningAndRejected() + waiting) / float64(slots)
}

// waitingAtGateways is the number of requests that wait there. While no pod has started, these are all open ones except light ones.
func (d *Demand) waitingAtGateways() float64 {
	if d.Started <= 0 {
		return max(sanitizeLoad(d.Waiting), float64(d.Open-d.OpenLight))
	}
	return sanitizeLoad(d.Waiting)
}

// gatewayWaitingLoad is the load of the requests that wait at the gateways. Their number shows
// for how long there were too few pods, not how many more are needed. So it is at most
// the higher one of two numbers: the concurrency of new requests, and the concurrency
// that finishes all waiting requests soon.
func (d *Demand) gatewayWaitingLoad() float64 {
	if d.Stalled != "" {
		return 0
	}
	waiting := d.waitingAtGateways()
	if d.Started <= 0 {
		return d.loadBeforeFirstPod(waiting)
	}
	return min(waiting, max(sanitizeLoad(d.Arrivals)*d.Service.Seconds(), d.concurrencyFor(waiting, d.soon())))
}

// soon is the time in which waiting work should be finished.
func (d *Demand) soon() time.Duration { return max(PanicWindow, d.line.catchUpTime()) }

// concurrencyFor returns how many of n requests must run at once to finish all in the given time. Until one has been timed, each counts.
func (d *Demand) concurrencyFor(n float64, within time.Duration) float64 {
	if d.Service <= 0 {
		return n
	}
	return min(n, n*d.Service.Seconds()/within.Seconds())
}

// backlogLoad is the load of the async calls that are ready to run: the concurrency that
// finishes all of them soon, because more pods would hardly start before the work is done.
func (d *Demand) backlogLoad(spec *function.Spec) float64 {
	return min(d.runnableCalls(spec), d.concurrencyFor(sanitizeLoad(d.Backlog), d.soon()))
}

// runnableCalls is how many calls of the backlog further replicas could start. Held calls and those beyond AsyncRate cannot run.
func (d *Demand) runnableCalls(spec *function.Spec) float64 {
	if d.Stalled != "" {
		return 0
	}
	n := sanitizeLoad(sanitizeLoad(d.Backlog) - sanitizeLoad(d.HeldBacklog))
	if spec.AsyncRate.IsSet() {
		n = min(n, d.missingForRate(spec.AsyncRate.PerSecond))
	}
	return n
}

// missingForRate is how many more calls would run at once if perSecond of them started each second. Until a call has
// ended, their duration is unknown, and the number of running ones may double.
func (d *Demand) missingForRate(perSecond float64) float64 {
	running := sanitizeLoad(d.Running)
	if d.Service <= 0 {
		return min(max(1, running), perSecond*PanicWindow.Seconds())
	}
	return max(0, perSecond*d.Service.Seconds()-running)
}

// active reports whether there is work, or whether there are requests, or were since the last evaluation.
func (d *Demand) active() bool {
	return d.Open > 0 || d.Working > 0 || d.Backlog > 0 || d.LoadKnown &&
		(d.Running > 0 || d.Rejected > 0 || d.Queued > 0 || d.Waiting > 0 || d.Rate > 0)
}

// WaitingInPods is the part of Running that waits.
func (d *Demand) WaitingInPods() float64 { return min(sanitizeLoad(d.Held), sanitizeLoad(d.Running)) }
