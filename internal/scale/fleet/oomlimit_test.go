package fleet_test

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

var restartedAt = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// putKilledPod puts a function whose pod has been running since restartedAt, after calls have killed it, and it was down for downtime.
func putKilledPod(f *fleet.Fleet, downtime time.Duration, status fleet.PodStatus, change func(*function.Function)) *fleet.Pod {
	fn := fleettest.NewFunction("a", 1, 1)
	fn.Pods[0].OOMKilled = restartedAt.Add(-downtime)
	fn.Pods[0].RunningSince = restartedAt
	if change != nil {
		change(fn)
	}
	p := fleettest.Put(f, fn, status).Pods()[0]
	p.AdoptOOMLimit(restartedAt, 1)
	return p
}

// oomLimitOf returns 0 if the pod has none.
func oomLimitOf(p *fleet.Pod, now time.Time) int {
	if l := p.OOMLimit(now); l != nil {
		return l.Calls(now)
	}
	return 0
}

func TestWhichPodsHaveAnOOMLimit(t *testing.T) {
	unlimited := fleettest.WatchdogStatus(0, 0)
	for name, c := range map[string]struct {
		status fleet.PodStatus
		change func(*function.Function)
		age    time.Duration
		want   int
	}{
		"just restarted":         {status: unlimited, want: 1},
		"with max_inflight":      {status: fleettest.WatchdogStatus(2, 0), want: 1},
		"without fwatchdog":      {status: fleettest.NoWatchdogStatus, want: 1},
		"after half an hour":     {status: unlimited, age: 30 * time.Minute, want: 8},
		"after an hour":          {status: unlimited, age: time.Hour},
		"after a year":           {status: fleettest.WatchdogStatus(function.MaxConcurrency, 0), age: 365 * 24 * time.Hour},
		"the node's clock leads": {status: unlimited, age: -time.Minute, want: 1},
		"with max_inflight=1":    {status: fleettest.WatchdogStatus(1, 0)},
		"never killed":           {status: unlimited, change: func(fn *function.Function) { fn.Pods[0].OOMKilled = time.Time{} }},
		"weir/async-concurrency": {status: unlimited, change: func(fn *function.Function) { fn.Spec.AsyncConcurrency = 30 }},
		"before its restart":     {change: func(fn *function.Function) { fn.Pods[0].RunningSince = time.Time{} }, age: time.Hour, want: 1},
	} {
		p := putKilledPod(fleet.New(fleet.Config{}), time.Second, c.status, c.change)
		if got := oomLimitOf(p, restartedAt.Add(c.age)); got != c.want {
			t.Errorf("%s: the limit is %d, want %d", name, got, c.want)
		}
	}
}

func TestOOMLimitDoublesWhileMemoryHasRoom(t *testing.T) {
	for name, c := range map[string]struct {
		perCall         float64
		instances, want int
		ownCalls        int // until the last doubling
	}{
		"one call fills most":  {perCall: 0.6, instances: 1, want: 1},
		"two calls fill most":  {perCall: 0.3, instances: 1, want: 2, ownCalls: 20},
		"small calls":          {perCall: 0.001, instances: 1, want: 0, ownCalls: 120},
		"one of two instances": {perCall: 0.1, instances: 2, want: 8, ownCalls: 40},
	} {
		p, ownCalls := putKilledPod(fleet.New(fleet.Config{}), time.Second, fleettest.WatchdogStatus(0, 0), nil), 0
		for ended := 1; ended <= 1000 && p.OOMLimit(restartedAt) != nil; ended++ {
			l := p.OOMLimit(restartedAt)
			calls := l.Calls(restartedAt)
			if l.CountEnded(restartedAt, c.instances) {
				used := c.perCall * float64(calls)
				l.DoubleIfRoom(restartedAt, calls, oomlimit.Peak{Known: true, Cold: used, Warm: used})
			}
			if l.Calls(restartedAt) > calls {
				ownCalls = ended
			}
		}
		if got := oomLimitOf(p, restartedAt); got != c.want || ownCalls != c.ownCalls {
			t.Errorf("%s: the limit is %d after %d calls, want %d after %d", name, got, ownCalls, c.want, c.ownCalls)
		}
	}
}

