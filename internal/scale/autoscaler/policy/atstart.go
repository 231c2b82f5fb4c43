package policy

// replicasAtStart gives a function the replicas of SlimFaas/ReplicasAtStart when requests begin. It keeps them whatever the load,
// until the function has been idle for its idle time. It adds them only once, because they may have been removed to make room.
type replicasAtStart struct{ added bool }

func (a *replicasAtStart) apply(e *evaluation, c choice) choice {
	if !e.spec.SlimFaas.KeepsAtStart {
		return c
	}
	idleTime := e.spec.Schedule.IdleTimeout(e.now, e.spec.ZeroAfter)
	if e.idleKnown && e.idle >= idleTime {
		a.added = false
		return c
	}
	replicas := min(e.spec.AtStart, e.present)
	a.added = a.added || replicas == e.spec.AtStart
	hasRequests := e.active() || e.now.Sub(e.LastStart) < idleTime
	if hasRequests && !a.added {
		replicas = e.spec.AtStart
	}
	if replicas < max(1, c.replicas) {
		return c
	}
	return c.hold(e, replicas, "while requests come (SlimFaas/ReplicasAtStart)")
}
