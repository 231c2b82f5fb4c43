package autoscaler

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// podsIn returns a pod for each letter: serving, loading, failed, crashed, restarted after a crash, without a node,
// gated, or unseen by the scheduler.
func podsIn(states string) []*fleet.Pod {
	f, fn := fleet.New(fleet.Config{}), &function.Function{Ref: function.Ref{Name: "f", Namespace: "ns"}}
	for i, state := range states {
		p := function.Pod{Name: fmt.Sprint(i), UID: fmt.Sprint(i)}
		switch state {
		case 'f':
			p.Failure = "ImagePullBackOff"
		case 'c':
			p.Failure = "CrashLoopBackOff"
			p.LastExit = "exit code 1"
		case 'r':
			p.LastExit = "exit code 1"
		case 'n':
			p.Reason = function.ReasonUnschedulable
			p.Unscheduled = true
		case 'g':
			p.Reason = "SchedulingGated"
			p.Unscheduled = true
		case 'u':
			p.Unscheduled = true
		}
		fn.Pods = append(fn.Pods, p)
	}
	f.Put(fn)
	pods := f.Get(fn.Ref).Pods()
	for i, p := range pods {
		if states[i] == 's' {
			p.SetStatus(fleet.PodStatus{State: fleet.PodStarted})
		}
	}
	return pods
}

func TestWhenNoPodCanStart(t *testing.T) {
	// Each word has the pods of one evaluation. These are 40 minutes apart.
	for name, c := range map[string]struct {
		steps string
		want  bool
	}{
		"the only pod fails":              {"l f", true},
		"its next attempt":                {"c r", true},
		"its image has come":              {"f l", false},
		"one crash":                       {"l r", false},
		"that attempt works":              {"c r s", false},
		"others still load":               {"lll ffl", false},
		"all have failed at some time":    {"cl rf", true},
		"one bad node, and others coming": {"fnn", false},
		"further nodes would not help":    {"ffn", true},
		"a new pod gets its chance":       {"ff ffl", false},
		"a request has killed the pod":    {"s f", false},
		"its successors fail, and go":     {"s fff f", true},
		"a pod hangs":                     {"l l l", true},
		"a gate holds it back":            {"g g g l", false},
		"the scheduler has not decided":   {"u n n l", false},
		"a node takes long":               {"n n n l", false},
	} {
		var s startFailures
		now, got := time.Now(), false
		for step := range strings.FieldsSeq(c.steps) {
			now = now.Add(40 * time.Minute)
			got = s.observe(now, podsIn(step), time.Hour)
		}
		if got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestPodThatCrashesAtFirstMayStillStart(t *testing.T) {
	var s startFailures
	f := fleet.New(fleet.Config{})
	began := time.Now()
	// Each attempt ends after two seconds, except the last. Kubernetes doubles the wait between them.
	stalls := func(second int, attempts ...int) bool {
		p := function.Pod{Name: "a", UID: "a", LastExit: "exit code 1", Failure: "CrashLoopBackOff"}
		for i, start := range attempts {
			isLast := i == len(attempts)-1
			if second >= start && (isLast || second < start+2) {
				p.Failure = ""
				p.RunningSince = began.Add(time.Duration(start) * time.Second)
			}
		}
		fn := &function.Function{Ref: function.Ref{Name: "f", Namespace: "ns"}, Pods: []function.Pod{p}}
		f.Put(fn)
		return s.observe(began.Add(time.Duration(second)*time.Second), f.Get(fn.Ref).Pods(), time.Hour)
	}
	for second := range 300 {
		if stalls(second, 0, 15) {
			t.Fatalf("a pod that loads after two crashes has failed at second %d", second)
		}
	}
	s = startFailures{}
	for second := range 300 {
		got := stalls(second, 0, 15, 37, 80, 160)
		if want := second >= 62 && second < 170; got != want {
			t.Fatalf("at second %d of a pod that keeps crashing, and then loads: %v", second, got)
		}
	}
}

func TestCallsKeepNoPodsOfAVersionPastItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 0)
		c.fn.FailedVersion = function.FailedVersion{Cause: "ProgressDeadlineExceeded", Deadline: 10 * time.Minute}
		c.change = func(p *function.Pod) *fleet.PodStatus {
			p.Ready = false
			return &fleet.PodStatus{Kind: fleet.KindWatchdog, State: fleet.PodStarting}
		}
		c.setReplicas(1)
		c.setBacklog(10_000)
		c.run(func(*Autoscaler) {
			wait(9 * time.Minute)
			if n := c.replicas(); n != c.fn.Spec.Max {
				t.Errorf("%d replicas before the deadline", n)
			}
			wait(2 * time.Minute)
			if n := c.replicas(); n != 1 {
				t.Errorf("%d replicas after the deadline", n)
			}
		})
	})
}

func TestPodStaysWhileItsStartupProbeAllowsIt(t *testing.T) {
	for name, version := range map[string]function.FailedVersion{
		"no new version":          {},
		"it has crashed at first": {Cause: "Error, exit code 1", Deadline: 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			spec := capacitySpec()
			spec.ScaleToZero = true
			spec.ZeroAfter = time.Minute
			c := newCluster(t, spec, 0)
			c.fn.FailedVersion = version
			deadline := time.Now().Add(90 * time.Minute)
			c.change = func(p *function.Pod) *fleet.PodStatus {
				p.Ready = false
				p.StartupDeadline = deadline
				return &fleet.PodStatus{Kind: fleet.KindWatchdog, State: fleet.PodStarting}
			}
			c.setReplicas(1)
			c.run(func(*Autoscaler) {
				wait(89 * time.Minute)
				if c.replicas() != 1 {
					t.Errorf("%s: wrote %q while the probe allows the start", name, c.written())
				}
				wait(2 * time.Minute)
				if c.replicas() != 0 {
					t.Errorf("%s: the pod stays after its probe has failed", name)
				}
			})
		})
	}
}

func TestAbandonedRequestsCountInPodsThatCompleteThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 2)
		measure := c.measurer()
		c.setLoad(1)
		for _, counters := range c.pods {
			counters.Abandoned = 1
		}
		if d := measure(fleet.Demand{}); d.Abandoned != 2 {
			t.Errorf("%v requests of two silent pods are left out", d.Abandoned)
		}
		c.pods["f-0"].AbandonedCompleted = 1
		if d := measure(fleet.Demand{}); d.Abandoned != 0 {
			t.Errorf("%v requests are left out, although a pod has completed one", d.Abandoned)
		}
	})
}
