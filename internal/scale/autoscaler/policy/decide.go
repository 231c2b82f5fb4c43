// Package policy decides how many replicas a function should have, and explains it. It does no I/O, and reads no
// clock: Decide gets a Demand and the State of the last evaluation, and returns a Decision and the next State.
//
// Load is more than the running requests. Rejected requests of clients that bypass the gateway count as if they had
// run, but at most double the load. Waiting requests and queued calls count only as the capacity that would finish them in
// 6 seconds, because further pods would start after the work is done. slowstart.go has the rule for the time before the
// first pod, and futile.go those for work that more replicas would not do.
package policy

import (
	"cmp"
	"math"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// TickInterval is the time between two evaluations of a function. It gives the panic
// window six points.
const TickInterval = time.Second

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
	// One decision scales up to at most maxScaleUpRate times the started pods, and down to
	// at least 1/maxScaleDownRate of them.
	maxScaleUpRate, maxScaleDownRate = 1000, 2
)

const (
	// minTarget prevents a tiny target from asking for an unlimited number of
	// replicas.
	minTarget = 0.01
	// maxLoad and maxDesiredReplicas are more than any function has, and prevent overflows.
	maxLoad            = 1e12
	maxDesiredReplicas = 1 << 30
	// FallbackWakeDelay is how long a function at zero may have requests before
	// Decide wakes it. Normally the gateway that has the requests does so
	// immediately, and a second write would only conflict with its write.
	FallbackWakeDelay = 2 * time.Second
)

// Reason is the reason of a Decision.
type Reason string

// Reasons for a change of replicas.
const (
	ReasonLoad          Reason = "load"      // the load of the stable window needs it
	ReasonPanic         Reason = "panic"     // the load has risen fast; that of the panic window needs it
	ReasonReplicaBounds Reason = "bounds"    // replicas were below min or above max
	ReasonIdle          Reason = "idle"      // scaled to zero, or to the minimum if it hibernates
	ReasonWake          Reason = "wake"      // requests or a dependent need a function at zero, and no gateway woke it
	ReasonSchedule      Reason = "schedule"  // a wake-up time of the schedule, or working hours
	ReasonLostNode      Reason = "lost-node" // an extra replica for one on a lost node is added, or removed again
	ReasonUnhealthyPod  Reason = "avoided"   // the same for an unhealthy replica
)

// Reasons for no change.
const (
	ReasonSteady           Reason = "steady"     // the replicas are as wanted
	ReasonAtZero           Reason = "asleep"     // scaled to zero, without requests
	ReasonNoData           Reason = "no-data"    // the metrics of no pod are available
	ReasonExternallyScaled Reason = "autoscaled" // Demand.ExternallyScaled
	ReasonFixedReplicas    Reason = "fixed"      // Demand.Fixed
	ReasonStopped          Reason = "stopped"    // Spec.Stopped; the replicas change if there are any

	// The function is idle as far as weir knows; Demand.ZeroBlocked.
	ReasonZeroBlocked Reason = "direct-requests"

	// Fewer replicas are wanted, but
	ReasonNotAllPodsRead    Reason = "incomplete"  // not every pod was read
	ReasonPodMetricsMissing Reason = "unknown"     // the metrics of a pod are not available
	ReasonPeerUnreachable   Reason = "peers"       // another instance of weir did not respond
	ReasonUnready           Reason = "unready"     // Demand.UnreadyBusy
	ReasonCallsRunning      Reason = "calls"       // fewer replicas might cut an asynchronous call
	ReasonSessions          Reason = "sessions"    // fewer replicas might end a session
	ReasonOldVersion        Reason = "old-version" // fewer replicas might leave too few of the only version that serves
)

// allReasons are those of Decide. The first eight change replicas.
var allReasons = []Reason{
	ReasonLoad, ReasonPanic, ReasonReplicaBounds, ReasonIdle, ReasonWake, ReasonSchedule, ReasonLostNode, ReasonUnhealthyPod,
	ReasonSteady, ReasonAtZero, ReasonNoData, ReasonExternallyScaled, ReasonFixedReplicas, ReasonStopped, ReasonZeroBlocked,
	ReasonNotAllPodsRead, ReasonPodMetricsMissing, ReasonPeerUnreachable, ReasonUnready,
}

