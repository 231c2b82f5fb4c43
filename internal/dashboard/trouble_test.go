package dashboard

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

func TestOnlyFunctionsInTroubleAreMarked(t *testing.T) {
	type activity = autoscaler.Activity
	now := time.Now()
	for name, c := range map[string]struct {
		notStarted string
		ready      int // of at most two
		fn         function.Function
		activity   *activity
		want       string
	}{
		"no leader":      {},
		"idle":           {activity: &activity{}},
		"normal start":   {notStarted: "ContainerCreating, PodInitializing", activity: &activity{Waiting: 9}},
		"growing":        {ready: 1, activity: &activity{Waiting: 9}},
		"batch":          {ready: 2, activity: &activity{Waiting: 9, Backlog: 500}},
		"rare failures":  {activity: &activity{Failures: autoscaler.Failures{Share: 0.01}}},
		"wrong image":    {notStarted: "Unschedulable, ImagePullBackOff", want: "Replica down"},
		"no node":        {notStarted: "Unschedulable", activity: &activity{ReplicaProblem: "no node"}, want: "Waiting for a node"},
		"killed":         {fn: function.Function{OOMKill: function.OOMKill{At: now}}, want: "Out of memory"},
		"failures":       {activity: &activity{Failures: autoscaler.Failures{Share: 0.5}}, want: "Failing"},
		"surplus":        {notStarted: "ContainerCreating", activity: &activity{ReplicaProblem: "surplus"}, want: "Needs attention"},
		"at the maximum": {ready: 2, activity: &activity{Waiting: 9}, want: "Overloaded"},
		"rejections":     {activity: &activity{Rejected: 1}, want: "Overloaded"},
		"typing mistake": {fn: function.Function{InvalidSettings: make([]function.InvalidSetting, 1)}, want: "Invalid setting"},
	} {
		row := functionRow{Ready: c.ready, Max: 2, Activity: c.activity}
		if got := troubleOf(&row, &c.fn, c.notStarted, now); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
