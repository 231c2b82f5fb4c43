package report

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// ReplicaChange is a change of replicas that was made.
type ReplicaChange struct {
	At     time.Time     `json:"at"`
	From   int           `json:"from"`
	To     int           `json:"to"`
	Reason policy.Reason `json:"reason"`
	// Summary is a plain sentence, and Why has the details.
	Summary string `json:"summary"`
	Why     string `json:"why"`
}

// Explanation describes the last Decision for a function and the last changes,
// newest first.
type Explanation struct {
	// Leading is false if another instance of weir is the leader. The other fields are
	// then the leader's.
	Leading bool `json:"leading"`
	// Summary is the result and its one cause, such as "needs 2 replicas, but the maximum is 1". It is never empty.
	Summary string `json:"summary"`
	// Facts are the figures behind Summary.
	Facts []policy.SummaryRow `json:"facts,omitempty"`
	// Reason and Why are those of the last Decision, even if it changed nothing.
	Reason      policy.Reason      `json:"reason,omitempty"`
	Why         string             `json:"why,omitempty"`
	Type        function.ScaleType `json:"type,omitempty"`
	Load        float64            `json:"load"`
	Stable      float64            `json:"loadStable"`
	Panic       float64            `json:"loadPanic"`
	Target      float64            `json:"targetPerReplica"`
	InPanicMode bool               `json:"panicking"`
	Wanted      int                `json:"wanted"`
	Replicas    int                `json:"replicas"`
	Started     int                `json:"started"`
	Min         int                `json:"floor"`
	Max         int                `json:"max"`
	// Failures is zero without recent requests.
	Failures measure.Failures `json:"failures,omitzero"`
	// MemoryWait is zero unless requests have waited for memory in the last minute.
	MemoryWait measure.MemoryWait `json:"memoryWait,omitzero"`
	// Symptoms are only for other instances of weir, and for api.API.Health.
	Symptoms fleet.Symptoms `json:"symptoms,omitzero"`
	// Backlog is how many async calls were ready to run.
	Backlog int `json:"backlog"`
	// StartSeconds is how long recent replicas took to start, in whole seconds.
	StartSeconds float64 `json:"startSeconds,omitempty"`
	// The function is scaled to zero when IdleSeconds reaches ZeroAfterSeconds,
	// unless that is 0.
	IdleSeconds      float64         `json:"idleSeconds"`
	ZeroAfterSeconds float64         `json:"zeroAfterSeconds,omitempty"`
	Changes          []ReplicaChange `json:"changes"`
	// KeptAwake says what keeps the function from being scaled to zero, and how to ignore it. ActivePeers
	// are the busy or most recent clients that its observers have seen.
	KeptAwake   string              `json:"keptAwake,omitempty"`
	ActivePeers []scrape.ActivePeer `json:"activePeers,omitempty"`
}

// Explain returns this instance's Explanation of a function. t is nil if it does not scale that function.
func (r *Reporter) Explain(t *Status) Explanation {
	e := Explanation{Leading: r.cfg.Provider.IsLeader(), Summary: policy.Decision{}.Summary(policy.SummaryContext{}).Headline, Changes: []ReplicaChange{}}
	if t == nil {
		return e
	}
	t.mu.Lock()
	e.Changes = append(e.Changes, t.history...)
	last := t.last
	t.mu.Unlock()
	e.Failures, e.MemoryWait = last.failures, last.memoryWait
	d, sc := last.decision, last.context
	if d.Reason == "" {
		return e
	}
	e.Reason, e.Why, e.Type = d.Reason, d.Explain(), d.Type
	e.Load, e.Stable, e.Panic, e.Target, e.InPanicMode = d.Load, d.Stable, d.Panic, d.Target, d.InPanicMode
	e.Wanted, e.Replicas, e.Started, e.Min, e.Max = d.Wanted, d.Replicas, d.Started, d.Min, d.Max
	m := r.currentSummary(t.Ref, d, sc)
	e.Summary, e.Facts, e.Backlog = m.Headline, m.Facts, d.Backlog
	e.Symptoms = r.currentSymptoms(t.Ref, sc)
	e.StartSeconds = format.RoundToSeconds(d.StartTime).Seconds()
	e.KeptAwake, e.ActivePeers = r.explainAwake(last.awake, d, time.Now())
	e.IdleSeconds = d.Idle.Seconds()
	if !d.Hibernates {
		e.ZeroAfterSeconds = d.IdleAfter.Seconds()
	}
	return e
}
