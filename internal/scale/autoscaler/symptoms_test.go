package autoscaler

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// podStep is a state of a function's only pod, as Kubernetes reports it, and the Fault after it has lasted for a while.
type podStep struct {
	pod         function.Pod
	ready, zero bool
	revision    string
	lasts       time.Duration
	want        fleet.FaultKind
}

func TestFaultLastsUntilAReplicaWorks(t *testing.T) {
	loop := function.CrashLoop{Seconds: 8, Listened: true}
	looping := function.Pod{UID: "third", LastExit: "Error, exit code 1", CrashLoop: loop}
	noImage := function.Pod{Reason: "ImagePullBackOff", Failure: "ImagePullBackOff", Pending: true}
	noNode := function.Pod{Reason: function.ReasonUnschedulable, Pending: true}
	for name, steps := range map[string][]podStep{
		"slow start": {{pod: function.Pod{Reason: "ContainerCreating", Pending: true}, lasts: time.Hour}, {lasts: 9 * time.Minute}, {ready: true}},
		"no start":   {{lasts: 11 * time.Minute, want: fleet.FaultNotReady}, {ready: true}},
		"one crash":  {{ready: true}, {pod: function.Pod{Reason: "Error", LastExit: "Error, exit code 1"}}, {ready: true}},
		"crash loop": {
			{pod: looping, want: fleet.FaultCrashes}, {pod: looping, ready: true, lasts: 10 * time.Second, want: fleet.FaultCrashes},
			{pod: looping, ready: true, lasts: 20 * time.Second}, {pod: looping},
		},
		"woken after a failure":  {{pod: noImage, want: fleet.FaultCannotStart}, {zero: true, want: fleet.FaultCannotStart}, {want: fleet.FaultCannotStart}, {ready: true}},
		"repaired while at zero": {{pod: noImage, want: fleet.FaultCannotStart}, {zero: true, want: fleet.FaultCannotStart}, {zero: true, revision: "2"}},
		"late volume":            {{pod: function.Pod{Reason: "FailedMount", Pending: true}, want: fleet.FaultDown}, {}},
		"new node":               {{pod: noNode, lasts: 3 * time.Minute}, {ready: true}},
		"no node":                {{pod: noNode, lasts: 11 * time.Minute, want: fleet.FaultNoNode}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 0)
			var log symptomLog
			for i, step := range steps {
				c.enter(step)
				var got fleet.FaultKind
				for end := time.Now().Add(step.lasts); !time.Now().After(end); time.Sleep(TickInterval) {
					got = ""
					collector := demandCollector{now: time.Now(), fn: c.entry().Function(), pods: c.entry().Pods()}
					if fault := log.observe(&collector, Failures{}, faultSummary{}).Fault; fault != nil {
						got = fault.Kind
					}
				}
				if got != step.want {
					t.Errorf("%s, step %d: got %q, want %q", name, i, got, step.want)
				}
			}
		})
	}
}

func (c *cluster) enter(step podStep) {
	c.fn.Revision = step.revision
	c.change = func(p *function.Pod) *fleet.PodStatus {
		name := p.Name
		*p = step.pod
		p.Name = name
		p.Created = time.Now()
		if !p.Pending {
			p.RunningSince = time.Now()
		}
		if step.ready {
			return nil
		}
		return &fleet.PodStatus{State: fleet.PodStarting}
	}
	if step.zero {
		c.setReplicas(0)
	} else {
		c.setReplicas(1)
	}
}

func TestSummaryAtZeroNamesAFailedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 0)
		c.enter(podStep{pod: function.Pod{Reason: "ErrImagePull", Message: "no such tag", Failure: "ErrImagePull"}})
		c.run(func(a *Autoscaler) {
			wait(2 * TickInterval)
			c.setReplicas(0)
			wait(2 * TickInterval)
			e := explain(a, c)
			if fault := e.Symptoms.Fault; fault == nil || fault.Text != "f-0: no such tag" || !strings.HasPrefix(e.Summary, "the last start has failed") {
				t.Errorf("got %q and %+v", e.Summary, fault)
			}
		})
	})
}

func TestWhenFailuresAreOver(t *testing.T) {
	now := time.Now()
	for name, c := range map[string]struct {
		outcomes      string // a request each: x has failed, o has succeeded, and the client of - has left
		ago, repaired time.Duration
		want          bool
	}{
		"idle since":            {outcomes: "xx", ago: 30 * time.Minute, want: true},
		"a client has left":     {outcomes: "x-", want: true},
		"rare":                  {outcomes: strings.Repeat("o", 30) + "x"},
		"a few successes":       {outcomes: "xxxo", want: true},
		"a few, a minute ago":   {outcomes: "xxxo", ago: time.Minute},
		"as many successes":     {outcomes: "xxoo"},
		"repaired since":        {outcomes: "xx", ago: time.Minute, repaired: time.Second},
		"failed after a repair": {outcomes: "xx", ago: time.Second, repaired: time.Minute, want: true},
	} {
		var log fleet.FailureLog
		for _, outcome := range c.outcomes {
			if outcome == '-' {
				log.AddUnanswered(now.Add(-c.ago), 0)
			} else {
				log.Add(now.Add(-c.ago), 1, strings.Count(string(outcome), "x"))
			}
		}
		var repairedAt time.Time
		if c.repaired > 0 {
			repairedAt = now.Add(-c.repaired)
		}
		failures := mergeFailures(now, []gatewayDemand{{demand: &fleet.Demand{Failures: log.Read()}}}, fleet.Failures{})
		if got := failures.areOngoing(now, repairedAt); got != c.want {
			t.Errorf("%s: got %t for %+v", name, got, failures)
		}
	}
}

func TestOnlyReplicasThatServeAreOverloaded(t *testing.T) {
	for name, c := range map[string]struct {
		demand   policy.Demand
		rejected float64
		seconds  int
		want     bool
	}{
		"at the maximum":  {demand: policy.Demand{Started: 2, Running: 4, Waiting: 9}, seconds: 10, want: true},
		"a burst":         {demand: policy.Demand{Started: 2, Running: 4, Waiting: 9}, seconds: 3},
		"growing":         {demand: policy.Demand{Started: 1, Running: 2, Waiting: 9}, seconds: 10},
		"a batch":         {demand: policy.Demand{Started: 2, Running: 4, Waiting: 9, Backlog: 500}, seconds: 10},
		"a slow wake-up":  {demand: policy.Demand{Started: 2, Waiting: 9}, seconds: 10},
		"rejections":      {demand: policy.Demand{Started: 1}, rejected: 1, seconds: 2, want: true},
		"no replica, 503": {rejected: 1, seconds: 2},
	} {
		var log symptomLog
		var got bool
		for i := range c.seconds {
			got = log.observeLoad(time.Unix(int64(i+1), 0), &c.demand, 2, c.rejected)
		}
		if got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestHandlerThatKeepsRestartingIsAFault(t *testing.T) {
	var log faultLog
	start := time.Now()
	hasFault := func(after time.Duration) bool {
		now := start.Add(after)
		return log.update(now, new(function.Function), nil, nil).handlerFault(now, time.Time{}) != nil
	}
	log.add(1, crash{at: start, inPlace: true})
	if hasFault(0) {
		t.Error("one crash is a fault")
	}
	log.add(1, crash{at: start.Add(20 * time.Second), inPlace: true})
	if !hasFault(40*time.Second) || hasFault(2*time.Minute) {
		t.Error("two crashes are not a fault for a minute")
	}
}
