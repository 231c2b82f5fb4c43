package policy

import (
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
	// ZeroBlocker is set if the function may have work that neither its pods nor weir count, or that could not wake it.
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
	// Pods decide how far a reduction may go.
	Pods Pods
}

// active reports whether there is work, or whether there are requests, or were since the last evaluation.
func (d *Demand) active() bool {
	hasLoad := d.Running > 0 || d.Rejected > 0 || d.Queued > 0 || d.Waiting > 0 || d.Rate > 0
	if d.LoadKnown && hasLoad {
		return true
	}
	return d.Open > 0 || d.Working > 0 || d.Backlog > 0
}

// WaitingInPods is the part of Running that waits.
func (d *Demand) WaitingInPods() float64 { return min(sanitizeLoad(d.Held), sanitizeLoad(d.Running)) }
