package measure

import (
	"fmt"
	"strings"
	"testing"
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
