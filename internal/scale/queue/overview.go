package queue

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// RetryStats describes the calls of a function that wait for a retry, in all instances. It is up to two seconds old.
type RetryStats struct {
	// Waiting counts the calls that wait for the time of their next delivery, or are held.
	Waiting int `json:"waiting"`
	// PerSecond is how many retries have started in a second, on average over the last few.
	PerSecond float64 `json:"perSecond"`
	// Slowed says why retries are held, if any are. LastStatus is then that of the last failure.
	Slowed     FailureMode `json:"slowed,omitempty"`
	LastStatus int         `json:"lastStatus,omitempty"`
	// Until is when weir stops waiting for the end of an Outage.
	Until time.Time `json:"until,omitzero"`
}

// laneActivity is what one instance does with the calls of a lane. Retries.Waiting is not set.
type laneActivity struct {
	RetryStats
	// Jobs are the calls that it has fetched and not returned. Held are those of its pacer.
	Jobs int `json:"jobs,omitempty"`
	Held int `json:"held,omitempty"`
	// Running are the jobs that have a slot in a pod. EndedPerSecond is the result of its completionRate.
	Running        int     `json:"running,omitempty"`
	EndedPerSecond float64 `json:"endedPerSecond,omitempty"`
	// Delays is true if a call that it has delayed is not due yet.
	Delays bool `json:"delays,omitempty"`
	// FirstWorks is that of its outcomes. Under a limit, one instance may have had all successes.
	FirstWorks bool `json:"firstWorks,omitempty"`
}

// activityReport is the notification in which an instance tells the others its activity.
type activityReport struct {
	Instance uint64                `json:"instance"`
	Lanes    map[Lane]laneActivity `json:"lanes"`
	received time.Time
}

// activityReportTTL is how long the report of an instance counts.
const activityReportTTL = 3 * pollInterval

// clusterActivity adds up the activity of all instances. The store knows only how many calls are running or delayed.
type clusterActivity struct {
	instance uint64 // random

	mu      sync.Mutex
	others  map[uint64]activityReport
	retries map[Lane]RetryStats
	// progress has no dead letters, because lanes without items have them too.
	progress map[Lane]Progress
	dead     map[Lane]int
	rates    map[Lane]*completionRate
}

// receiveReport takes the report of any instance.
func (q *Queue) receiveReport(text string) {
	o, r := &q.overview, activityReport{received: time.Now()}
	if json.Unmarshal([]byte(text), &r) != nil || r.Instance == o.instance {
		return
	}
	for lane, a := range r.Lanes {
		if ref, _ := RefOf(lane); a.FirstWorks && q.canDeliver(lane) {
			q.pacerOf(ref).recordPeerSuccess()
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.others[r.Instance] = r
}

// update calculates the Retries and the Progress of all lanes.
func (o *clusterActivity) update(backlogs map[Lane]Backlog, own map[Lane]laneActivity) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.others, func(_ uint64, r activityReport) bool { return time.Since(r.received) > activityReportTTL })
	maps.DeleteFunc(o.rates, func(lane Lane, _ *completionRate) bool { return backlogs[lane].Items == 0 })
	clear(o.retries)
	clear(o.progress)
	for lane, b := range backlogs {
		sum := own[lane]
		for _, r := range o.others {
			a := r.Lanes[lane]
			sum.Jobs, sum.Held, sum.PerSecond, sum.Delays = sum.Jobs+a.Jobs, sum.Held+a.Held, sum.PerSecond+a.PerSecond, sum.Delays || a.Delays
			sum.Running, sum.EndedPerSecond = sum.Running+a.Running, sum.EndedPerSecond+a.EndedPerSecond
			if sum.Slowed == noFailureMode {
				sum.Slowed, sum.LastStatus, sum.Until = a.Slowed, a.LastStatus, a.Until
			}
		}
		// The numbers are of different moments, so while calls run, a difference alone is no sign of a delayed one.
		if sum.Delays || sum.Jobs == 0 {
			sum.Waiting = max(min(sum.Held, b.Items), b.Delivered-sum.Jobs)
		}
		sum.PerSecond = math.Round(100*sum.PerSecond) / 100
		o.retries[lane], o.progress[lane] = sum.RetryStats, progressOf(b.Items, sum)
	}
}

// Retries describes the calls of a function that wait for a retry.
func (q *Queue) Retries(ref function.Ref) RetryStats {
	q.overview.mu.Lock()
	defer q.overview.mu.Unlock()
	return q.overview.retries[LaneOf(ref)]
}

// jobsByLane counts the jobs of this instance.
func (q *Queue) jobsByLane() map[Lane]int {
	q.mu.Lock()
	defer q.mu.Unlock()
	counts := map[Lane]int{}
	for _, j := range q.jobs {
		counts[j.lane]++
	}
	return counts
}

// runningCount counts the jobs of this instance that have a slot in a pod.
func (q *Queue) runningCount(lane Lane) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w := q.workers[lane]; w != nil {
		return max(0, int(w.inflight.Load()))
	}
	return 0
}

// updateClusterActivity takes the backlogs, and the result of jobsByLane from before they were read.
func (q *Queue) updateClusterActivity(backlogs map[Lane]Backlog, jobsBefore map[Lane]int) {
	own, jobs := map[Lane]laneActivity{}, q.jobsByLane()
	for lane := range backlogs {
		ref, _ := RefOf(lane)
		if e := q.cfg.Fleet.Get(ref); e != nil {
			a := laneActivity{Jobs: max(jobsBefore[lane], jobs[lane]), Running: q.runningCount(lane), EndedPerSecond: q.overview.measureRate(lane)}
			q.pacerOf(ref).fillActivity(time.Now(), &e.Function().Spec.Retry, &a)
			own[lane] = a
		}
	}
	q.overview.update(backlogs, own)
	if _, instances := q.instanceRank(); instances > 1 && len(own) > 0 {
		if text, err := json.Marshal(activityReport{Instance: q.overview.instance, Lanes: own}); err == nil {
			_ = q.cfg.Store.Notify(append([]byte{notifyActivity}, text...)) // the next one follows soon
		}
	}
}

// explainDelay adds to the reason of a call whose retry is overdue. The result is only shown, and never stored.
func (r RetryStats) explainDelay(reason string) string {
	switch r.Slowed {
	case RateLimited:
		return fmt.Sprintf("%s; it waits for its turn, because many calls fail and retries are slowed to %g a second", reason, r.PerSecond)
	case Outage:
		return fmt.Sprintf("%s; it waits until another call succeeds, but not beyond %s", reason, r.Until.UTC().Format(time.RFC3339))
	}
	return reason
}
