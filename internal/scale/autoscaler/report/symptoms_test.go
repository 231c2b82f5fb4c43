package report

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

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
		failures := measure.Failures{Failures: log.Read()}
		failures.Share = float64(failures.Failed) / float64(failures.Requests)
		if got := areOngoing(failures, now, repairedAt); got != c.want {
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
