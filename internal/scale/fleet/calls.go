package fleet

import (
	"math"

	"github.com/weir-run/weir/internal/base/function"
)

// Backlog is what the queue tells the autoscaler about a function's asynchronous calls, in all instances.
type Backlog struct {
	// Ready calls wait in the queue. Held is how many of them would not start in further replicas either.
	Ready, Held int
	// PerPod is how many calls keep a pod's processors busy, or 0 if that is unknown.
	PerPod int
	// AfterOOMKill is how many calls the pods get on average while any has an OOMLimit, and otherwise 0.
	AfterOOMKill int
}

// HoldBeyond records that at most n of the ready calls may start.
func (b *Backlog) HoldBeyond(n int) { b.Held = max(b.Held, b.Ready-max(0, n)) }

// CallLimit returns how many asynchronous calls the pod gets at once from all gateways, and whether its owner has chosen that number.
func (p *Pod) CallLimit() (limit int, isSet bool) {
	spec, limit := &p.entry.Function().Spec, p.ConcurrencyLimit()
	switch most := spec.AsyncPerReplica; {
	case most > 0 && (limit <= 0 || most < limit):
		return most, true
	case limit > 0:
		return limit, true
	case spec.Type == function.ScaleTypeRPS, spec.Type == function.ScaleTypeCPU: // their target is no number of requests at once
		return function.DefaultRequestTarget, false
	}
	return max(1, int(math.Ceil(spec.TargetPerReplica(0)))), spec.Target > 0 || spec.Concurrency > 0
}
