package autoscaler

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// These constants are the defaults of Knative's autoscaler (pkg/autoscaler/config
// and pkg/autoscaler/scaling in knative/serving).
const (
	// StableWindow is the time that load is averaged over normally, and how long
	// panic mode lasts after its cause has ended.
	StableWindow = 60 * time.Second
	// PanicWindow is the time that load is averaged over in panic mode.
	PanicWindow = StableWindow / 10
	// Panic mode begins when the load of the panic window needs panicThreshold times
	// the started pods.
	panicThreshold = 2
	// One decision scales up to at most maxUp times the started pods, and down to
	// at least 1/maxDown of them.
	maxUp, maxDown = 1000, 2
)

const (
	// minTarget prevents a tiny target from asking for an unlimited number of
	// replicas.
	minTarget = 0.01
	// maxLoad and maxWanted are more than any function has, and prevent overflows.
	maxLoad   = 1e12
	maxWanted = 1 << 30
	// LostWakeTimeout is how long a function at zero may have requests before
	// Decide wakes it. Normally the gateway that has the requests does so
	// immediately, and a second write would only conflict with its write.
	LostWakeTimeout = 2 * time.Second
)

// Demand is what was read for one evaluation of a function. Loads are means since
// the previous evaluation, over all pods and gateways; in the first one they are
// present values. NaN, infinite and negative loads count as 0.
type Demand struct {
	// Replicas is the requested number, Started the number of pods that serve.
	Replicas, Started int
	// Lost is how many of Replicas are on lost nodes, and may be replaced.
	Lost int
	// Sick is how many of Started the gateways avoid, because they only fail.
	Sick int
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
	ZeroBlocker string
	// Fixed: the replicas cannot be changed.
	Fixed bool
	// NeverScaled: nobody has requested replicas yet, so a function at zero was not
	// stopped by its owner.
	NeverScaled bool
	// Failing: no pod is expected to start; see function.Function.Failure and collector.countLost.
	Failing bool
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
	// Backlog is how many async calls are ready to run; running ones are in
	// Running. It does not come from the pods, so it is valid even if LoadKnown is
	// false.
	Backlog float64
	// Rate is started requests per second, without rejected ones.
	Rate float64
	// ObservedRunning and ObservedRate are what observers add to Running and Rate. They are estimates
	// that may include probes, so they do not keep a function from being idle.
	ObservedRunning, ObservedRate float64
	// CPU is milli-CPU of all pods.
	CPU float64

	// Open is the present number of requests and connections that run, are queued
	// or wait. A function with any is not scaled to zero. While no pod has started
	// it is the load.
	Open int
	// OpenLight is the part of Open that stands for light requests.
	OpenLight int
	// Created is the creation of the workload. LastStart and LastEnd are the
	// latest times of a request, LastWake that of a wake-up. Zero means never.
	Created, LastStart, LastEnd, LastWake time.Time
	// Busy has the names of the pods with requests.
	Busy []string
	// Working pods are in use although no request begins or ends. Work is the function.Pod.Work of one.
	Working int
	Work    string
	// HibernateAfter is the idle time of handlers that hibernate, in place of being scaled to zero, or 0.
	HibernateAfter time.Duration
	// Dependents keep the function from being scaled to zero.
	Dependents Dependents
}

// Reason is the reason of a Decision.
type Reason string

// Reasons for a change of replicas.
const (
	ReasonLoad     Reason = "load"      // the load of the stable window needs it
	ReasonPanic    Reason = "panic"     // the load has risen fast; that of the panic window needs it
	ReasonBounds   Reason = "bounds"    // replicas were below min or above max
	ReasonIdle     Reason = "idle"      // scaled to zero, or to the minimum if it hibernates
	ReasonWake     Reason = "wake"      // requests or a dependent need a function at zero, and no gateway woke it
	ReasonSchedule Reason = "schedule"  // a wake-up time of the schedule
	ReasonLostNode Reason = "lost-node" // an extra replica for one on a lost node is added, or removed again
	ReasonAvoided  Reason = "avoided"   // the same for an avoided replica
)

