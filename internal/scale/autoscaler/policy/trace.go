package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// decisionTrace has the steps of a Decision that only its summary needs.
type decisionTrace struct {
	blocker string // why Decision.keep has limited a reduction
	// loadKnown and zeroBlocked are LoadKnown and ZeroBlocked of the Demand.
	loadKnown, zeroBlocked bool
	// running and waiting are the requests and async calls as counted, of which the load may be an estimate.
	// rejected: the load includes rejected requests.
	running, waiting float64
	rejected         bool
	// stall is Demand.Stalled. smallBatch and abandoned are set if such work has added no replicas.
	stall                 Stall
	smallBatch, abandoned bool
	// awaitsFirstPod: IdleAfter is the time for a start.
	awaitsFirstPod bool
	// panicLeft is how long panic mode lasts if the load stays low.
	panicLeft time.Duration
	// downWindow is set if it keeps replicas, keptByHalving if maxScaleDownRate does, working if their work does.
	downWindow    time.Duration
	keptByHalving int
	working       bool
	// keptAtStart: replicasKeptAtStart keeps the replicas.
	keptAtStart bool
	// reserve is the replicaRetentionTime if it keeps replicas.
	reserve time.Duration
	// idleSinceSchedule: the last activity was a wake-up time of the schedule.
	idleSinceSchedule bool
	inWorkingHours    bool
	// lost and unhealthy are those of the Demand, and extra is how many of the wanted replicas replace them.
	lost, unhealthy, extra int
}

func newTrace(spec *function.Spec, d *Demand) decisionTrace {
	b := decisionTrace{
		loadKnown: d.LoadKnown, zeroBlocked: d.ZeroBlocked, lost: d.Lost, unhealthy: d.Unhealthy, stall: d.Stalled,
		running:  sanitizeLoad(d.Running) + sanitizeLoad(d.ObservedRunning),
		waiting:  sanitizeLoad(d.Queued) + d.waitingAtGateways() + sanitizeLoad(d.Backlog),
		rejected: spec.Type != function.ScaleTypeQueue && min(sanitizeLoad(d.Rejected), sanitizeLoad(d.Running)) > 0,
	}
	b.running, b.waiting = b.running-d.WaitingInPods(), b.waiting+d.WaitingInPods()
	return b
}