// Decision is how many replicas a function should have, and the numbers that led
// to it. Explain puts them into a sentence.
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
	// AsyncRate is copied from the Spec.
	AsyncRate function.Rate
	// UnreadPods, Backlog and StartTime are copied from the Demand.
	UnreadPods, Backlog int
	StartTime           time.Duration
	// Dependents are those of the Demand, and Hibernates is set if it has HibernateAfter.
	Dependents Dependents
	Hibernates bool
	// ZeroBlocker is that of the Demand, with ReasonZeroBlocked.
	ZeroBlocker function.ScaleToZeroBlocker
	// BusyReason is that of the Demand, if it prevents scaling down or to zero.
	BusyReason string
	// UncountedShare is the share of the real load that Load leaves out, because it belongs to sessions that cannot move.
	UncountedShare float64

	// needed is how many pods the function has a use for. Unlike Wanted, it leaves out those that only Min or maxScaleDownRate keep.
	needed int
	trace  decisionTrace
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
	load         loadWindow
	extra        loadWindow // Decision.Extra
	down         maxWindow
	inUse        maxWindow // see retainRecentlyUsedReplicas
	idle         idleTracker
	firstPod     firstPodState
	line         startLine
	batch        batch
	stalled      bool // at the last evaluation
	replacements replacementReplicas

	// inPanicMode since the threshold was last exceeded at panicAt, with at least
	// panicMax replicas.
	inPanicMode bool
	panicAt     time.Duration
	panicMax    int

	// stopped: the function has had no replicas since Spec.Stopped was set.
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

// EvaluatedAt returns the time that Decide was last called with, or zero.
func (s *State) EvaluatedAt() time.Time { return s.tick }

// Decide decides how many replicas a function should have. It is pure: the result
// depends on the arguments only, and spec and d are not modified. The returned
// State is for the next call for the same function, unless Decision.ReadAll is set.
//
// now should come from time.Now: its monotonic reading keeps the windows right when
// the system's clock is set.
func Decide(now time.Time, spec *function.Spec, all *Demand, s State) (Decision, State) {
	spec = spec.At(now)
	d := new(*all)
	d.Replicas = s.replacements.subtractFromCurrent(all)
	elapsed := s.advanceClock(now, d)
	timed := timedDemand{now: now, at: s.at, elapsed: elapsed, demand: d}
	s.observeStall(d)
	s.batch = s.batch.observe(timed)
	s.line = s.line.observe(timed)
	d.line = s.line
	load, target := d.load(spec), max(minTarget, sanitizeLoad(spec.TargetPerReplica(d.MaxInflight)*spec.Proportion))
	extra := max(0, d.occupiedPods(spec)-load/target)
	usable := d.Sessions.usableShare(load/target + extra)
	smallBatch := spec.Type != function.ScaleTypeQueue && s.batch.isSmall(d.Service)
	useful := d.usefulShare(spec, target, load/target+extra, smallBatch)
	load *= min(usable, useful)
	extra *= min(usable, useful)
	if d.LoadKnown {
		s.load, s.extra = s.load.record(s.at, load), s.extra.record(s.at, extra)
	}
	s.idle = s.idle.observe(timed)
	s.observeFirstPod(d)

	out := Decision{
		From: all.Replicas, Started: max(0, d.Started), UnreadPods: d.UnreadPods, Backlog: int(sanitizeLoad(d.Backlog)),
		Type: spec.Type, Load: load, Target: target, StartTime: d.StartTime, AsyncRate: spec.AsyncRate,
		Stable: s.load.mean(s.at, StableWindow), Panic: s.load.mean(s.at, PanicWindow),
		Extra: extra, ExtraStable: s.extra.mean(s.at, StableWindow), ExtraPanic: s.extra.mean(s.at, PanicWindow),
		Min: max(1, spec.Min), Max: max(1, spec.Min, spec.Max),
		UncountedShare: 1 - usable, Dependents: d.Dependents, Hibernates: d.HibernateAfter > 0, trace: newTrace(spec, d),
	}
	out.trace.inWorkingHours = spec.WorkingHours.Include(now)
	if useful < 1 {
		out.trace.smallBatch = smallBatch
		out.trace.abandoned = d.Abandoned > 0
	}
	if spec.ScaleToZero {
		out.IdleAfter = cmp.Or(d.HibernateAfter, spec.Schedule.IdleTimeout(now, spec.ZeroAfter))
		out.Idle, out.BusyReason = s.idleFor(now, spec), d.BusyReason
		if s.awaitsFirstPod(d) {
			out.IdleAfter = max(out.IdleAfter, d.firstPodTimeout(out.Idle))
			out.trace.awaitsFirstPod = true
		}
		if d.Sessions.Pods > 0 && !out.Hibernates { // hibernation keeps them
			out.IdleAfter = max(out.IdleAfter, out.Idle+d.Sessions.Left)
		}
		if at, ok := spec.Schedule.LastWakeTime(now); ok {
			out.trace.idleSinceSchedule = now.Sub(at)-out.Idle <= 2*TickInterval // the wake-up itself is activity, too
		}
	}
	switch {
	case d.Fixed:
		out.Wanted, out.Reason = d.Replicas, ReasonFixedReplicas
	case spec.Stopped:
		s.stopped, s.scheduleDue, out.Reason = true, false, ReasonStopped
		return out, s
	case d.Replicas <= 0:
		out.Wanted, out.Reason = s.decideAtZero(now, spec, d, &out)
	default:
		out.Wanted, out.Reason = s.decideWhileRunning(now, spec, d, &out)
	}
	s.replacements.addToWanted(all, d.Replicas, &out)
	s.finalizeReplicas(spec, all, &out)
	return out, s
}

