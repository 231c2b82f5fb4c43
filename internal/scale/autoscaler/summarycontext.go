package autoscaler

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

// decisionTrace has the steps of a Decision that only its summary needs.
type decisionTrace struct {
	// loadKnown and zeroBlocked are LoadKnown and ZeroBlocked of the Demand.
	loadKnown, zeroBlocked bool
	// running and waiting are the requests and async calls as counted, of which the load may be an estimate.
	// rejected: the load includes rejected requests.
	running, waiting float64
	rejected         bool
	// panicLeft is how long panic mode lasts if the load stays low.
	panicLeft time.Duration
	// downWindow is set if it keeps replicas, halved if maxDown does, working if their work does.
	downWindow      time.Duration
	halved, working bool
	// reserve is the reserveTime if it keeps replicas.
	reserve time.Duration
	// idleSinceSchedule: the last activity was a wake-up time of the schedule.
	idleSinceSchedule bool
	// hibernates: the Demand has HibernateAfter.
	hibernates bool
	dependents Dependents
	// lost and sick are those of the Demand, and extra is how many of the wanted replicas replace them.
	lost, sick, extra int
}

func newTrace(spec *function.Spec, d *Demand) decisionTrace {
	b := decisionTrace{
		loadKnown: d.LoadKnown, zeroBlocked: d.ZeroBlocked, hibernates: d.HibernateAfter > 0, dependents: d.Dependents, lost: d.Lost, sick: d.Sick,
		running:  sanitize(d.Running) + sanitize(d.ObservedRunning),
		waiting:  sanitize(d.Queued) + sanitize(d.Waiting) + sanitize(d.Backlog),
		rejected: spec.Type != function.Queue && min(sanitize(d.Rejected), sanitize(d.Running)) > 0,
	}
	if d.Started <= 0 {
		b.waiting = sanitize(d.Queued) + d.waitingLoad() + sanitize(d.Backlog)
	}
	b.running, b.waiting = b.running-d.heldInPods(), b.waiting+d.heldInPods()
	return b
}

// summaryContext is what a summary tells besides the Decision, as of the same evaluation.
type summaryContext struct {
	// open is the number of requests and connections.
	open int
	// failure is why no pod can start, startReason why some have not.
	failure, startReason string
	// awaited is a dependency that requests wait for. neededBy is the function whose request was the last
	// activity of this one. Both are NAME.NAMESPACE or empty.
	awaited, neededBy string
	// oldPod is Function.AwaitedPod, and oldProcess the same for a local function.
	oldPod, oldProcess string
	// waitsForMemory: the MemoryWait still lasts.
	waitsForMemory bool
	// lostNodes are the nodes of lost pods. exclusive is that of the Function.
	lostNodes []string
	exclusive bool
	faults    faults
	// crashed: the pods that failure and startReason are about have served before.
	crashed  bool
	problems []replicaProblem
}

func (a *Autoscaler) summaryContextOf(ev evaluation, fn *function.Function, d *Demand) summaryContext {
	s := summaryContext{open: d.Open, oldPod: fn.AwaitedPod, lostNodes: lostNodes(ev.entry.Pods()), exclusive: fn.Exclusive}
	if fn.Kind == function.KindProcess {
		s.oldPod, s.oldProcess = "", fn.AwaitedPod
	}
	if d.Started < d.Replicas {
		s.failure, s.startReason, s.crashed = fn.Failure(), ev.entry.StartReason(), fn.HasCrashed()
	}
	last := latest(d.LastStart, d.LastEnd)
	for _, g := range ev.gateways {
		if g.demand.LastWake.After(last) {
			last, s.neededBy = g.demand.LastWake, g.demand.NeededBy
		}
		if g.demand.Waiting > 0 && g.demand.Awaits != "" {
			s.awaited = g.demand.Awaits
		}
	}
	return s
}

// scalingSummary is the summary of the last Decision, unless the replicas were changed since, or hibernate.
func (a *Autoscaler) scalingSummary(ref function.Ref, d Decision, s summaryContext) summary {
	if entry := a.cfg.Fleet.Get(ref); entry != nil && d.Reason != "" {
		fn := entry.Function()
		d.Started = max(d.Started, entry.StartedPods()) // the reader sees the present number beside it
		switch now, h := fn.Replicas, fn.Hibernation; {
		case now > 0 && now == h.Replicas:
			return summary{"hibernating until the next request", []Fact{{"Memory freed", contract.Freed(h.FreedBytes, h.TotalBytes)}}}
		case h.StopReason != "" && (now == d.From || now == d.Replicas):
			m := d.summary(s)
			m.add("Last sleep", "stopped instead of hibernating, because "+h.StopReason)
			return m
		case now == d.From, now == d.Replicas:
		case d.Replicas == 0:
			return summary{headline: replicas(now) + ", just woken"}
		default:
			return summary{headline: replicas(now) + ", just set by a user or another autoscaler"}
		}
	}
	return d.summary(s)
}