// Reasons for no change.
const (
	ReasonSteady           Reason = "steady"     // the replicas are as wanted
	ReasonAtZero           Reason = "asleep"     // scaled to zero, without requests
	ReasonNoData           Reason = "no-data"    // the metrics of no pod are available
	ReasonExternallyScaled Reason = "autoscaled" // Demand.ExternallyScaled
	ReasonFixed            Reason = "fixed"      // Demand.Fixed
	ReasonStopped          Reason = "stopped"    // Spec.Stopped; the replicas change if there are any

	// The function is idle as far as weir knows; Demand.ZeroBlocked.
	ReasonZeroBlocked Reason = "direct-requests"

	// Fewer replicas are wanted, but
	ReasonIncomplete Reason = "incomplete" // not every pod was read
	ReasonUnknown    Reason = "unknown"    // the metrics of a pod are not available
	ReasonPeers      Reason = "peers"      // another instance of weir did not respond
	ReasonUnready    Reason = "unready"    // Demand.UnreadyBusy
)

// Reasons lists all reasons; the first eight change replicas.
var Reasons = []Reason{
	ReasonLoad, ReasonPanic, ReasonBounds, ReasonIdle, ReasonWake, ReasonSchedule, ReasonLostNode, ReasonAvoided,
	ReasonSteady, ReasonAtZero, ReasonNoData, ReasonExternallyScaled, ReasonFixed, ReasonStopped, ReasonZeroBlocked,
	ReasonIncomplete, ReasonUnknown, ReasonPeers, ReasonUnready,
}

// Decision is how many replicas a function should have, and the numbers that led
// to it. Why puts them into a sentence.
type Decision struct {
	// From is the present number of replicas, Replicas the new one.
	From, Replicas int
	// ReadAll: the caller must read every pod, and then call Decide again with the same
	// State. It is set if only a sample of the pods was read, and that is not enough to
	// scale down or to know whether the function is idle.
	ReadAll bool
	Reason  Reason
	// BusyPods has the names of the pods to be deleted last.
	BusyPods []string
	// DrainAdvice is the remedy for ReasonUnready.
	DrainAdvice string

	// Type is the kind of load. Load is the present one, Stable and Panic are the
	// means over the two windows.
	Type                function.ScaleType
	Load, Stable, Panic float64
	// Extra is how many replicas running and waiting requests need in addition to those for
	// the load, with the means over the two windows.
	Extra, ExtraStable, ExtraPanic float64
	// Target is the load that one replica should have, proportion included.
	Target float64
	// InPanicMode: in panic mode replicas are not reduced.
	InPanicMode bool
	// Started pods, and the limits for this decision.
	Started, Min, Max int
	// Wanted is the number of replicas that the load needs. Replicas is higher if
	// something else prevents a reduction.
	Wanted int
	// The function is scaled to zero when Idle, the time without activity, reaches
	// IdleAfter. IdleAfter is 0 if it never is. With Demand.HibernateAfter, it hibernates then.
	Idle, IdleAfter time.Duration
	// UnreadPods, Backlog and StartTime are copied from the Demand.
	UnreadPods, Backlog int
	StartTime           time.Duration
	// ZeroBlocker is that of the Demand, with ReasonZeroBlocked.
	ZeroBlocker string
	// Work is that of the Demand, if it prevents scaling down or to zero.
	Work string

	trace decisionTrace
}

// ChangesReplicas reports whether the replicas have to be changed.
func (d Decision) ChangesReplicas() bool { return d.Replicas != d.From }

// State is what Decide remembers of a function between evaluations. The zero State
// is that of a new leader. Decide does not modify the State that it is given.
//
// Times in the State are durations on a clock that only counts the time between
// evaluations, so that it never jumps or goes back.
type State struct {
	tick time.Time     // the last evaluation on the caller's clock
	at   time.Duration // the same moment on the State's clock

	replicas     int // at the last evaluation
	load         window
	extra        window // Decision.Extra
	down         maxWindow
	inUse        maxWindow // see keepReserve
	idle         idleness
	firstPod     firstPod
	replacements replacements

	// inPanicMode since the threshold was last exceeded at panicAt, with at least
	// panicMax replicas.
	inPanicMode bool
	panicAt     time.Duration
	panicMax    int

	// stopped: the function has had no replicas since it was Stopped.
	stopped bool
	// requested: the function is at zero and has had requests since requestedAt.
	requested   bool
	requestedAt time.Duration
	// scheduled is the last wake-up time of the schedule that is done.
	scheduled time.Time
	// scheduleDue: a later one has passed, and the function has had no replicas since. A start may have to
	// wait for old pods.
	scheduleDue bool
}

