package report

import (
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	activityRetentionSeconds = 120
	// maxWakeTime is how long after a gateway's wake-up its replica may appear.
	maxWakeTime = 10 * time.Second
)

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
	Failures measure.Failures `json:"failures,omitzero"`
	// MemoryWait is zero unless requests have waited for memory in the last minute.
	MemoryWait measure.MemoryWait `json:"memoryWait,omitzero"`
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
		if last.Replicas == 0 && now.Sub(d.LastWake) < maxWakeTime {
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
	l.changes = withLatestChange(l.changes, c)
	l.expected = c.To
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

// Activities returns the Activity of all functions by NAME.NAMESPACE, with samples and changes for the one named by details.
func (r *Reporter) Activities(details string) map[string]Activity {
	all, now := map[string]Activity{}, time.Now()
	for _, t := range r.cfg.Functions() {
		name := t.Ref.String()
		t.mu.Lock()
		activity, last := t.activity.snapshot(now, name == details), t.last
		t.mu.Unlock()
		if last.decision.Reason == "" {
			continue
		}
		m := r.currentSummary(t.Ref, last.decision, last.context)
		activity.Summary, activity.Why = m.Headline, last.decision.Explain()
		activity.Failures, activity.MemoryWait = last.failures, last.memoryWait
		activity.Backlog = last.decision.Backlog
		activity.Symptoms = r.currentSymptoms(t.Ref, last.context)
		if name == details {
			activity.Facts = m.Facts
		}
		all[name] = activity
	}
	return all
}
