package concurrency_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
	"github.com/weir-run/weir/test/support/fleettest"
)

const processors = 4

func newEntry(kind string, pods, maxInflight int) *fleet.Entry {
	return newEntryWith(kind, pods, processors, maxInflight)
}

func newEntryWith(kind string, pods, processors, maxInflight int) *fleet.Entry {
	fn := fleettest.NewFunction("f", pods, pods)
	fn.Kind, fn.Spec = kind, fleettest.DefaultSpec()
	for i := range fn.Pods {
		fn.Pods[i].Processors = processors
	}
	return fleettest.Put(fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)}), fn, fleettest.WatchdogStatus(maxInflight, 0))
}

// run always runs as many calls as are allowed and fit into one replica. It returns the range of the limit between from and until.
func run(c *concurrency.Controller, e *fleet.Entry, isServer bool, threads func(calls int) int, from, until time.Duration) (least, most int) {
	least = concurrency.Unlimited
	began := time.Unix(1e9, 0)
	for now := began; now.Sub(began) < until; now = c.NextSample(true) {
		limit := c.Limits(now, e, processors, 0, 1).ByProcessors
		if now.Sub(began) >= from {
			least, most = min(least, limit), max(most, limit)
		}
		calls := min(limit, 50)
		c.AddSample(now, now, concurrency.Sample{Threads: threads(calls), Processors: processors * len(e.Pods()), Calls: calls, Replicas: len(e.Pods()), OwnProcesses: !isServer}, true)
	}
	return least, most
}

func oneThreadEach(calls int) int { return calls }

func TestCallsKeepTheProcessorsBusy(t *testing.T) {
	for name, row := range map[string]struct {
		isServer    bool
		maxInflight int
		threads     func(calls int) int
		from        time.Duration
		least, most int
	}{
		"jobs that compute":               {false, 0, oneThreadEach, 0, 8, 8},
		"jobs with many threads":          {false, 0, func(n int) int { return 6 * n }, time.Second, 4, 4},
		"jobs that mostly wait":           {false, 0, func(n int) int { return n / 4 }, time.Second, 30, 36},
		"jobs that wait":                  {false, 0, func(int) int { return 0 }, time.Second / 2, 1000, concurrency.Unlimited},
		"the slots of the owner":          {false, 12, oneThreadEach, 0, 12, 12},
		"one slot in each replica":        {false, 1, oneThreadEach, 0, 8, 8},
		"a thread for each request":       {true, 0, oneThreadEach, 0, 8, 16},
		"a server with one thread":        {true, 0, func(int) int { return 1 }, time.Second, 180, 180},
		"a server that batches":           {true, 0, func(int) int { return processors }, time.Second, 45, 45},
		"one with far too many threads":   {true, 0, func(int) int { return 64 }, time.Second / 4, 45, 45},
		"one with just as many as needed": {true, 0, func(int) int { return 2 * processors }, time.Second, 45, 45},
	} {
		least, most := run(new(concurrency.Controller), newEntry(function.KindProcess, 1, row.maxInflight), row.isServer, row.threads, row.from, 5*time.Minute)
		if least < row.least || most > row.most {
			t.Errorf("%s: got %d to %d calls, want %d to %d", name, least, most, row.least, row.most)
		}
	}
}

func TestEachPodBringsItsProcessors(t *testing.T) {
	var c concurrency.Controller
	e := newEntry(function.KindDeployment, 3, 0)
	want := func(when string, instances, calls, perPod int) {
		t.Helper()
		if l := c.Limits(epoch, e, 0, 0, instances); l.ByProcessors != calls || l.PerPod != perPod {
			t.Errorf("%s: got %+v, want %d calls and %d for each pod", when, l, calls, perPod)
		}
	}
	want("at first", 1, 24, 0)
	run(&c, e, false, oneThreadEach, 0, time.Minute)
	want("with two instances", 2, 12, 8)
	e.Pods()[0].Calls.Store(50)
	want("beside a crowded pod", 1, 66, 8)
	fail := func(times int) {
		for range times {
			c.AddSample(epoch, epoch, concurrency.Sample{Failed: true}, true)
		}
	}
	fail(1)
	want("after one failed scrape", 1, 66, 8)
	fail(4)
	want("when the scrapes keep failing", 1, concurrency.Unlimited, 0)
	c = concurrency.Controller{}
	fail(1)
	want("after a failed first scrape", 1, 66, 0)
	fail(1)
	want("with an older fwatchdog", 1, concurrency.Unlimited, 0)
	if l := new(concurrency.Controller).Limits(epoch, newEntry(function.KindDeployment, 3, 20), 0, 0, 1); l.ByProcessors != concurrency.Unlimited {
		t.Errorf("with max_inflight: got %+v", l)
	}
}

func TestStartsInWavesLeaveNoProcessorIdle(t *testing.T) {
	samples := 0
	inWaves := func(calls int) int {
		if samples++; samples%4 == 0 {
			return 0
		}
		return calls
	}
	if least, _ := run(new(concurrency.Controller), newEntry(function.KindProcess, 1, 0), false, inWaves, 2*time.Second, time.Minute); least <= 50 {
		t.Errorf("got %d calls, want more than the 50 that leave gaps", least)
	}
}

func TestReplicasStartTheirThreadsOneByOne(t *testing.T) {
	samples := 0
	spinning := func(int) int {
		samples++
		return 64 * min(3, max(0, samples-3))
	}
	if least, _ := run(new(concurrency.Controller), newEntry(function.KindProcess, 3, 0), true, spinning, time.Second*2/5, time.Minute); least < 100 {
		t.Errorf("got %d calls, want the slots of three replicas", least)
	}
}
