package autoscaler

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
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
	Failures Failures `json:"failures,omitzero"`
	// MemoryWait is zero unless requests have waited for memory in the last minute.
	MemoryWait MemoryWait `json:"memoryWait,omitzero"`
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

// explainTimeout is short because clients poll a function's description while they deploy it.
const explainTimeout = time.Second

// Explain returns the function's Explanation. If this instance is not the leader, it asks the leader.
func (a *Autoscaler) Explain(ref function.Ref) Explanation {
	if a.cfg.Provider.IsLeader() {
		return a.ownExplanation(ref)
	}
	if e, ok := a.leadersExplanation(ref); ok {
		e.Leading = false
		return e
	}
	e := Explanation{Why: "the load and the last decision are unknown because no leader responds; try again in a few seconds", Changes: []ReplicaChange{}}
	e.Summary = "the last decision is unknown because no leader responds"
	if entry := a.cfg.Fleet.Get(ref); entry != nil {
		e.Replicas, e.Started = entry.Function().Replicas, entry.StartedPodCount()
	}
	return e
}

// leadersExplanation asks all peers at once, so that one that hangs does not delay the leader's response.
func (a *Autoscaler) leadersExplanation(ref function.Ref) (Explanation, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), explainTimeout)
	defer cancel()
	query := url.Values{"name": {ref.Name}, "namespace": {ref.Namespace}}.Encode()
	addresses := a.cfg.Provider.Peers()
	responses := make(chan Explanation, len(addresses))
	for _, address := range addresses {
		go func() {
			var e Explanation
			if a.peers.getJSON(ctx, address, contract.LeaderExplanationPath, query, &e) != nil {
				e.Leading = false
			}
			responses <- e
		}()
	}
	for range addresses {
		if e := <-responses; e.Leading {
			return e, true
		}
	}
	return Explanation{}, false
}

func (a *Autoscaler) ownExplanation(ref function.Ref) Explanation {
	a.mu.Lock()
	t := a.functions[ref]
	a.mu.Unlock()
	e := Explanation{Leading: a.cfg.Provider.IsLeader(), Summary: policy.Decision{}.Summary(policy.SummaryContext{}).Headline, Changes: []ReplicaChange{}}
	if t == nil {
		return e
	}
	t.mu.Lock()
	for _, change := range slices.Backward(t.history) {
		e.Changes = append(e.Changes, change)
	}
	e.Failures, e.MemoryWait = t.failures, t.memoryWait
	d, awake, sc := t.last, t.awakeReasons, t.summaryContext
	t.mu.Unlock()
	if d.Reason == "" {
		return e
	}
	e.Reason, e.Why, e.Type = d.Reason, d.Explain(), d.Type
	e.Load, e.Stable, e.Panic, e.Target, e.InPanicMode = d.Load, d.Stable, d.Panic, d.Target, d.InPanicMode
	e.Wanted, e.Replicas, e.Started, e.Min, e.Max = d.Wanted, d.Replicas, d.Started, d.Min, d.Max
	m := a.currentSummary(ref, d, sc)
	e.Summary, e.Facts, e.Backlog = m.Headline, m.Facts, d.Backlog
	e.Symptoms = a.currentSymptoms(ref, sc)
	e.StartSeconds = format.RoundToSeconds(d.StartTime).Seconds()
	e.KeptAwake, e.ActivePeers = a.explainAwake(awake, d, time.Now())
	e.IdleSeconds = d.Idle.Seconds()
	if !d.Hibernates {
		e.ZeroAfterSeconds = d.IdleAfter.Seconds()
	}
	return e
}

// ServeExplanation serves this instance's own Explanation of a function to the other instances of weir.
func (a *Autoscaler) ServeExplanation(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	e := a.ownExplanation(function.Ref{Name: q.Get("name"), Namespace: q.Get("namespace")})
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(e) // fails only if the client disconnected
}