// Decide decides how many replicas a function should have. It is pure: the result
// depends on the arguments only, and spec and d are not modified. The returned
// State is for the next call for the same function, unless Decision.ReadAll is set.
//
// now should come from time.Now: its monotonic reading keeps the windows right when
// the system's clock is set.
func Decide(now time.Time, spec *function.Spec, all *Demand, s State) (Decision, State) {
	d := new(*all)
	d.Replicas = s.replacements.subtract(all)
	elapsed := s.advance(now, d)
	load, target := d.load(spec), max(minTarget, sanitize(spec.TargetFor(d.MaxInflight)*spec.Proportion))
	extra := max(0, d.occupiedPods(spec)-load/target)
	if d.LoadKnown {
		s.load, s.extra = s.load.record(s.at, load), s.extra.record(s.at, extra)
	}
	s.idle = s.idle.observe(observation{now: now, at: s.at, elapsed: elapsed, demand: d})
	s.observeFirstPod(d)

	out := Decision{
		From: all.Replicas, Started: max(0, d.Started), UnreadPods: d.UnreadPods, Backlog: int(sanitize(d.Backlog)),
		Type: spec.Type, Load: load, Target: target, StartTime: d.StartTime,
		Stable: s.load.mean(s.at, StableWindow), Panic: s.load.mean(s.at, PanicWindow),
		Extra: extra, ExtraStable: s.extra.mean(s.at, StableWindow), ExtraPanic: s.extra.mean(s.at, PanicWindow),
		Min: max(1, spec.Min), Max: max(1, spec.Min, spec.Max), trace: newTrace(spec, d),
	}
	if spec.ScaleToZero {
		out.IdleAfter = cmp.Or(d.HibernateAfter, spec.Schedule.IdleTimeout(now, spec.ZeroAfter))
		if d.starting() {
			out.IdleAfter = max(out.IdleAfter, StartTimeout)
		}
		out.Idle, out.Work = s.idleFor(now, spec), d.Work
		if at, ok := spec.Schedule.LastWake(now); ok {
			out.trace.idleSinceSchedule = now.Sub(at)-out.Idle <= 2*Tick // the wake-up itself is activity, too
		}
	}
	switch {
	case d.Fixed:
		out.Wanted, out.Reason = d.Replicas, ReasonFixed
	case spec.Stopped:
		s.stopped, s.scheduleDue, out.Reason = true, false, ReasonStopped
		return out, s
	case d.Replicas <= 0:
		out.Wanted, out.Reason = s.fromZero(now, spec, d, &out)
	default:
		out.Wanted, out.Reason = s.fromRunning(now, spec, d, &out)
	}
	s.replacements.add(all, d.Replicas, &out)
	s.finish(spec, all, &out)
	return out, s
}

// sanitize returns v, or 0 if v is not a valid amount.
func sanitize(v float64) float64 {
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
	case function.RPS:
		return sanitize(d.Rate) + sanitize(d.ObservedRate)
	case function.CPU:
		return sanitize(d.CPU)
	case function.Queue:
		// Running calls have left the backlog but still need capacity.
		return sanitize(d.Running) + sanitize(d.ObservedRunning) + d.waiting(spec, 0)
	}
	return d.runningAndRejected() + d.waiting(spec, d.Service)
}

// runningAndRejected is limited to twice the running requests, even if a client repeats
// rejected ones endlessly.
func (d *Demand) runningAndRejected() float64 {
	return sanitize(d.Running) + sanitize(d.ObservedRunning) + min(sanitize(d.Rejected), sanitize(d.Running))
}

// waiting is the load of all requests and async calls that wait. service is that of an async
// call, or 0 to count every call.
func (d *Demand) waiting(spec *function.Spec, service time.Duration) float64 {
	return sanitize(d.Queued) + d.waitingLoad() + d.backlogLoad(spec, service)
}

// occupiedPods is how many pods the running and waiting requests fill. It is the least that a
// function needs, whatever it is scaled by: if requests wait, its pods are full. Requests
// that run in pods without a limit do not count, because they fill none.
func (d *Demand) occupiedPods(spec *function.Spec) float64 {
	if !d.LoadKnown {
		return 0
	}
	waiting, slots := d.waiting(spec, d.Service), cmp.Or(d.MaxInflight, spec.Concurrency)
	if d.SaturatedAt > 0 && (slots <= 0 || d.SaturatedAt < slots) {
		slots = d.SaturatedAt
	}
	if slots <= 0 {
		return waiting / function.DefaultTarget
	}
	return (d.runningAndRejected() + waiting) / float64(slots)
}

