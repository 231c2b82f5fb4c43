package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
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

	// The function is idle as far as weir knows; Demand.ZeroBlocker.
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

// Decision is how many replicas a function should have, and the numbers that led to it. Summary and Explain put it into words.
type Decision struct {
	// From is the present number of replicas, Replicas the new one. Wanted is lower than that if something limits a reduction.
	From, Replicas, Wanted int
	Reason                 Reason
	// ReadAll: the caller must read every pod, and then call Decide again with the same
	// State. It is set if only a sample of the pods was read, and that is not enough to
	// scale down or to know whether the function is idle.
	ReadAll bool
	// InPanicMode: in panic mode replicas are not reduced.
	InPanicMode bool

	// Type is the kind of load. Load is the present one, Stable and Panic are the means over the two windows.
	Type                function.ScaleType
	Load, Stable, Panic float64
	// Target is the load that one replica should have, proportion included.
	Target float64
	// UncountedShare is the share of the real load that Load leaves out, because it belongs to sessions that cannot move.
	UncountedShare float64
	// Started pods, and the limits for this decision.
	Started, Min, Max int

	// The function is scaled to zero when Idle, the time without activity, reaches IdleAfter. IdleAfter is 0 if it never is.
	// If Hibernates is set, it hibernates then.
	Idle, IdleAfter time.Duration
	Hibernates      bool
	// ZeroBlocker is that of the Demand, with ReasonZeroBlocked.
	ZeroBlocker function.ScaleToZeroBlocker
	// BusyReason is that of the Demand, if it prevents scaling down or to zero.
	BusyReason string

	// These are copied from the Demand.
	UnreadPods, Backlog int
	StartTime           time.Duration
	Dependents          Dependents

	why    sentence // of the rule that has won
	parts  loadParts
	extra  extraLoad
	sleep  sleepOutlook
	spares spareCounts
	// laterSteps is how many of Wanted only stay because one step removes at most half.
	laterSteps int
}

// ChangesReplicas reports whether the replicas have to be changed.
func (d Decision) ChangesReplicas() bool { return d.Replicas != d.From }

// Remedy says how the owner can lift the rule that keeps the replicas, or is empty.
func (d Decision) Remedy() string { return d.why.remedy }
