package fleet

import "github.com/weir-run/weir/internal/base/contract"

// HandlerCondition is what a watchdog reports about a handler that it may start more than once. The pod is PodStarted in each
// Condition: if no pod is in a better one, it gets the requests, and serves them after a start or says why it cannot.
type HandlerCondition uint8

// The conditions, from the best to the worst.
const (
	ConditionUnreported HandlerCondition = iota // as good as ConditionNormal
	ConditionNormal
	ConditionRestarting
	ConditionFailed // the handler could not start again
)

var conditions = map[string]HandlerCondition{
	contract.HandlerNormal: ConditionNormal, contract.HandlerRestarting: ConditionRestarting, contract.HandlerFailed: ConditionFailed,
}

// IsDeprioritized reports whether the pod should get no requests, because a started one is in a better Condition.
func (p *Pod) IsDeprioritized() bool {
	c := p.Status().Condition
	return c > ConditionNormal && p.hasPeerInBetterCondition(c)
}

// MayRequeue reports whether the pod can reject a request when it restarts, and another one would then serve the request.
func (p *Pod) MayRequeue() bool {
	return p.Status().Condition != ConditionUnreported && p.hasPeerInBetterCondition(ConditionRestarting)
}

func (p *Pod) hasPeerInBetterCondition(c HandlerCondition) bool {
	for _, other := range p.entry.Pods() {
		if other != p && other.State() == PodStarted && other.Status().Condition < c {
			return true
		}
	}
	return false
}

// MarkRestarting is called when the pod has rejected a request with contract.RejectRestart.
func (p *Pod) MarkRestarting() {
	p.updateStatusAndProbe(func(s *PodStatus) { s.Condition = max(s.Condition, ConditionRestarting) })
}