// waitingLoad is the load of the requests that wait at the gateways. Their number shows
// for how long there were too few pods, not how many more are needed. So it is at most
// the higher one of two numbers: the concurrency of new requests, and the concurrency
// that finishes all waiting requests within a panic window. While no pod has started,
// every open request counts, except light ones.
func (d *Demand) waitingLoad() float64 {
	waiting, service := sanitize(d.Waiting), d.Service.Seconds()
	if d.Started <= 0 {
		return max(waiting, float64(d.Open-d.OpenLight))
	}
	if service <= 0 {
		return waiting
	}
	return min(waiting, max(sanitize(d.Arrivals)*service, waiting*service/PanicWindow.Seconds()))
}

// backlogLoad is the load of the async calls that are ready to run: the concurrency that
// finishes all of them within a panic window, because more pods would hardly start before
// the work is done. If the duration of a call is 0, each of them counts. Calls beyond
// AsyncConcurrency cannot run and do not count.
func (d *Demand) backlogLoad(spec *function.Spec, service time.Duration) float64 {
	n := sanitize(d.Backlog)
	if service > 0 {
		n = min(n, n*service.Seconds()/PanicWindow.Seconds())
	}
	if spec.AsyncConcurrency > 0 {
		n = min(n, float64(spec.AsyncConcurrency))
	}
	return n
}

// active reports whether there is work, or whether there are requests, or were since the last evaluation.
func (d *Demand) active() bool {
	return d.Open > 0 || d.Working > 0 || d.Backlog > 0 || d.LoadKnown &&
		(d.Running > 0 || d.Rejected > 0 || d.Queued > 0 || d.Waiting > 0 || d.Rate > 0)
}

// replicasFor is ceil(load / target). The tolerance prevents a rounding error of
// the mean from adding a replica.
func replicasFor(load, target float64) int {
	const tolerance = 1e-9
	return int(min(maxWanted, math.Ceil(load/target*(1-tolerance))))
}

// stableReplicas and panicReplicas are the replicas that the load of a window needs.
func (d *Decision) stableReplicas() int {
	return replicasFor(d.Stable+d.ExtraStable*d.Target, d.Target)
}

func (d *Decision) panicReplicas() int { return replicasFor(d.Panic+d.ExtraPanic*d.Target, d.Target) }

// advance moves the State's clock by the time since the last evaluation, and
// returns that time; it is 0 if the caller's clock went back. After a change of
// leader and after a wake-up, panic mode keeps the present replicas for a while.
func (s *State) advance(now time.Time, d *Demand) time.Duration {
	first := s.tick.IsZero()
	var elapsed time.Duration
	if !first {
		elapsed = max(0, now.Sub(s.tick))
	}
	s.tick = now
	s.at += elapsed
	if s.scheduled.After(now) {
		s.scheduled = now.Round(0)
	}
	woken := !first && s.replicas == 0 && d.Replicas > 0
	if woken {
		s.idle.since = s.at
	}
	if (first || woken) && d.Replicas > 0 {
		s.inPanicMode, s.panicAt, s.panicMax = true, s.at, d.Replicas
	}
	s.replicas = max(0, d.Replicas)
	return elapsed
}

// fromRunning returns how many replicas a function with replicas should have.
func (s *State) fromRunning(now time.Time, spec *function.Spec, d *Demand, out *Decision) (int, Reason) {
	s.requested, s.stopped, s.scheduleDue = false, false, false
	s.scheduled = now.Round(0)
	idle := spec.ScaleToZero && s.idle.known && !d.active() && out.Idle >= out.IdleAfter
	if d.HibernateAfter > 0 {
		if idle && d.Replicas > out.Min { // and forget the load, as at zero
			s.releaseReplicas()
			s.load, s.extra = window{}, window{}
			return out.Min, ReasonIdle
		}
		return s.followDemand(spec, d, out)
	}
	idle = idle && !d.Dependents.anyAwake()
	if idle && !d.ZeroBlocked {
		return 0, ReasonIdle
	}
	wanted, reason := s.followDemand(spec, d, out)
	if idle && wanted == d.Replicas {
		reason, out.ZeroBlocker = ReasonZeroBlocked, d.ZeroBlocker
	}
	return wanted, reason
}

