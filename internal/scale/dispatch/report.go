package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// FunctionLoad is the present load of one function.
type FunctionLoad struct {
	Requests uint64 // so far
	// Running requests are at a pod. Waiting ones are Queued, or their body is being read.
	Running, Waiting, Queued int
	// HealthChecks is the number of health checks that run or wait. Of the other numbers, only Queued includes them.
	HealthChecks int
	// Connections is the number of long-lived connections, which are in none of the other numbers.
	Connections int
	// Buffered is the number of bytes of request bodies in memory.
	Buffered int64
}

// Load returns the function's present load.
func (d *Dispatcher) Load() FunctionLoad {
	d.mu.Lock()
	defer d.mu.Unlock()
	return FunctionLoad{Requests: d.counts.requests, Running: d.counts.running.n + d.counts.light.running, Waiting: d.counts.waitingRequests(), Queued: d.queues.len(),
		HealthChecks: d.counts.healthChecks.running + d.counts.healthChecks.waiting, Connections: len(d.counts.connections), Buffered: d.buffered.Load()}
}

// CountOutcome counts a request that has just ended, for fleet.Demand.Failures.
func (d *Dispatcher) CountOutcome(now time.Time, failed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if failed {
		d.outcomes.Add(now, 1, 1)
	} else {
		d.outcomes.Add(now, 1, 0)
	}
}

// CountUnanswered is CountOutcome for a request whose client has left before the response. waited is 0 if no handler has got it.
func (d *Dispatcher) CountUnanswered(now time.Time, waited time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outcomes.AddUnanswered(now, waited)
}

// CountLeftDuringStart counts a request for fleet.Failures.LeftDuringStart.
func (d *Dispatcher) CountLeftDuringStart(now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outcomes.AddLeftDuringStart(now)
}

// RequestCount returns how many requests a function got through this gateway.
func (r *Registry) RequestCount(ref function.Ref) uint64 {
	r.mu.RLock()
	d := r.dispatchers[ref]
	r.mu.RUnlock()
	if d == nil {
		return 0
	}
	return d.Load().Requests
}

// reportOverlap is added to the period that a report of changes covers, because a
// request reads the clock and may then wait for the dispatcher's lock.
const reportOverlap = 5 * time.Second

// removedDispatcherTTL is how long removed dispatchers are remembered. It is longer
// than the period that a report of changes can cover.
const removedDispatcherTTL = 2 * time.Minute

// Report returns the gateway's present load, for the autoscaler.
func (r *Registry) Report() fleet.DemandReport { return r.demandReportSince(0) }

// ReportChanges returns what may have changed since an earlier report, given by its Gateway and Revision. If
// that is not a report of this Registry, it returns everything.
func (r *Registry) ReportChanges(gateway string, revision int64) fleet.DemandReport {
	if gateway != r.id {
		revision = 0
	}
	return r.demandReportSince(revision)
}

// demandReportSince returns the functions whose load may have changed since the report with
// the given revision, or all if since is 0. A revision is the time since the gateway
// started, in nanoseconds of the monotonic clock.
func (r *Registry) demandReportSince(since int64) fleet.DemandReport {
	now := time.Now()
	revision := max(1, int64(now.Sub(r.started)))
	if since < 0 || since > revision {
		since = 0
	}
	from := r.started.Add(time.Duration(since) - reportOverlap)
	report := fleet.DemandReport{Gateway: r.id, Now: now, Revision: revision, Since: since, Functions: []fleet.Demand{}}
	if since > 0 {
		// Without these entries the reader would keep the last load of deleted
		// functions. If one was created again, a second entry follows, which is used.
		for _, ref := range r.removedSince(from) {
			report.Functions = append(report.Functions, fleet.Demand{Function: ref.String()})
		}
	}
	for _, d := range r.allDispatchers() {
		if since > 0 && d.unchangedSince(from) || since == 0 && d.entry.Load().Deleted() {
			continue
		}
		report.Functions = append(report.Functions, d.demand(now))
	}
	return report
}

// removedSince returns the functions whose dispatchers were removed since t.
func (r *Registry) removedSince(t time.Time) (all []function.Ref) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for ref, at := range r.removed {
		if !at.Before(t) {
			all = append(all, ref)
		}
	}
	return all
}

// unchangedSince reports whether the function had no requests since t.
func (d *Dispatcher) unchangedSince(t time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.counts.inProgress() > 0 {
		return false
	}
	for _, at := range [...]time.Time{d.counts.lastStart, d.counts.lastEnd, d.counts.lastDisconnect, d.waker.lastRequested, d.counts.running.updated, d.counts.waiting.updated} {
		if !at.Before(t) {
			return false
		}
	}
	return true
}

// demand returns the load of one function.
func (d *Dispatcher) demand(now time.Time) fleet.Demand {
	d.mu.Lock()
	defer d.mu.Unlock()
	demand := fleet.Demand{
		Function: d.ref.String(), Requests: d.counts.requests, Rejected: d.rejected.Load(), Failures: d.outcomes.Read(),
		Running: d.counts.running.n, RunningSeconds: d.counts.running.seconds(now),
		Waiting: d.counts.waiting.n, WaitingSeconds: d.counts.waiting.seconds(now),
		LastStart: d.counts.lastStart, LastEnd: d.counts.lastEnd, LastWake: d.waker.lastRequested,
		LongestCallSeconds: d.callTimes.longestCall(now).Seconds(),
		Tagged:             d.counts.tagged.read(now), Untagged: d.counts.untagged.read(now),
	}
	if d.waker.neededBy != (function.Ref{}) {
		demand.NeededBy = d.waker.neededBy.String()
	}
	d.endpoints.update(d.entry.Load())
	if d.dependencies.hasWaiters() {
		demand.Awaits = d.dependencies.pending.String()
		demand.DependencyDown = d.dependencies.isStillPending() && d.policy.holdTimeLeft(d.entry.Load(), d.dependencies.pendingSince, now) <= 0
	}
	for _, p := range d.endpoints.all {
		if p.running.updated.IsZero() && p.sessions.queue.Len() == 0 {
			continue // had no request yet
		}
		if demand.Pods == nil {
			demand.Pods = make(map[string]fleet.PodDemand, len(d.endpoints.all))
		}
		info := p.pod.Info()
		sent := fleet.PodDemand{UID: info.UID, Running: p.running.n, RunningSeconds: p.running.seconds(now), AsyncCalls: p.calls,
			Attempts: p.handled, Rejected: p.rejected, Light: p.light.running, Limit: p.pod.LearnedLimit(), LastSuccess: p.health.lastSuccess,
			LastSession: p.sessions.usedAt(now), SessionStreams: p.sessions.streams, Home: p == d.sessions.home}
		if outlierDetector(d.endpoints.all).reportsUnhealthy(p) {
			sent.LastUnhealthy = p.health.streak.lastFailure
		}
		demand.Pods[info.Name] = sent
	}
	d.counts.addConnections(&demand, d.entry.Load(), now)
	d.counts.addLightRequests(&demand)
	return demand
}
