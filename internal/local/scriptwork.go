package local

import "time"

// At a reload, an old replica of a script stays for the work that outlives its requests: background jobs, and scripts whose
// client has left. The new version serves meanwhile, so such a replica leaves its place within the function's maximum. With
// max_inflight, it does so only when no script has a slot, or more would run at once than the owner allows.

const (
	// maxWorkTime is how long the replica stays at most, because its work may be endless.
	maxWorkTime = 5 * time.Minute
	// workReportTime is how long after the end of a request fwatchdog may take to report that its work goes on.
	workReportTime = 250 * time.Millisecond
)

// stayState belongs to a retired replica.
type stayState struct {
	// lastRequest is when it last had a request that may leave work. It is zero until the replica begins to stay.
	lastRequest time.Time
	// closed means that it gets no more requests, and leftItsPlace that it no longer counts towards the maximum.
	closed, leftItsPlace bool
}

// finishesWork reports whether the replica stays for its work, or for requests that may still leave some.
func (r *replica) finishesWork() bool {
	w, stay := r.workload, &r.stay
	wasReplaced := r.isOutdated() || !stay.lastRequest.IsZero() // a later reload may have undone the change
	if !r.def.Script || !wasReplaced || !r.mayLinger() || time.Since(r.retiredAt) >= maxWorkTime {
		return false
	}
	if r.run.workHasSlot || r.awaitsRequests() || stay.lastRequest.IsZero() {
		stay.lastRequest = time.Now()
	}
	settled := time.Since(stay.lastRequest) >= workReportTime
	if r.run.work == "" {
		return !settled
	}
	hasOnlyJobs := !r.run.workHasSlot
	// The successor of a group's member, or of a version with files, waits for the jobs in any case, so the old one had better serve on.
	awaitsJobs := r.def.Spec.Group != "" || w.files.stopsFirst
	blocksSuccessor := r.def.LimitsRequests && !awaitsJobs && w.blockingReplica() != nil
	mustHandOver := blocksSuccessor && hasOnlyJobs
	if !stay.closed && (r.drain.superseded || mustHandOver) {
		stay.closed = true
		stay.lastRequest = time.Now() // one may be on its way
		w.publish()
		return true
	}
	hasHandedOver := stay.closed && settled && hasOnlyJobs
	if !stay.leftItsPlace && (hasHandedOver || !r.def.LimitsRequests) {
		stay.leftItsPlace = true
		w.provider.changed.Broadcast()
	}
	return true
}

// awaitsRequests leaves out the later requests of a replica that still gets new ones, because those would never end.
func (r *replica) awaitsRequests() bool {
	pod := r.fleetPod()
	isOverdue := r.run.work == "" && time.Since(r.retiredAt) >= r.def.ShutdownTimeout
	if pod == nil || isOverdue {
		return false
	}
	requests := pod.RequestsBeforeRetired.Load()
	if r.drain.superseded || r.stay.closed {
		requests += pod.RequestsAfterRetired.Load()
	}
	return requests > 0
}

// staysForWork reports what finishesWork has last found.
func (r *replica) staysForWork() bool { return r.run.work != "" && r.lingersFor == r.run.work }