// releaseReplicas ends everything that keeps replicas for an earlier load.
func (s *State) releaseReplicas() {
	s.inPanicMode = false
	s.down, s.inUse = maxWindow{}, maxWindow{}
}

// followDemand returns how many replicas a function needs that is not scaled to zero.
func (s *State) followDemand(spec *function.Spec, d *Demand, out *Decision) (int, Reason) {
	if d.ExternallyScaled {
		return d.Replicas, ReasonExternallyScaled
	}
	if !d.LoadKnown && d.Replicas < out.Min {
		return out.Min, ReasonBounds
	}
	if !d.LoadKnown {
		return d.Replicas, ReasonNoData
	}
	wanted := s.followLoad(d.Replicas, out)
	wanted = s.keepReserve(spec, d, out, wanted)
	if spec.DownWindow > 0 {
		s.down = s.down.record(s.at, min(max(wanted, out.Min), out.Max), spec.DownWindow)
		if s.down.max() > wanted {
			wanted, out.trace.downWindow = s.down.max(), spec.DownWindow
		}
	} else {
		s.down = maxWindow{}
	}
	// maxDown is applied after the down-window, otherwise each of its steps would
	// last a down-window. Pods that are stopping may still count as started; they
	// must not raise the replicas.
	if half := min(out.Started/maxDown, d.Replicas); half > wanted {
		wanted, out.trace.halved = half, true
		out.trace.downWindow, out.trace.reserve = 0, 0
	}
	if working := min(d.Working, d.Replicas); working > max(wanted, out.Min) {
		wanted, out.trace.working, out.Work = working, true, d.Work
	}
	bounded := min(max(wanted, out.Min), out.Max)
	switch {
	case bounded == d.Replicas:
		return bounded, ReasonSteady
	case d.Replicas > out.Max || d.Replicas < out.Min && wanted <= out.Min:
		return bounded, ReasonBounds
	case s.inPanicMode && bounded > d.Replicas:
		return bounded, ReasonPanic
	}
	return bounded, ReasonLoad
}

// followLoad returns the replicas that the load of the two windows needs, and starts and
// ends panic mode.
func (s *State) followLoad(replicas int, out *Decision) int {
	started := max(1, out.Started)
	forStable, forPanic := out.stableReplicas(), out.panicReplicas()
	switch {
	case forPanic >= panicThreshold*started:
		if !s.inPanicMode {
			s.panicMax = replicas
		}
		s.inPanicMode, s.panicAt = true, s.at
	case s.inPanicMode && s.at-s.panicAt >= StableWindow:
		s.inPanicMode = false
	}
	out.InPanicMode = s.inPanicMode
	if s.inPanicMode {
		out.trace.panicLeft = StableWindow - (s.at - s.panicAt)
		s.panicMax = max(s.panicMax, replicas, min(max(forStable, forPanic), maxUp*started))
		return s.panicMax
	}
	return min(forStable, maxUp*started)
}

// fromZero returns how many replicas a function without replicas should have. It stays at
// zero until a request, an async call or a dependent needs it, even if its owner scaled it down and
// scale-to-zero is off. Requests that still run in stopping pods do not count.
func (s *State) fromZero(now time.Time, spec *function.Spec, d *Demand, out *Decision) (int, Reason) {
	s.releaseReplicas()
	if waits := d.Waiting > 0 || d.Backlog > 0; !waits {
		s.requested, s.load, s.extra = false, window{}, window{}
	} else if !s.requested {
		s.requested, s.requestedAt = true, s.at
	}
	replicas := max(spec.WakeReplicas(), out.Min)
	switch {
	case s.requested && s.at-s.requestedAt >= LostWakeTimeout:
		if !d.ExternallyScaled {
			replicas = min(max(replicas, min(out.panicReplicas(), maxUp)), out.Max)
		}
		return replicas, ReasonWake
	case s.scheduleDue || s.wakeScheduled(now, spec):
		s.scheduleDue = true
		return replicas, ReasonSchedule
	case (d.NeverScaled || s.stopped) && !spec.ScaleToZero:
		return out.Min, ReasonBounds
	case d.Dependents.Wakes && now.Sub(d.LastWake).Abs() >= LostWakeTimeout:
		return replicas, ReasonWake
	}
	return 0, ReasonAtZero
}

