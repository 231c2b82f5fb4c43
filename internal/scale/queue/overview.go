package queue

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/retry"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// RetryStats describes the calls of a function that wait for a retry, in all instances. It is up to two seconds old.
type RetryStats struct {
	// Waiting counts the calls that wait for the time of their next delivery, or are held.
	Waiting int `json:"waiting"`
	// PerSecond is how many retries have started in a second, on average over the last few.
	PerSecond float64 `json:"perSecond"`
	// Slowed says why retries are held, if any are. LastStatus is then that of the last failure.
	Slowed     retry.FailureMode `json:"slowed,omitempty"`
	LastStatus int               `json:"lastStatus,omitempty"`
	// Until is when weir stops waiting for the end of an Outage.
	Until time.Time `json:"until,omitzero"`
}

// laneActivity is what one instance does with the calls of a lane. RetryStats.Waiting is not set.
type laneActivity struct {
	RetryStats
	// Jobs counts the calls that the instance is working on, and Held those that its pacer holds.
	Jobs int `json:"jobs,omitempty"`
	Held int `json:"held,omitempty"`
	// Running are the jobs that have a slot in a pod. EndedPerSecond is the result of its completionRate.
	Running        int     `json:"running,omitempty"`
	EndedPerSecond float64 `json:"endedPerSecond,omitempty"`
	// Stalled is Running while none of these calls ends, and StalledSeconds is then the age of the oldest.
	Stalled        int     `json:"stalled,omitempty"`
	StalledSeconds float64 `json:"stalledSeconds,omitempty"`
	// RanAt is functionQueue.ranAt.
	RanAt int64 `json:"ranAt,omitempty"`
	// Delays is true if a call that it has delayed is not due yet.
	Delays bool `json:"delays,omitempty"`
	// FirstWorks is that of retry.Activity. It is shared because under a rate limit, one instance may get all successes.
	FirstWorks bool `json:"firstWorks,omitempty"`
	// LateSuccessAt is that of retry.Activity too, and is shared for the same reason.
	LateSuccessAt int64 `json:"lateSuccessAt,omitempty"`
	// PolledSince is that of retry.Activity.
	PolledSince time.Time `json:"polledSince,omitzero"`
	// OOMLimits is the result of oomLimits.report.
	OOMLimits map[string]int `json:"oomLimits,omitempty"`
}

// setRetries fills in what the lane's pacer knows.
func (a *laneActivity) setRetries(from retry.Activity) {
	a.RetryStats = RetryStats{PerSecond: from.PerSecond, Slowed: from.Slowed, LastStatus: from.LastStatus, Until: from.Until}
	a.Held = from.Held
	a.Delays = from.Delays
	a.FirstWorks = from.FirstWorks
	a.LateSuccessAt = from.LateSuccessAt
	a.PolledSince = from.PolledSince
}

// activityReport is the notification in which an instance tells the others its activity.
type activityReport struct {
	Instance uint64                        `json:"instance"`
	Lanes    map[storage.Lane]laneActivity `json:"lanes"`
	received time.Time
}

// activityReportTTL is how long the report of an instance counts.
const activityReportTTL = 3 * pollInterval

// peerActivity has the last reports of the other instances. The store knows only how many calls are running or delayed.
type peerActivity struct {
	instance uint64 // this one; random

	mu      sync.Mutex
	reports map[uint64]activityReport
}

// receiveReport stores the activityReport of another instance.
func (q *Queue) receiveReport(text string) {
	r := activityReport{received: time.Now()}
	if json.Unmarshal([]byte(text), &r) != nil || r.Instance == q.peers.instance {
		return
	}
	q.claims.noticePeer(r.Instance, r.received)
	for lane, a := range r.Lanes {
		q.queueOf(lane).ranAt.raise(a.RanAt)
		q.queueOf(lane).pacer.RecordPeerSuccesses(a.FirstWorks, a.LateSuccessAt)
		q.queueOf(lane).pacer.AdoptPolledOutage(a.PolledSince)
		if e := q.queueOf(lane).entry(); e != nil {
			oomLimits{entry: e, now: r.received}.adopt(a.OOMLimits)
		}
	}
	q.peers.mu.Lock()
	defer q.peers.mu.Unlock()
	q.peers.reports[r.Instance] = r
}

