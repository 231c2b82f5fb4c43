package autoscaler

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/report"
)

// Only the leader knows the load and the decisions, so the other instances of weir ask it.

// explainTimeout is short because clients poll a function's description while they deploy it.
const explainTimeout = time.Second

// Explain returns the function's Explanation. If this instance is not the leader, it asks the leader.
func (a *Autoscaler) Explain(ref function.Ref) report.Explanation {
	if a.cfg.Provider.IsLeader() {
		return a.ownExplanation(ref)
	}
	if e, ok := a.leadersExplanation(ref); ok {
		e.Leading = false
		return e
	}
	e := report.Explanation{Why: "the load and the last decision are unknown because no leader responds; try again in a few seconds", Changes: []report.ReplicaChange{}}
	e.Summary = "the last decision is unknown because no leader responds"
	if entry := a.cfg.Fleet.Get(ref); entry != nil {
		e.Replicas, e.Started = entry.Function().Replicas, entry.StartedPodCount()
	}
	return e
}

// leadersExplanation asks all peers at once, so that one that hangs does not delay the leader's response.
func (a *Autoscaler) leadersExplanation(ref function.Ref) (report.Explanation, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), explainTimeout)
	defer cancel()
	query := url.Values{"name": {ref.Name}, "namespace": {ref.Namespace}}.Encode()
	addresses := a.cfg.Provider.Peers()
	responses := make(chan report.Explanation, len(addresses))
	for _, address := range addresses {
		go func() {
			var e report.Explanation
			if a.peers.GetJSON(ctx, address, contract.LeaderExplanationPath, query, &e) != nil {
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
	return report.Explanation{}, false
}

// ServeExplanation serves this instance's own Explanation of a function to the other instances of weir.
func (a *Autoscaler) ServeExplanation(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	e := a.ownExplanation(function.Ref{Name: q.Get("name"), Namespace: q.Get("namespace")})
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(e) // fails only if the client disconnected
}

// Activities returns the Activity of all functions by NAME.NAMESPACE, with samples and changes for the
// one named by details. If this instance is not the leader, it asks the leader.
func (a *Autoscaler) Activities(ctx context.Context, details string) (map[string]report.Activity, error) {
	if a.cfg.Provider.IsLeader() {
		return a.reporter.Activities(details), nil
	}
	err := errors.New("no leader is elected")
	for _, address := range a.cfg.Provider.Peers() {
		var all map[string]report.Activity
		failure := a.peers.GetJSON(ctx, address, contract.LeaderActivityPath, url.Values{"details": {details}}.Encode(), &all)
		if failure != nil {
			err = fmt.Errorf("the instance of weir at %s does not respond: %w", address, failure)
		} else if all != nil {
			return all, nil
		}
	}
	return nil, err
}

// ServeActivities serves Activities to other instances of weir. The response is null unless this one is the
// leader.
func (a *Autoscaler) ServeActivities(w http.ResponseWriter, r *http.Request) {
	var all map[string]report.Activity
	if a.cfg.Provider.IsLeader() {
		all = a.reporter.Activities(r.URL.Query().Get("details"))
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(all) // fails only if the client disconnected
}

func (a *Autoscaler) ownExplanation(ref function.Ref) report.Explanation {
	a.mu.Lock()
	t := a.functions[ref]
	a.mu.Unlock()
	if t == nil {
		return a.reporter.Explain(nil)
	}
	return a.reporter.Explain(&t.status)
}