// wakeScheduled reports whether a wake-up time has passed since the function last
// had replicas. It ignores one that is so long ago that an idle function would be scaled to
// zero again.
func (s *State) wakeScheduled(now time.Time, spec *function.Spec) bool {
	at, ok := spec.Schedule.LastWake(now)
	return ok && at.After(s.scheduled) && now.Sub(at) < spec.Schedule.IdleTimeout(now, spec.ZeroAfter)
}

// finish sets Replicas to Wanted, unless this is a reduction and not enough is known
// for it.
func (s *State) finish(spec *function.Spec, d *Demand, out *Decision) {
	out.Replicas = out.Wanted
	reduction := out.Wanted < d.Replicas
	out.ReadAll = !d.Complete && d.UnreadPods == 0 &&
		(reduction || spec.ScaleToZero && d.Replicas > 0 && !d.Fixed && (!s.idle.known || s.idle.needsAllPods(d)))
	if !reduction {
		return
	}
	switch {
	case d.UnreadPods > 0:
		out.Reason = ReasonUnknown
	case !d.Complete:
		out.Reason = ReasonIncomplete
	case !d.PeersRead:
		out.Reason = ReasonPeers
	case d.UnreadyBusy:
		out.Reason, out.DrainAdvice = ReasonUnready, d.DrainAdvice
	default:
		out.BusyPods = d.Busy
		return
	}
	out.Replicas = d.Replicas
}

// idleness is since when a function has had no requests. The clocks of other
// machines are used only in the first evaluation. Later it is enough that one of
// their timestamps has changed: then there was a request since the last
// evaluation.
type idleness struct {
	since time.Duration // the last activity
	// known: since is valid, because all pods and all instances of weir were read at least once.
	known bool
	// initialized: the timestamps below are those of an earlier evaluation.
	initialized bool
	// start is the latest one of all pods. It stays the same if the next sample does not
	// contain that pod. Otherwise the next reading of the pod would look like a new
	// request.
	start, end, wake time.Time
	allReadAt        time.Duration // when all pods were last read
}

// veryLong is longer than any function is idle, and sums of it do not overflow.
const veryLong = time.Duration(math.MaxInt64 / 4)

// observation is a Demand with its time on both clocks.
type observation struct {
	now     time.Time
	at      time.Duration
	elapsed time.Duration // since the last evaluation
	demand  *Demand
}

func (i idleness) observe(o observation) idleness {
	d := o.demand
	maxAge := o.elapsed
	if !i.initialized {
		maxAge = veryLong
		i.since = o.at - timeSince(o.now, d.Created, maxAge)
	}
	i.since = max(i.since,
		o.activity(i.start, d.LastStart, maxAge),
		o.activity(i.end, d.LastEnd, maxAge),
		o.activity(i.wake, d.LastWake, maxAge))
	if d.Complete && d.UnreadPods == 0 {
		i.start, i.allReadAt = d.LastStart, o.at
	} else {
		i.start = latest(i.start, d.LastStart)
	}
	i.end, i.wake = d.LastEnd, d.LastWake
	i.initialized = true
	if !i.known && d.LoadKnown && d.Complete && d.PeersRead && d.UnreadPods == 0 {
		i.known, i.since = true, o.at
	}
	if d.active() {
		i.since = o.at
	}
	return i
}

// needsAllPods reports whether all pods must be read because a sample shows no
// requests, and the others were not read since the last activity. Their older
// requests would otherwise look new when they are read before scaling to zero.
func (i idleness) needsAllPods(d *Demand) bool { return !d.active() && i.allReadAt < i.since }

// activity returns the time of the request that has changed a timestamp, on the State's
// clock. If the timestamp has not changed, it returns a time very long ago.
func (o observation) activity(before, after time.Time, maxAge time.Duration) time.Duration {
	if !after.After(before) {
		return -veryLong
	}
	return o.at - timeSince(o.now, after, maxAge)
}

// timeSince is how long ago t was, from 0 to maxAge.
func timeSince(now, t time.Time, maxAge time.Duration) time.Duration {
	return min(max(0, now.Sub(t)), maxAge)
}

// idleFor is the time without activity. A wake-up time of the schedule counts as
// activity.
func (s *State) idleFor(now time.Time, spec *function.Spec) time.Duration {
	idle := s.at - s.idle.since
	if at, ok := spec.Schedule.LastWake(now); ok {
		idle = min(idle, now.Sub(at))
	}
	return max(0, idle)
}

