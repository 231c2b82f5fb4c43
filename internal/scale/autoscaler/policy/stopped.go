package policy

import "github.com/weir-run/weir/internal/base/contract"

// decideStop names every rule for a function with weir/stopped. Only running calls delay a stop: the load, the readings and the
// sessions do not matter. The explanation is always the stop.
func decideStop(e *evaluation) Decision {
	c := alone(0, ReasonStopped, "stopped by its owner ("+contract.SettingName("weir/stopped")+")")
	e.want(c)
	c = finishCalls(e, c)
	c.replicas = limitStep(e, c).replicas
	rankForDeletion(e)
	return e.decision(c)
}

// finishCalls drains all pods, and keeps those whose calls a deletion might cut off.
func finishCalls(e *evaluation, c choice) choice {
	if !e.Pods.MayCutCalls || !e.Pods.haveCalls() {
		return c
	}
	c.replicas = e.Replicas
	if e.Pods.InRollout {
		return c
	}
	keep := markSurplus(e, 0)
	if !e.UnreadyBusy { // or the provider would delete the unready pod, whatever the marks
		c.replicas = min(keep, e.Replicas)
	}
	return c
}
