package queue

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// The gateway keeps each pod's fleet.OOMLimit. The queue raises these limits as calls end, shares them between the instances,
// and tells the autoscaler and the user about them.

// oomLimits are the limits of a function's pods at one moment.
type oomLimits struct {
	entry *fleet.Entry
	now   time.Time
}

// all yields the pods that have a limit.
func (o oomLimits) all(yield func(*fleet.Pod, *fleet.OOMLimit) bool) {
	for _, p := range o.entry.Pods() {
		if l := p.OOMLimit(o.now); l != nil && p.State() != fleet.PodStopping && !yield(p, l) {
			return
		}
	}
}

// lowest returns the pod with the lowest limit, or nil if none has one.
func (o oomLimits) lowest() (pod *fleet.Pod, calls int) {
	for p, l := range o.all {
		if n := l.Calls(o.now); pod == nil || n < calls {
			pod = p
			calls = n
		}
	}
	return pod, calls
}

// meanCalls returns how many calls the pods get on average, or 0 if none has a limit. A pod that waits for its restart counts too.
func (o oomLimits) meanCalls() int {
	if p, _ := o.lowest(); p == nil {
		return 0
	}
	calls, pods := 0, 0
	for _, p := range o.entry.Pods() {
		if l := p.OOMLimit(o.now); l != nil {
			calls += l.Calls(o.now)
			pods++
		} else if p.State() == fleet.PodStarted {
			usual, _ := p.CallLimit()
			calls += usual
			pods++
		}
	}
	return calls / max(1, pods)
}

// explain returns the text of HoldOOMKill.
func (o oomLimits) explain() string {
	p, calls := o.lowest()
	if p == nil {
		return ""
	}
	remedy := "set max_inflight to the number that fits"
	switch limit := p.ConcurrencyLimit(); {
	case p.Status().Kind == fleet.KindNoWatchdog:
		remedy = "set weir/concurrency to the number that fits"
	case limit > 0:
		remedy = fmt.Sprintf("lower max_inflight from %d", limit)
	}
	return fmt.Sprintf("to %d at once in pod %s, because it has run out of memory (OOM kill); raise its memory limit, or %s", calls, p.Info().Name, remedy)
}

// report returns the limits by the UID of their pods, for the other instances. A pod's one call belongs to a single
// instance, so the others would not notice when it may get more.
func (o oomLimits) report() (calls map[string]int) {
	for _, p := range o.entry.Pods() {
		// A limit that has just ended here must end in the others too.
		if raised := p.RaisedOOMLimit(); raised > 0 {
			if calls == nil {
				calls = map[string]int{}
			}
			calls[p.Info().UID] = raised
		}
	}
	return calls
}

// adopt begins or raises the limits to those that another instance has reported.
func (o oomLimits) adopt(calls map[string]int) {
	for _, p := range o.entry.Pods() {
		p.AdoptOOMLimit(o.now, calls[p.Info().UID])
	}
}

// countForOOMLimit counts a call that the pod with this UID has finished, and doubles the pod's limit when that is due.
func (q *Queue) countForOOMLimit(e *fleet.Entry, uid string) {
	if e.Function().OOMKill.At.IsZero() {
		return
	}
	now := time.Now()
	_, instances := q.instanceRank()
	if e.Function().Spec.AsyncRate.IsSet() { // see isRateKeptElsewhere
		instances = 1
	}
	for p, l := range (oomLimits{entry: e, now: now}).all {
		if p.Info().UID == uid && l.CountEnded(now, instances) {
			calls := l.Calls(now)
			q.goroutines.Go(func() { q.doubleOOMLimit(p, l, calls) })
		}
	}
}

func (q *Queue) doubleOOMLimit(p *fleet.Pod, l *fleet.OOMLimit, calls int) {
	var peak oomlimit.Peak
	if q.cfg.ReadMemoryPeak != nil && p.Status().Kind == fleet.KindWatchdog {
		peak = q.cfg.ReadMemoryPeak(q.fetchCtx, p)
	}
	l.DoubleIfRoom(time.Now(), calls, peak)
}