// Why describes the Decision in a sentence, with the numbers that led to it.
func (d Decision) Why() string {
	switch d.Reason {
	case ReasonIdle:
		if d.Started == 0 {
			return fmt.Sprintf("no replica has started, and no requests for %s; the limit is %s", seconds(d.Idle), d.IdleAfter)
		}
		return fmt.Sprintf("no requests for %s; the limit is %s", seconds(d.Idle), d.IdleAfter)
	case ReasonWake:
		if d.trace.dependents.Wakes {
			return d.trace.dependents.describe()
		}
		return fmt.Sprintf("requests have waited for %s without any replica: %s", LostWakeTimeout, d.numbers())
	case ReasonSchedule:
		return "wake-up time of the schedule"
	case ReasonLostNode:
		if d.Replicas < d.From {
			return "the replica on a lost node is back or was deleted, so the extra one goes: " + d.numbers()
		}
		return "replicas on a lost node do not count: " + d.numbers()
	case ReasonAvoided:
		if d.Replicas < d.From {
			return "no extra replica is needed for an avoided one: " + d.numbers()
		}
		return "avoided replicas do not count: " + d.numbers()
	case ReasonAtZero:
		return "scaled to zero; no requests"
	case ReasonFixed:
		return "the function runs outside of weir; its replicas cannot be changed"
	case ReasonZeroBlocked:
		return "not scaled to zero: " + cmp.Or(d.ZeroBlocker, noWatchdogText)
	case ReasonStopped:
		return "stopped by " + contract.Name("weir/stopped")
	case ReasonExternallyScaled:
		return "another autoscaler sets the replicas; weir only scales to and from zero"
	case ReasonNoData:
		return fmt.Sprintf("%d replicas have started, but the metrics of none are available%s", d.Started, d.backlogText())
	case ReasonBounds:
		if d.From == 0 {
			return fmt.Sprintf("started because scale-to-zero is off ("+contract.Name("weir/zero")+" is not set): min %d, max %d", d.Min, d.Max)
		}
		return fmt.Sprintf("%d replicas, outside of min %d and max %d", d.From, d.Min, d.Max)
	case ReasonIncomplete:
		return d.notReduced("the metrics of some replicas have not been fetched")
	case ReasonUnknown:
		return d.notReduced(fmt.Sprintf("replicas without available metrics: %d", d.UnreadPods))
	case ReasonPeers:
		return d.notReduced("another instance of weir did not respond")
	case ReasonUnready:
		return d.notReduced("a replica that is not ready would be deleted first, and might not finish its requests; " + d.DrainAdvice)
	}
	return d.numbers()
}

func (d Decision) notReduced(cause string) string {
	if d.Wanted == 0 {
		return fmt.Sprintf("no requests for %s, but not scaled to zero: %s", seconds(d.Idle), cause)
	}
	return fmt.Sprintf("not scaled down to %d: %s; %s", d.Wanted, cause, d.numbers())
}

func (d Decision) numbers() string {
	panicMode, extra, reserve := "", "", ""
	if d.trace.reserve > 0 {
		reserve = "; replicas stay " + d.reserveText()
	}
	if d.InPanicMode {
		panicMode = ", panic mode"
	}
	if max(d.Extra, d.ExtraStable, d.ExtraPanic) > 0 {
		extra = fmt.Sprintf(", plus %.4g replicas for running and waiting requests (%gs average %.4g, %gs average %.4g)",
			d.Extra, StableWindow.Seconds(), d.ExtraStable, PanicWindow.Seconds(), d.ExtraPanic)
	}
	return fmt.Sprintf("%.4g %s (%gs average %.4g, %gs average %.4g), target %.4g per replica%s: %d wanted (min %d, max %d), %d started%s%s%s%s",
		d.Load, loadUnit(d.Type), StableWindow.Seconds(), d.Stable, PanicWindow.Seconds(), d.Panic, d.Target, extra,
		d.Wanted, d.Min, d.Max, d.Started, d.replacementText(), panicMode, d.backlogText(), reserve)
}

func (d Decision) backlogText() string {
	if d.Backlog == 0 {
		return ""
	}
	return fmt.Sprintf(", %d async calls ready to run", d.Backlog)
}

// loadUnit is the unit of a load.
func loadUnit(t function.ScaleType) string {
	switch t {
	case function.RPS:
		return "requests per second"
	case function.CPU:
		return "milli-CPU"
	case function.Queue:
		return "requests and async calls"
	}
	return "concurrent requests"
}

func seconds(d time.Duration) time.Duration { return d.Round(time.Second) }
