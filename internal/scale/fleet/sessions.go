package fleet

import "cmp"

// The gateways and the autoscaler must agree on these facts about the pods of a function with weir/sessions.

// HasLostSessions reports whether the pod's handler is known to have ended, or is about to. Silence alone does not show that.
func (p *Pod) HasLostSessions() bool {
	switch info := p.Info(); p.State() {
	case PodStarted:
		return info.Superseded || p.Status().Condition == ConditionFailed && p.IsDeprioritized()
	case PodStarting:
		return info.Failure != "" || info.UnreachableNode != "" || info.Reason != "" && info.LastExit != ""
	}
	return true
}

// OldestFirst orders pods by the start of their processes, in the same way in all instances of weir. A new or restarted process
// comes after those that run already, however long its pod has waited for a node or an image.
func OldestFirst(p, q *Pod) int {
	a, b := p.Info(), q.Info()
	byProcess := a.RunningSince.Compare(b.RunningSince)
	if a.RunningSince.IsZero() || b.RunningSince.IsZero() {
		byProcess = -byProcess
	}
	return cmp.Or(byProcess, a.Created.Compare(b.Created), cmp.Compare(a.Name, b.Name))
}
