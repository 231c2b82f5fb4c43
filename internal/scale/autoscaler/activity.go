package autoscaler

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const activityRetentionSeconds = 120

// Activity is the recent load of a function, at all instances of weir and all of its pods.
type Activity struct {
	// Running and Waiting are mean numbers of requests since the previous evaluation.
	Running float32 `json:"running"`
	Waiting float32 `json:"waiting"`
	// Held is how many of Running have a slot, but wait in their pods.
	Held float32 `json:"held,omitempty"`
	// Rejected is the number of requests that weir or a pod rejected in the last two minutes.
	// Attempts that weir retried do not count.
	Rejected int `json:"rejected"`
	// Failures is zero without recent requests.
	Failures Failures `json:"failures,omitzero"`
	// MemoryWait is zero unless requests have waited for memory in the last minute.
	MemoryWait MemoryWait `json:"memoryWait,omitzero"`
	// Backlog is how many async calls are ready to run.
	Backlog int `json:"backlog"`
	// Summary explains the last decision in a plain sentence, and Why has the details.
	Summary string `json:"summary"`
	Why     string `json:"why"`
	fleet.Symptoms
	// Facts are the figures behind Summary, only for the function that was asked for.
	Facts []policy.SummaryRow `json:"facts,omitempty"`
	// Samples has one element for each second, oldest first. Changes, newest first, includes those
	// that the autoscaler has not made. Both are set only for the function that was asked for.
	Samples []ActivitySample `json:"samples,omitempty"`
	Changes []ReplicaChange  `json:"changes,omitempty"`
}

// ActivitySample is the state of a function in one second.
type ActivitySample struct {
	Running  float32 `json:"running"`
	Waiting  float32 `json:"waiting"`
	Rejected int32   `json:"rejected"`
	Replicas int32   `json:"replicas"`
	Held     float32 `json:"held,omitempty"`
}

// activityLog records the Activity of one function.
type activityLog struct {
	// samples has an element only for seconds in which something changed, so that idle functions need
	// little memory.
	samples []timedSample
	changes []ReplicaChange
	// expected is the number of replicas after the last known change.
	expected int
}

type timedSample struct {
	second int64 // Unix time
	ActivitySample
}

// observe records an evaluation. rejected counts requests since the previous one.
func (l *activityLog) observe(now time.Time, d *policy.Demand, rejected float64) {
	s := timedSample{now.Unix(), ActivitySample{float32(d.Running + d.ObservedRunning), float32(d.Waiting + d.Queued), int32(rejected), int32(d.Replicas), float32(d.WaitingInPods())}}
	if len(l.samples) == 0 {
		s.Rejected = 0 // those before the first evaluation may be old
		l.samples, l.expected = []timedSample{s}, d.Replicas
		return
	}
	last := &l.samples[len(l.samples)-1]
	if s.Replicas != last.Replicas && d.Replicas != l.expected {
		why := "changed by a user or another autoscaler"
		if last.Replicas == 0 && now.Sub(d.LastWake) < writeTimeout {
			why = "scaled from zero on request"
		}
		l.addChange(ReplicaChange{At: now, From: int(last.Replicas), To: d.Replicas, Summary: why, Why: why})
	}
	switch {
	case s.second <= last.second:
		s.Rejected += last.Rejected
		last.ActivitySample = s.ActivitySample
	case s.ActivitySample != last.ActivitySample || s.Rejected > 0:
		l.samples = append(l.samples, s)
	}
	for len(l.samples) > 1 && l.samples[1].second <= s.second-activityRetentionSeconds {
		l.samples = l.samples[1:]
	}
}

func (l *activityLog) addChange(c ReplicaChange) {
	l.changes, l.expected = slices.Concat([]ReplicaChange{c}, l.changes[:min(len(l.changes), maxChangeHistory-1)]), c.To
}

func (l *activityLog) snapshot(now time.Time, details bool) (a Activity) {
	first := now.Unix() - activityRetentionSeconds + 1
	for i, s := range l.samples {
		a.Running, a.Waiting, a.Held = s.Running, s.Waiting, s.Held
		if s.second < first {
			s.second, s.Rejected = first, 0
		}
		a.Rejected += int(s.Rejected)
		end := now.Unix() + 1
		if i+1 < len(l.samples) {
			end = min(end, l.samples[i+1].second)
		}
		for ; details && s.second < end; s.second, s.Rejected = s.second+1, 0 {
			a.Samples = append(a.Samples, s.ActivitySample)
		}
	}
	if details {
		a.Changes = l.changes
	}
	return a
}

// Activities returns the Activity of all functions by NAME.NAMESPACE, with samples and changes for the
// one named by details. If this instance is not the leader, it asks the leader.
func (a *Autoscaler) Activities(ctx context.Context, details string) (map[string]Activity, error) {
	if a.cfg.Provider.IsLeader() {
		return a.ownActivities(details), nil
	}
	err := errors.New("no leader is elected")
	for _, address := range a.cfg.Provider.Peers() {
		var all map[string]Activity
		failure := a.peers.getJSON(ctx, address, contract.LeaderActivityPath, url.Values{"details": {details}}.Encode(), &all)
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
	var all map[string]Activity
	if a.cfg.Provider.IsLeader() {
		all = a.ownActivities(r.URL.Query().Get("details"))
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(all) // fails only if the client disconnected
}

func (a *Autoscaler) ownActivities(details string) map[string]Activity {
	a.mu.Lock()
	functions := slices.Collect(maps.Values(a.functions))
	a.mu.Unlock()
	all, now := make(map[string]Activity, len(functions)), time.Now()
	for _, t := range functions {
		name := t.ref.String()
		t.mu.Lock()
		activity, decision, sc := t.activity.snapshot(now, name == details), t.last, t.summaryContext
		activity.Failures, activity.MemoryWait = t.failures, t.memoryWait
		t.mu.Unlock()
		if decision.Reason != "" {
			activity.Why, activity.Backlog = decision.Explain(), decision.Backlog
			m := a.currentSummary(t.ref, decision, sc)
			activity.Summary = m.Headline
			activity.Symptoms = a.currentSymptoms(t.ref, sc)
			if name == details {
				activity.Facts = m.Facts
			}
			all[name] = activity
		}
	}
	return all
}
