package policy

import (
	"cmp"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// maxLoad is more than any function has, and prevents overflows.
const maxLoad = 1e12

// work converts a Demand into load.
//
// Load is more than the running requests. Rejected requests of clients that bypass the gateway count as if they had
// run, but at most double the load. Waiting requests and queued calls count only as the capacity that would finish them in
// 6 seconds, because further pods would start after the work is done.
type work struct {
	*Demand
	spec *function.Spec
	line lineLimit
}

// sanitizeLoad returns v, or 0 if v is not a valid amount.
func sanitizeLoad(v float64) float64 {
	if v > 0 && !math.IsInf(v, 1) {
		return min(v, maxLoad)
	}
	return 0
}

// load is the demand in the unit of the function's type.
func (w *work) load() float64 {
	if !w.LoadKnown {
		return 0
	}
	switch w.spec.Type {
	case function.ScaleTypeRPS:
		return sanitizeLoad(w.Rate) + sanitizeLoad(w.ObservedRate)
	case function.ScaleTypeCPU:
		return sanitizeLoad(w.CPU)
	case function.ScaleTypeQueue:
		// Running calls have left the backlog but still need capacity.
		return sanitizeLoad(w.Running) + sanitizeLoad(w.ObservedRunning) + sanitizeLoad(w.Queued) + w.gatewayWaitingLoad() + w.runnableCalls()
	}
	return w.runningAndRejected() + w.totalWaitingLoad()
}

// runningAndRejected is limited to twice the running requests, even if a client repeats
// rejected ones endlessly.
func (w *work) runningAndRejected() float64 {
	return sanitizeLoad(w.Running) + sanitizeLoad(w.ObservedRunning) + min(sanitizeLoad(w.Rejected), sanitizeLoad(w.Running))
}

// totalWaitingLoad is the load of all requests and async calls that wait.
func (w *work) totalWaitingLoad() float64 {
	return sanitizeLoad(w.Queued) + w.gatewayWaitingLoad() + w.backlogLoad()
}

// occupiedPods is how many pods the running and waiting requests fill. It is the least that a
// function needs, whatever it is scaled by: if requests wait, its pods are full. Requests
// that run in pods without a limit do not count, because they fill none. Async calls do, because a pod gets only so many.
func (w *work) occupiedPods() float64 {
	if !w.LoadKnown {
		return 0
	}
	pods := w.podsWithUsualLimits()
	if w.CallsAfterOOMKill > 0 {
		calls := sanitizeLoad(w.Calls) + w.backlogLoad()
		// A new pod has no such limit, and may be all that is needed. So this at most doubles the pods that have started.
		pods = max(pods, min(calls/float64(w.CallsAfterOOMKill), 2*float64(max(1, w.Started))))
	}
	return pods
}

// podsWithUsualLimits is occupiedPods as long as no pod gets fewer calls after an OOM kill.
func (w *work) podsWithUsualLimits() float64 {
	waiting := w.totalWaitingLoad()
	slots := cmp.Or(w.MaxInflight, w.spec.Concurrency)
	saturatesFirst := slots <= 0 || w.SaturatedAt < slots
	if w.SaturatedAt > 0 && saturatesFirst {
		slots = w.SaturatedAt
	}
	if slots <= 0 {
		calls := min(sanitizeLoad(w.Calls), sanitizeLoad(w.Running)+sanitizeLoad(w.ObservedRunning))
		if w.CallsPerPod > 0 && w.CallsPerPod < function.DefaultRequestTarget {
			backlog := w.backlogLoad()
			return (waiting-backlog)/function.DefaultRequestTarget + (calls+backlog)/float64(w.CallsPerPod)
		}
		if w.spec.Type == function.ScaleTypeRPS || w.spec.Type == function.ScaleTypeCPU { // the others have them in their load
			waiting += calls
		}
		return waiting / function.DefaultRequestTarget
	}
	return (w.runningAndRejected() + waiting) / float64(slots)
}

// waitingAtGateways is the number of requests that wait there. While no pod has started, these are all open ones except light ones.
func (w *work) waitingAtGateways() float64 {
	if w.Started <= 0 {
		return max(sanitizeLoad(w.Waiting), float64(w.Open-w.OpenLight))
	}
	return sanitizeLoad(w.Waiting)
}

// gatewayWaitingLoad is the load of the requests that wait at the gateways. Their number shows
// for how long there were too few pods, not how many more are needed. So it is at most
// the higher one of two numbers: the concurrency of new requests, and the concurrency
// that finishes all waiting requests soon.
func (w *work) gatewayWaitingLoad() float64 {
	if w.Stalled != "" {
		return 0
	}
	waiting := w.waitingAtGateways()
	if w.Started <= 0 {
		return w.loadBeforeFirstPod(waiting)
	}
	return min(waiting, max(sanitizeLoad(w.Arrivals)*w.Service.Seconds(), w.concurrencyFor(waiting, w.soon())))
}

// soon is the time in which waiting work should be finished.
func (w *work) soon() time.Duration { return max(PanicWindow, w.line.catchUp) }

// concurrencyFor returns how many of n requests must run at once to finish all in the given time. Until one has been timed, each counts.
func (w *work) concurrencyFor(n float64, within time.Duration) float64 {
	if w.Service <= 0 {
		return n
	}
	return min(n, n*w.Service.Seconds()/within.Seconds())
}

// backlogLoad is the load of the async calls that are ready to run: the concurrency that
// finishes all of them soon, because more pods would hardly start before the work is done.
func (w *work) backlogLoad() float64 {
	return min(w.runnableCalls(), w.concurrencyFor(sanitizeLoad(w.Backlog), w.soon()))
}

// runnableCalls is how many calls of the backlog further replicas could start. Held calls and those beyond AsyncRate cannot run.
func (w *work) runnableCalls() float64 {
	if w.Stalled != "" {
		return 0
	}
	n := sanitizeLoad(sanitizeLoad(w.Backlog) - sanitizeLoad(w.HeldBacklog))
	if w.spec.AsyncRate.IsSet() {
		n = min(n, w.missingForRate(w.spec.AsyncRate.PerSecond))
	}
	return n
}

// missingForRate is how many more calls would run at once if perSecond of them started each second. Until a call has
// ended, their duration is unknown, and the number of running ones may double.
func (w *work) missingForRate(perSecond float64) float64 {
	running := sanitizeLoad(w.Running)
	if w.Service <= 0 {
		return min(max(1, running), perSecond*PanicWindow.Seconds())
	}
	return max(0, perSecond*w.Service.Seconds()-running)
}

// hasWaitingWork reports whether a request or a call waits for a pod.
func (w *work) hasWaitingWork() bool { return w.Waiting > 0 || w.Backlog > 0 }

// loadParts are the requests and async calls as they were counted, of which the load may be an estimate. They are for explanations.
type loadParts struct {
	running, waiting float64
	// known is Demand.LoadKnown. rejected: the load includes rejected requests.
	known, rejected bool
	// asyncRate is the text of Spec.AsyncRate. uncounted explains the work that has added no replicas. Both may be empty.
	asyncRate, uncounted string
}

func (w *work) parts() loadParts {
	return loadParts{
		running:  sanitizeLoad(w.Running) + sanitizeLoad(w.ObservedRunning) - w.WaitingInPods(),
		waiting:  sanitizeLoad(w.Queued) + w.waitingAtGateways() + sanitizeLoad(w.Backlog) + w.WaitingInPods(),
		rejected: w.spec.Type != function.ScaleTypeQueue && min(sanitizeLoad(w.Rejected), sanitizeLoad(w.Running)) > 0,
		known:    w.LoadKnown, asyncRate: w.spec.AsyncRate.Text,
	}
}
