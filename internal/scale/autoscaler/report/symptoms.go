package report

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// maxFailedShare is how many requests of a healthy function may fail. The chart's alert FunctionFails has the same limit.
	maxFailedShare = 0.05
	// overloadPatience is how long requests may wait at the maximum of replicas. A short burst needs nobody.
	overloadPatience = 5 * time.Second
	// rejectionRetention is how long a rejection counts as overload: as long as Activity.Rejected has it.
	rejectionRetention = activityRetentionSeconds * time.Second
)

// symptomLog finds the Symptoms of one function.
type symptomLog struct {
	replicas replicaFaults
	// observed is the time of the last evaluation. revision and hadReplica are what that has seen.
	observed   time.Time
	revision   string
	hadReplica bool

	repairedAt, rejectedAt, fullSince time.Time
}

// observe takes the results of an evaluation. It leaves ReplicaProblem to the caller.
func (l *symptomLog) observe(c *measure.Snapshot, crashes faultSummary) fleet.Symptoms {
	isRevised := !l.observed.IsZero() && c.Function.Revision != l.revision
	if isRevised {
		l.replicas = replicaFaults{}
	}
	recovered := l.replicas.observe(c.Now, c.Function, c.Pods)
	if isRevised || recovered || c.Function.Spec.Stopped {
		l.repairedAt = l.observed // a request that has failed since then may have met the repaired function
	}
	s := fleet.Symptoms{Fault: l.replicas.fault, AwaitsNode: l.replicas.awaitsNode, RepairedAt: l.repairedAt}
	if s.Fault == nil {
		s.Fault = crashes.handlerFault(c.Now, l.repairedAt)
	}
	s.Failing = !c.Function.Spec.Stopped && areOngoing(c.Failures, c.Now, l.repairedAt)
	s.Overloaded = l.observeLoad(c.Now, &c.Demand, c.Function.Spec.Max, c.Rejected)
	l.observed = c.Now
	l.revision = c.Function.Revision
	return s
}

// observeLoad reports whether the function is overloaded. Requests that wait for a start, or get 503 for lack of a replica, are no load.
func (l *symptomLog) observeLoad(now time.Time, d *policy.Demand, maxReplicas int, rejected float64) bool {
	serves := l.hadReplica && d.Started > 0 && d.Stalled == ""
	l.hadReplica = d.Started > 0
	if serves && rejected > 0 {
		l.rejectedAt = now
	}
	held := d.WaitingInPods()
	requestsWait := d.Waiting+d.Queued+held >= 1 && d.Backlog == 0 // asynchronous calls are meant to wait
	othersRun := d.Running+d.ObservedRunning-held >= 0.5
	switch isFull := serves && requestsWait && othersRun && d.Started >= maxReplicas; {
	case !isFull:
		l.fullSince = time.Time{}
	case l.fullSince.IsZero():
		l.fullSince = now
	case now.Sub(l.fullSince) >= overloadPatience:
		return true
	}
	return l.rejectedAt.After(l.repairedAt) && now.Sub(l.rejectedAt) < rejectionRetention
}

// areOngoing reports whether too many requests fail. That is over after a repair, or when as many requests in a row have
// succeeded as have failed. After fewer successes, it is over once the last failure is a fleet.FailureWindow old.
func areOngoing(f measure.Failures, now, repairedAt time.Time) bool {
	switch {
	case f.Share <= maxFailedShare, f.SucceededSince >= f.Failed:
		return false
	case f.LastFailure.IsZero(): // an older instance does not report it
		return true
	case f.LastFailure.Before(repairedAt):
		return false
	}
	return f.SucceededSince == 0 || now.Sub(f.LastFailure) < fleet.FailureWindow
}

// currentSymptoms adds the ReplicaProblem.
func (r *Reporter) currentSymptoms(ref function.Ref, s summaryContext) fleet.Symptoms {
	if problems := append(failedVersionProblem(r.cfg.Fleet.Get(ref)), s.problems...); len(problems) > 0 {
		s.symptoms.ReplicaProblem = problems[0].text
	}
	return s.symptoms
}