// replicasFor is ceil(load / target). The tolerance prevents a rounding error of
// the mean from adding a replica.
func replicasFor(load, target float64) int {
	const tolerance = 1e-9
	return int(min(maxDesiredReplicas, math.Ceil(load/target*(1-tolerance))))
}

// stableReplicas and panicReplicas are the replicas that the load of a window needs.
func (d *Decision) stableReplicas() int {
	return replicasFor(d.Stable+d.ExtraStable*d.Target, d.Target)
}

func (d *Decision) panicReplicas() int { return replicasFor(d.Panic+d.ExtraPanic*d.Target, d.Target) }

// ReplicasForCurrentLoad is how many replicas the present load needs, regardless of the windows and the limits.
func (d *Decision) ReplicasForCurrentLoad() int {
	return replicasFor(d.Load+d.Extra*d.Target, d.Target)
}

// advanceClock moves the State's clock by the time since the last evaluation, and
// returns that time; it is 0 if the caller's clock went back. After a change of
// leader and after a wake-up, panic mode keeps the present replicas for a while.
func (s *State) advanceClock(now time.Time, d *Demand) (sinceLastEvaluation time.Duration) {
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

// decideWhileRunning returns how many replicas a function with replicas should have.
func (s *State) decideWhileRunning(now time.Time, spec *function.Spec, d *Demand, out *Decision) (desiredReplicas int, _ Reason) {
	s.requested, s.stopped, s.scheduleDue = false, false, false
	s.scheduled = now.Round(0)
	idle := spec.ScaleToZero && s.idle.known && !d.active() && out.Idle >= out.IdleAfter
	if d.HibernateAfter > 0 {
		if idle && d.Replicas > out.Min {
			s.forgetLoad()
			return out.Min, ReasonIdle
		}
		return s.replicasForDemand(spec, d, out)
	}
	idle = idle && !d.Dependents.AnyAwake()
	if idle && !d.ZeroBlocked {
		return 0, ReasonIdle
	}
	wanted, reason := s.replicasForDemand(spec, d, out)
	if idle && wanted == d.Replicas {
		reason, out.ZeroBlocker = ReasonZeroBlocked, d.ZeroBlocker
	}
	return wanted, reason
}

// resetStabilization ends everything that keeps replicas for an earlier load.
func (s *State) resetStabilization() {
	s.inPanicMode = false
	s.down, s.inUse = maxWindow{}, maxWindow{}
}

// forgetLoad also empties the windows, so that the next load counts in full at once.
func (s *State) forgetLoad() {
	s.resetStabilization()
	s.load, s.extra = loadWindow{}, loadWindow{}
}

// replicasForDemand returns how many replicas a function needs that is not scaled to zero.
func (s *State) replicasForDemand(spec *function.Spec, d *Demand, out *Decision) (desiredReplicas int, _ Reason) {
	if d.ExternallyScaled {
		return d.Replicas, ReasonExternallyScaled
	}
	if !d.LoadKnown && d.Replicas < out.Min {
		return out.Min, ReasonReplicaBounds
	}
	if !d.LoadKnown {
		return d.Replicas, ReasonNoData
	}
	wanted := s.replicasForLoad(d.Replicas, out)
	out.needed = max(wanted, d.Working)
	wanted = s.retainRecentlyUsedReplicas(spec, d, out, wanted)
	if spec.DownWindow > 0 {
		s.down = s.down.record(s.at, min(max(wanted, out.Min), out.Max), spec.DownWindow)
		if s.down.max() > wanted {
			wanted, out.trace.downWindow = s.down.max(), spec.DownWindow
		}
	} else {
		s.down = maxWindow{}
	}
	if kept := s.replicasKeptAtStart(spec, d); kept > 0 && kept >= wanted {
		wanted, out.trace.keptAtStart = kept, true
	}
	if wanted > out.Min {
		out.needed = max(out.needed, wanted)
	}
	// maxScaleDownRate is applied after the down-window, otherwise each of its steps would
	// last a down-window. Pods that are stopping may still count as started; they
	// must not raise the replicas.
	if half := min(out.Started/maxScaleDownRate, d.Replicas); half > wanted {
		wanted, out.trace.keptByHalving = half, half-wanted
		out.trace.downWindow, out.trace.reserve = 0, 0
		out.trace.keptAtStart = false
	}
	if working := min(d.Working, d.Replicas); working > max(wanted, out.Min) {
		wanted, out.trace.working, out.BusyReason = working, true, d.BusyReason
	}
	bounded := min(max(wanted, out.Min), out.Max)
	switch {
	case bounded == d.Replicas:
		return bounded, ReasonSteady
	case d.Replicas > out.Max || d.Replicas < out.Min && wanted <= out.Min:
		return bounded, ReasonReplicaBounds
	case s.inPanicMode && bounded > d.Replicas:
		return bounded, ReasonPanic
	}
	return bounded, ReasonLoad
}

// replicasForLoad returns the replicas that the load of the two windows needs, and starts and
// ends panic mode.
func (s *State) replicasForLoad(replicas int, out *Decision) int {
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
		s.panicMax = max(s.panicMax, replicas, min(max(forStable, forPanic), maxScaleUpRate*started))
		return s.panicMax
	}
	return min(forStable, maxScaleUpRate*started)
}

