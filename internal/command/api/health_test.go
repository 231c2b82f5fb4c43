package api

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
)

func TestHealthNamesTheMostUrgentTrouble(t *testing.T) {
	type symptoms = fleet.Symptoms
	now := time.Now()
	killed := function.Function{OOMKill: function.OOMKill{At: now.Add(-time.Minute)}}
	for name, c := range map[string]struct {
		fn            function.Function
		symptoms      symptoms
		dead, invalid int
		want          string
	}{
		"healthy":           {},
		"no start":          {symptoms: symptoms{Fault: &fleet.Fault{Kind: fleet.FaultCannotStart}, Failing: true}, want: "Cannot start"},
		"a node may come":   {symptoms: symptoms{AwaitsNode: true, ReplicaProblem: "no node"}},
		"old version stays": {fn: function.Function{FailedVersion: function.FailedVersion{Cause: "it exits"}}, symptoms: symptoms{ReplicaProblem: "it exits"}, want: "New version fails"},
		"killed":            {fn: killed, want: "Out of memory"},
		"killed, repaired":  {fn: killed, symptoms: symptoms{RepairedAt: now}},
		"failures":          {symptoms: symptoms{Failing: true}, dead: 3, want: "Failing"},
		"surplus":           {symptoms: symptoms{ReplicaProblem: "surplus"}, want: "Needs attention"},
		"overload":          {symptoms: symptoms{Overloaded: true}, want: "Overloaded"},
		"dead letters":      {dead: 3, invalid: 1, want: "3 dead letters"},
		"typing mistake":    {invalid: 1, want: "Invalid setting"},
	} {
		if got := judgeHealth(&c.fn, c.symptoms, AsyncStatus{Calls: queue.Progress{Dead: c.dead}}, make([]function.InvalidSetting, c.invalid), now); got.Trouble != c.want {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}
