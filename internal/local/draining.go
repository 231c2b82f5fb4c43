package local

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A retired replica lingers until its asynchronous calls have ended, for which they have WEIR_ASYNC_MAX_TIME. At a reload, it
// also lingers for its requests if it is the only copy, and for the work of its scripts. It gets no new calls, but still serves
// requests, because its successor may have to wait for it.

const (
	// callPollInterval is how often the calls of such a replica are counted.
	callPollInterval = 50 * time.Millisecond
	// lateRequestTime is how long it waits after its last call for the requests that it has taken meanwhile.
	lateRequestTime = 5 * time.Minute
	// idleMomentPatience is how long the only copy of a function looks for a moment without requests, in which to stop.
	idleMomentPatience = 2 * time.Second
)

// DrainPods marks exactly the active replicas with these names as draining.
func (p *Provider) DrainPods(_ context.Context, ref function.Ref, names []string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, err := p.findWorkload(ref)
	if err != nil {
		return err
	}
	for _, r := range w.active {
		r.surplus = slices.Contains(names, r.name)
	}
	w.publish()
	return nil
}

// drainState has the fields of a retired function.Pod with the same names.
type drainState struct{ draining, superseded bool }

// drainCalls keeps new calls from a retired replica, and reports whether it must wait for its running work. As long as
// it has stopping dependents and no successor, it still takes calls, because theirs may wait for them.
func (r *replica) drainCalls() (mustWait bool) {
	w, p := r.workload, r.workload.provider
	hasSuccessor := w.hasStartedReplica()
	next := drainState{draining: hasSuccessor || len(r.stopsAfter) == 0, superseded: hasSuccessor && r.isOutdated()}
	if before := r.drain; next != before {
		r.drain = next
		w.publish() // before the calls are counted
		if !before.draining && r.finishesCalls() {
			p.cfg.Log.Info("replica stops when its asynchronous calls have ended; to stop it now, cancel them", "function", r.def.Ref.String(), "replica", r.name)
		}
	}
	if cause := r.lingerCause(); cause != r.lingersFor {
		r.lingersFor = cause
		w.publish()
		p.changed.Broadcast() // see mustStartAfter
	}
	if r.lingersFor == "" {
		return false
	}
	r.noteWaitForFiles()
	if !p.pollsCalls {
		p.pollsCalls = true
		time.AfterFunc(callPollInterval, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.pollsCalls = false
			p.stopUnneededReplicas()
		})
	}
	return true
}

// lingerCause returns why a retired replica must not stop yet, or "". The text can follow "because".
func (r *replica) lingerCause() string {
	switch {
	case r.finishesCalls():
		return "asynchronous calls still run"
	case r.finishesRequests():
		return "requests still run"
	case r.finishesWork():
		return cmp.Or(r.run.work, "requests still run")
	}
	return ""
}

// mayLinger is false if the user has removed the function, or stops weir, which has waited for calls and requests before.
func (r *replica) mayLinger() bool {
	return r.isStopPending() && r.hasProcess() && r.workload.provider.running && !r.workload.deleted
}

// finishesCalls reports whether the replica lingers for its calls.
//
// With shutdown_timeout, fwatchdog waits for the calls itself, but behind a closed port. So the replica lingers only while
// nothing else can serve, and until its calls have ended or outlasted that time. fwatchdog then allows it once more for the
// requests that may just have begun.
func (r *replica) finishesCalls() bool {
	limited := r.def.Setting("shutdown_timeout") != ""
	if !r.mayLinger() || limited && !r.servesForNewVersion() {
		return false
	}
	pod := r.fleetPod()
	if pod == nil {
		return false
	}
	if pod.Calls.Load() > 0 {
		r.lastCall = time.Now()
		return !limited || time.Since(r.retiredAt) < r.def.ShutdownTimeout
	}
	return pod.LateRequests.Load() > 0 && time.Since(r.lastCall) < lateRequestTime && !limited
}

// finishesRequests reports whether the only copy of a function serves on at a reload. Once it stops, new requests wait for its
// running ones, which may in turn be waiting for a call to their own function. So it outlasts those from before the reload, and
// then stops at an idle moment, if one comes soon.
func (r *replica) finishesRequests() bool {
	pod := r.fleetPod()
	if pod == nil || !r.mayLinger() || !r.isOnlyCopyBeforeNewVersion() || time.Since(r.retiredAt) >= r.def.ShutdownTimeout {
		return false
	}
	if pod.RequestsBeforeRetired.Load() > 0 {
		r.lastEarlyRequest = time.Now()
		return true
	}
	return pod.RequestsAfterRetired.Load() > 0 && time.Since(r.lastEarlyRequest) < idleMomentPatience
}

// isOnlyCopyBeforeNewVersion reports whether the function has no replica from this one's stop until the new version has started.
func (r *replica) isOnlyCopyBeforeNewVersion() bool {
	stopsFirst := r.workload.maxProcesses() <= 1 || r.workload.files.stopsFirst
	return stopsFirst && r.servesForNewVersion()
}

// servesForNewVersion reports whether a new version is to replace the retired replica, and no active replica has started.
func (r *replica) servesForNewVersion() bool {
	w := r.workload
	return w.want > 0 && r.isOutdated() && !w.hasStartedReplica()
}

// reuseDrainingReplica makes a replica active again that only finishes its calls, and reports whether there was one. It counts
// towards the maximum, so a new replica might have to wait for it.
func (w *workload) reuseDrainingReplica() (found bool) {
	i := slices.IndexFunc(w.retired, func(r *replica) bool {
		return r.finishesCalls() && !r.isOutdated() && !r.hadDependents && !r.stay.closed
	})
	if i < 0 {
		return false
	}
	r := w.retired[i]
	r.retirement = retirement{}
	r.needs = w.def.Needs
	w.active = append(w.active, r)
	slices.SortStableFunc(w.active, func(a, b *replica) int { return a.created.Compare(b.created) })
	w.provider.forgetRetired(r)
	return true
}
