package autoscaler

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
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
			c.scale = func(context.Context, int, string) error { return function.ErrConflict } // only the steps change the pods
			a := New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler)})
			for i, step := range steps {
				c.enter(step)
				var got fleet.FaultKind
				for end := time.Now().Add(step.lasts); !time.Now().After(end); time.Sleep(TickInterval) {
					got = ""
					a.EvaluateAndWait(t.Context(), c.entry(), true)
					if fault := explain(a, c).Symptoms.Fault; fault != nil {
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