func TestOOMLimitOfLongCallsDoublesAfterEachRoundOfThem(t *testing.T) {
	p, now := putKilledPod(fleet.New(fleet.Config{}), time.Second, fleettest.WatchdogStatus(0, 0), nil), restartedAt
	for want := 1; want < function.DefaultRequestTarget; want *= 2 {
		if got := oomLimitOf(p, now); got != want {
			t.Fatalf("after %v, the limit is %d, want %d", now.Sub(restartedAt), got, want)
		}
		now = now.Add(30 * time.Second)
		for ended := 1; !p.OOMLimit(now).CountEnded(now, 1); ended++ {
			if ended == want {
				t.Fatalf("%d calls have ended no round", ended)
			}
		}
		p.OOMLimit(now).DoubleIfRoom(now, want, oomlimit.Peak{Known: true})
	}
}

func TestUncertainOOMLimitDoublesMoreSlowlyAfterALongWait(t *testing.T) {
	for name, peak := range map[string]oomlimit.Peak{"no fwatchdog": {}, "the first request has loaded a model": {Known: true, Cold: 0.6, Warm: 0.1}} {
		p := putKilledPod(fleet.New(fleet.Config{}), 80*time.Second, fleettest.NoWatchdogStatus, nil)
		for _, step := range []struct{ second, want int }{{79, 1}, {80, 2}, {119, 2}, {120, 4}, {139, 4}, {140, 8}} {
			now := restartedAt.Add(time.Duration(step.second) * time.Second)
			p.OOMLimit(now).DoubleIfRoom(now, oomLimitOf(p, now), peak)
			if got := oomLimitOf(p, now); got != step.want {
				t.Errorf("%s: after %d s, the limit is %d, want %d", name, step.second, got, step.want)
			}
		}
	}
}

// Kubernetes reports a kill before the restart that gives the pod another UID.
func TestOOMLimitBeginsAnewOnlyWithAnotherKill(t *testing.T) {
	f, status := fleet.New(fleet.Config{}), fleettest.WatchdogStatus(0, 0)
	putKilledPod(f, time.Minute, status, nil).AdoptOOMLimit(restartedAt, 8)
	if got := oomLimitOf(putKilledPod(f, time.Minute, status, nil), restartedAt); got != 8 {
		t.Errorf("after an update of the pod, the limit is %d", got)
	}
	if got := oomLimitOf(putKilledPod(f, 0, status, nil), restartedAt); got != 1 {
		t.Errorf("after another kill, the limit is %d", got)
	}
}

func TestOnlyAKillThatHitsCallsLimitsThem(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*fleet.Pod)
		want   int
	}{
		"no call":                 {before: func(*fleet.Pod) {}},
		"a call still runs":       {before: func(p *fleet.Pod) { p.Calls.Store(1) }, want: 1},
		"a call has just failed":  {before: func(p *fleet.Pod) { p.RecordFailedCall(time.Now()) }, want: 1},
		"a call failed hours ago": {before: func(p *fleet.Pod) { p.RecordFailedCall(time.Now().Add(-2 * time.Hour)) }},
	} {
		for _, uids := range [][]string{{"uid", "uid/1"}, {"uid/1"}} { // with which the kill is reported
			f := fleet.New(fleet.Config{})
			put := func(uid string, killed time.Time) *fleet.Pod {
				fn := fleettest.NewFunction("a", 1, 1)
				fn.Pods[0].UID = uid
				fn.Pods[0].OOMKilled = killed
				return fleettest.Put(f, fn, fleettest.WatchdogStatus(0, 0)).Pods()[0]
			}
			p := put("uid", time.Time{})
			c.before(p)
			for _, uid := range uids {
				p = put(uid, restartedAt)
			}
			p.RecordFailedCall(time.Now()) // in the new container
			if got := oomLimitOf(put("uid/1", restartedAt), restartedAt); got != c.want {
				t.Errorf("%s, reported with %v: the limit is %d, want %d", name, uids, got, c.want)
			}
		}
	}
}

func TestDefaultEndIsTheUsualNumberOfCalls(t *testing.T) {
	p := putKilledPod(fleet.New(fleet.Config{}), time.Second, fleettest.WatchdogStatus(0, 0), nil)
	if usual, _ := p.CallLimit(); usual != oomlimit.DefaultEnd {
		t.Errorf("weir's limit ends at %d, and fwatchdog's at %d", usual, oomlimit.DefaultEnd)
	}
}
