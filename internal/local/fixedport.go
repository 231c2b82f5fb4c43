package local

import (
	"fmt"
	"slices"
)

// Two processes of a server with a fixed port cannot run at the same time, so its maximum is one replica.
// Whether the port is fixed shows when the first replica listens; until then the others wait.

// mayNeedPortOf reports whether the process of another replica may have the port that r needs. A function
// that a reload has removed may be the same one with another name.
func (r *replica) mayNeedPortOf(other *replica) bool {
	if other.isRetired() && r.def.Port.SameAddress(other.def.Port) {
		return true
	}
	related := r.def.Ref == other.def.Ref || other.workload.deleted
	return related && other.def.Port.ConflictsWith(r.def.Port)
}

// stopPortConflicts stops the old replicas that would keep a new one from starting, and starts the new ones.
// Requests wait in the gateway meanwhile.
func (w *workload) stopPortConflicts() {
	if w.deleted || !w.provider.running {
		return
	}
	for _, r := range slices.Clone(w.active) {
		if r.isOutdated() && r.def.Port.ConflictsWith(w.def.Port) {
			w.provider.retire(r)
		}
	}
	w.startMissingReplicas()
}

// setServerPort records where the server of a replica listens: on a fixed port, or with 0 on its PORT.
func (p *Provider) setServerPort(r *replica, fixed int) {
	known := r.def.Port
	changed := known.Fixed != fixed
	known.Unknown, known.Fixed = false, fixed
	r.clearProblem()
	if changed && fixed != 0 {
		r.workload.stopAllExcept(r, fmt.Sprintf("the server listens on the fixed port %d", fixed))
	}
	r.workload.publish()
	p.changed.Broadcast()
}

// limitReplicasAfterPortConflict is for a replica that has exited because an address is in use. If another one
// serves, it probably has that address, and becomes the only one. That is not so if it serves despite the same complaint.
func (p *Provider) limitReplicasAfterPortConflict(r *replica) {
	w := r.workload
	i := slices.IndexFunc(w.active, func(other *replica) bool { return other != r && other.isStarted() })
	if i < 0 || r.isRetired() || w.active[i].run.sawAddrInUse {
		return
	}
	first := w.active[i]
	first.def.Port.Collides, r.def.Port.Collides = true, true
	w.stopAllExcept(first, "the server needs a port that its first replica has")
	w.stopPortConflicts()
}

// stopAllExcept stops all replicas of the function's current definition but r.
func (w *workload) stopAllExcept(r *replica, why string) {
	if r.def.Port != w.def.Port || w.deleted {
		return
	}
	wantsOne := w.def.OneCopy && w.want <= 1
	if w.def.Spec.Max > 1 && !wantsOne {
		w.provider.warn(w.def.Ref, "FixedPort", why+", so it runs as one replica; for more, let it listen only on $PORT")
	}
	for _, other := range slices.Clone(w.active) {
		if other != r && !r.isRetired() {
			w.provider.retire(other)
		}
	}
	if w.provider.running {
		w.resize(min(w.want, 1))
	}
}

// addressConflictAdvice is for a server whose address another replica has. Clients may see it, so it names no path.
func (p *Provider) addressConflictAdvice(r *replica) string {
	address := "address"
	if port := r.def.Port.Fixed; port != 0 {
		address = fmt.Sprint("port ", port)
	}
	for _, other := range p.started {
		if other.def.Ref != r.def.Ref && other.def.Port.SameAddress(r.def.Port) {
			return fmt.Sprintf("Its %s is in use by the function %s: let the server listen on $PORT, or give both the same weir/group, so that they take turns", address, other.def.Ref.Name)
		}
	}
	return fmt.Sprintf("Its %s is in use by another program that a weir has started: stop that program, or let the server listen on $PORT", address)
}