// addTo returns the activity of all instances in a lane, given that of this one.
func (p *peerActivity) addTo(sum laneActivity, lane storage.Lane, b storage.Backlog) laneActivity {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.reports, func(_ uint64, r activityReport) bool { return time.Since(r.received) > activityReportTTL })
	for _, r := range p.reports {
		a := r.Lanes[lane]
		sum.Jobs, sum.Held, sum.PerSecond, sum.Delays = sum.Jobs+a.Jobs, sum.Held+a.Held, sum.PerSecond+a.PerSecond, sum.Delays || a.Delays
		sum.Running, sum.EndedPerSecond = sum.Running+a.Running, sum.EndedPerSecond+a.EndedPerSecond
		sum.Stalled, sum.StalledSeconds = sum.Stalled+a.Stalled, max(sum.StalledSeconds, a.StalledSeconds)
		if sum.Slowed == retry.NoFailureMode {
			sum.Slowed, sum.LastStatus, sum.Until = a.Slowed, a.LastStatus, a.Until
		}
	}
	// Delivered items that are not jobs wait for a retry. But the two numbers were read at different moments, so while calls
	// run, their difference counts only if an instance reports a delayed call.
	if sum.Delays || sum.Jobs == 0 {
		sum.Waiting = max(min(sum.Held, b.Items), b.Delivered-sum.Jobs)
	}
	sum.PerSecond = math.Round(100*sum.PerSecond) / 100
	return sum
}

// serve reports whether another instance has the function of a lane that is not empty.
func (p *peerActivity) serve(lane storage.Lane) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.reports {
		if _, ok := r.Lanes[lane]; ok && time.Since(r.received) <= activityReportTTL {
			return true
		}
	}
	return false
}

// Retries describes the calls of a function that wait for a retry.
func (q *Queue) Retries(ref function.Ref) RetryStats {
	f := q.queueOf(storage.LaneOf(ref))
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.retries
}

// shareActivity updates the status of all queues, and sends the report of this instance. jobsBefore were counted before the
// backlogs were read.
func (q *Queue) shareActivity(backlogs map[storage.Lane]storage.Backlog, jobsBefore map[storage.Lane]int) {
	q.uptime.recordPoll(time.Now(), q.cfg.MaxAge)
	own, jobs := map[storage.Lane]laneActivity{}, q.jobs.countByLane()
	for lane := range backlogs {
		f := q.queueOf(lane)
		if e := f.entry(); e != nil {
			a := laneActivity{Jobs: max(jobsBefore[lane], jobs[lane]), Running: f.running(), EndedPerSecond: f.endedPerSecond(), RanAt: f.pollRanAt()}
			if age := f.concurrency.StalledFor(time.Now()); age > 0 {
				a.Stalled, a.StalledSeconds = a.Running, math.Floor(age.Seconds())
			}
			a.setRetries(f.pacer.Activity(time.Now(), &e.Function().Spec.Retry))
			a.OOMLimits = oomLimits{entry: e, now: time.Now()}.report()
			own[lane] = a
		}
	}
	for _, f := range q.allQueues() {
		var sum laneActivity
		if b := backlogs[f.lane]; b.Items > 0 {
			sum = q.peers.addTo(own[f.lane], f.lane, b)
		}
		f.inSlotElsewhere.Store(int64(max(0, sum.Running-own[f.lane].Running)))
		f.setStatus(sum.RetryStats, progressOf(backlogs[f.lane].Items, sum))
	}
	if _, instances := q.instanceRank(); instances > 1 && len(own) > 0 {
		if text, err := json.Marshal(activityReport{Instance: q.peers.instance, Lanes: own}); err == nil {
			_ = q.cfg.Store.Notify(append([]byte{notifyActivity}, text...)) // the next one follows soon
		}
	}
}

// explainDelay adds to the reason of a call whose retry is overdue. The result is only shown, and never stored.
func (r RetryStats) explainDelay(reason string) string {
	switch r.Slowed {
	case retry.RateLimited:
		return fmt.Sprintf("%s; it waits for its turn, because many calls fail and retries are slowed to %g a second", reason, r.PerSecond)
	case retry.Outage:
		return fmt.Sprintf("%s; it waits until another call succeeds, but not beyond %s", reason, r.Until.UTC().Format(time.RFC3339))
	}
	return reason
}