// decideAtZero returns how many replicas a function without replicas should have. It stays at
// zero until a request, an async call, a dependent or its working hours need it, even if its owner scaled
// it down and scale-to-zero is off. Requests that still run in stopping pods do not count.
func (s *State) decideAtZero(now time.Time, spec *function.Spec, d *Demand, out *Decision) (desiredReplicas int, _ Reason) {
	s.resetStabilization()
	if waits := d.Waiting > 0 || d.Backlog > 0; !waits {
		s.requested, s.load, s.extra = false, loadWindow{}, loadWindow{}
	} else if !s.requested {
		s.requested, s.requestedAt = true, s.at
	}
	replicas := max(spec.ReplicasOnWake(), out.Min)
	switch {
	case s.requested && s.at-s.requestedAt >= FallbackWakeDelay:
		if !d.ExternallyScaled {
			replicas = min(max(replicas, min(out.panicReplicas(), maxScaleUpRate)), out.Max)
		}
		return replicas, ReasonWake
	case out.trace.inWorkingHours:
		return replicas, ReasonSchedule
	case s.scheduleDue || s.IsScheduledWakeDue(now, spec):
		s.scheduleDue = true
		return replicas, ReasonSchedule
	case (d.NeverScaled || s.stopped) && !spec.ScaleToZero:
		return out.Min, ReasonReplicaBounds
	case d.Dependents.Wakes && now.Sub(d.LastWake).Abs() >= FallbackWakeDelay:
		return replicas, ReasonWake
	}
	return 0, ReasonAtZero
}

// IsScheduledWakeDue reports whether a wake-up time has passed since the function last
// had replicas. It ignores one that is so long ago that an idle function would be scaled to
// zero again.
func (s *State) IsScheduledWakeDue(now time.Time, spec *function.Spec) bool {
	at, ok := spec.Schedule.LastWakeTime(now)
	return ok && at.After(s.scheduled) && now.Sub(at) < spec.Schedule.IdleTimeout(now, spec.ZeroAfter)
}

// finalizeReplicas sets Replicas to Wanted, unless this is a reduction and not enough is known
// for it.
func (s *State) finalizeReplicas(spec *function.Spec, d *Demand, out *Decision) {
	out.Replicas = out.Wanted
	reduction := out.Wanted < d.Replicas
	out.ReadAll = !d.Complete && d.UnreadPods == 0 &&
		(reduction || spec.ScaleToZero && d.Replicas > 0 && !d.Fixed && (!s.idle.known || s.idle.mustReadAllPods(d)))
	if !reduction {
		return
	}
	switch {
	case d.UnreadPods > 0:
		out.Reason = ReasonPodMetricsMissing
	case !d.Complete:
		out.Reason = ReasonNotAllPodsRead
	case !d.PeersRead:
		out.Reason = ReasonPeerUnreachable
	case d.UnreadyBusy:
		out.Reason, out.DrainAdvice = ReasonUnready, d.DrainAdvice
	default:
		out.BusyPods = d.Busy
		return
	}
	out.Replicas = d.Replicas
}
