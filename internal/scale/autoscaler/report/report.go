// Package report tells users about the autoscaler: it turns snapshots, decisions and the results of writes into
// explanations, log lines, Events and metrics. Nothing in it changes a decision.
package report

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/apply"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// maxChangeHistory is how many changes of a function are kept for its Explanation.
	maxChangeHistory = 10
	// warnInterval is the time between repetitions of the same warning, of which maxWarnings are remembered.
	warnInterval = time.Minute
	maxWarnings  = 4096
)

// Provider is the part of a provider that a Reporter needs.
type Provider interface {
	// Event reports something to the function's owner. It never blocks.
	Event(ref function.Ref, e function.Event)
	IsLeader() bool
}

// Config configures a Reporter. The fields without a comment are those of autoscaler.Config.
type Config struct {
	Fleet            *fleet.Fleet
	Provider         Provider
	PodAt            func(netip.Addr) string
	CallDrainTime    time.Duration
	CallDrainSetting string
	Now              func() time.Time
	Log              *slog.Logger
	// Functions returns the Status of each function that this instance scales.
	Functions func() []*Status
}

// Reporter is safe for concurrent use.
type Reporter struct {
	cfg     Config
	metrics *metrics

	mu     sync.Mutex
	warned map[string]time.Time // last time of each warning
}

// New returns a Reporter.
func New(cfg Config) *Reporter {
	return &Reporter{cfg: cfg, metrics: newMetrics(cfg.Provider), warned: map[string]time.Time{}}
}

// Status is what is told of one function. Only one Update or RecordWrite may run for it at a time.
type Status struct {
	Ref function.Ref

	// Only Update uses these.
	advice       adviceLog
	faults       faultLog
	symptoms     symptomLog
	resourceWait resourceWait
	problems     problemLog

	mu       sync.Mutex // guards the fields below
	last     diagnosis
	history  []ReplicaChange
	activity activityLog
}

// diagnosis is the result of one Update.
type diagnosis struct {
	decision   policy.Decision
	context    summaryContext
	awake      awakeReasons
	failures   measure.Failures
	memoryWait measure.MemoryWait
	surplus    surplus
}

func (t *Status) lastDiagnosis() diagnosis {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// Update records an evaluation, and warns of what it shows.
func (r *Reporter) Update(t *Status, c *measure.Snapshot, d policy.Decision, down policy.ScaleDown) {
	now, before := c.Now, t.lastDiagnosis()
	t.resourceWait = findResourceWait(c, t.resourceWait)
	surplus := findSurplus(c, before.surplus, d, down.Draining)
	sc := summaryContextOf(c)
	sc.WaitsFor = t.resourceWait.resource
	sc.faults = t.faults.update(now, c.Function, c.Counters, c.PreviousCounters())
	sc.calls = r.summarizeCalls(c)
	sc.symptoms = t.symptoms.observe(c, sc.faults)
	silentPod, refusingPod := unreachedProblems(c)
	// These problems lead the summary, and are Events too.
	problems := slices.Concat(silentPod, oomLimitProblem(c), shortageProblem(c, sc.WaitsFor), unhealthyProblem(c), sc.faults.abandonedSlotsProblem())
	sc.problems = slices.Concat(problems, surplus.summaryProblem(d, sc.SummaryContext, now), nodeWaitProblem(c))
	awake := findAwakeReasons(c)

	t.mu.Lock()
	t.last = diagnosis{decision: d, context: sc, awake: awake, failures: c.Failures, memoryWait: c.MemoryWait, surplus: surplus}
	t.activity.observePreemption(now, c.Function)
	t.activity.observe(now, &c.Demand, c.Rejected)
	t.mu.Unlock()

	if c.ReadErr != nil {
		r.Warn("pod "+t.Ref.String(), "cannot read the metrics of a pod; its function is not scaled down until they can be read", ScrapeError{c.ReadErr})
	}
	if d.Reason == policy.ReasonZeroBlocked && before.decision.ZeroBlocker != d.ZeroBlocker {
		r.cfg.Log.Warn("idle function not scaled to zero", "function", t.Ref.String(), "reason", string(d.Reason), "why", d.Explain())
		r.cfg.Provider.Event(t.Ref, function.Event{Warning: true, Reason: "NotScaledToZero", Message: d.Explain()})
	}
	t.advice.advise(r.cfg.Provider, c, d, awake)
	t.problems.report(&r.cfg, c.Function, slices.Concat(blockedMetricsProblem(c), outdatedWatchdogProblem(c), observerProblem(c), refusingPod, problems,
		surplus.eventProblem(d, now), sc.faults.crashProblem(now), sc.calls.longCallsProblem(), streamsProblem(c.Sessions)), now)
}

// RecordWrite reports the result of writing the decision of the last Update.
func (r *Reporter) RecordWrite(t *Status, result apply.Result) {
	ref := t.Ref
	if !result.ScaledAt.IsZero() {
		r.recordChange(t, result.ScaledAt)
	}
	for _, f := range result.Failures {
		if r.Warn(ref.String()+" "+f.Action, "cannot change replicas; retrying every second", fmt.Errorf("%s: %s: %w", ref, f.Action, f.Err)) {
			r.cfg.Provider.Event(ref, function.Event{Warning: true, Reason: "ScalingFailed", Message: fmt.Sprintf("%s: %v", f.Action, f.Err)})
		}
	}
	if result.MarkErr != nil {
		r.Warn(ref.String()+" sick", "cannot mark the avoided replicas, so scaling down may remove working ones first; retrying", fmt.Errorf("%s: %w", ref, result.MarkErr))
	}
}

func (r *Reporter) recordChange(t *Status, at time.Time) {
	last := t.lastDiagnosis()
	d := last.decision
	made := ReplicaChange{At: at, From: d.From, To: d.Replicas, Reason: d.Reason, Why: d.Explain(), Summary: d.Summary(last.context.SummaryContext).Headline}
	t.mu.Lock()
	t.history = withLatestChange(t.history, made)
	t.activity.addChange(made)
	t.mu.Unlock()
	r.metrics.countChange(t.Ref, d)
	r.cfg.Log.Info("scaled", "function", t.Ref.String(), "from", made.From, "to", made.To, "reason", string(made.Reason), "why", made.Why)
	reason := function.ReasonScaledUp
	if made.To < made.From {
		reason = function.ReasonScaledDown
	}
	message := fmt.Sprintf("%d to %d replicas (%s): %s", made.From, made.To, made.Reason, made.Why)
	r.cfg.Provider.Event(t.Ref, function.Event{Reason: reason, From: made.From, To: made.To, Message: message})
}

// withLatestChange returns a new list, newest first.
func withLatestChange(changes []ReplicaChange, latest ReplicaChange) []ReplicaChange {
	return slices.Concat([]ReplicaChange{latest}, changes[:min(len(changes), maxChangeHistory-1)])
}

// Warn logs a warning at most once per warnInterval and key, and reports whether it did.
func (r *Reporter) Warn(key, message string, err error) (logged bool) {
	r.mu.Lock()
	now := r.cfg.Now()
	last, known := r.warned[key]
	repeated := known && now.Sub(last) < warnInterval
	if !repeated {
		r.warned[key] = now
	}
	if len(r.warned) > maxWarnings {
		clear(r.warned)
	}
	r.mu.Unlock()
	if !repeated {
		r.cfg.Log.Warn(message, "error", err)
	}
	return !repeated
}
