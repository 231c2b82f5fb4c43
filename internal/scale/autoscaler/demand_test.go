package autoscaler

import (
	"log/slog"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/measure"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// measurer returns a function that lets a Tick pass, and collects the cluster's Demand.
func (c *cluster) measurer() func(gateway fleet.Demand) policy.Demand {
	a := New(Config{Fleet: c.fleet, Counters: c, Log: slog.New(slog.DiscardHandler)})
	var history *measure.History
	return func(gateway fleet.Demand) policy.Demand {
		time.Sleep(TickInterval)
		in := measure.Input{Entry: c.entry(), Gateways: []measure.GatewayDemand{{Gateway: "own", Now: time.Now(), Demand: &gateway}}}
		snapshot := a.meter.Read(c.t.Context(), time.Now(), in, history)
		history = snapshot.History()
		return snapshot.Demand
	}
}

// measureOnce returns the Demand of a first evaluation that reads all pods.
func (c *cluster) measureOnce(a *Autoscaler) policy.Demand {
	in := measure.Input{Entry: c.entry()}
	for _, demand := range c.localDemand().Functions {
		in.Gateways = append(in.Gateways, measure.GatewayDemand{Demand: &demand})
	}
	return a.meter.ReadAll(c.t.Context(), a.meter.Read(c.t.Context(), time.Now(), in, nil)).Demand
}

func TestLongRequestsCountWithTheirDuration(t *testing.T) {
	for _, kind := range []fleet.PodKind{fleet.KindWatchdog, fleet.KindNoWatchdog} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: kind})
			measure, sent := c.measurer(), fleet.PodDemand{UID: "f-0"}
			// run keeps a number of requests running, and returns the duration that is measured then.
			run := func(running, seconds int) (service float64) {
				c.setLoad(float64(running))
				c.pods["f-0"].Requests += float64(max(0, sent.Running-running))
				sent.Attempts += uint64(max(0, running-sent.Running))
				sent.Running = running
				for range seconds {
					sent.RunningSeconds += float64(running)
					service = measure(fleet.Demand{Pods: map[string]fleet.PodDemand{"f-0": sent}}).Service.Seconds()
				}
				return service
			}
			for i, step := range []struct {
				running, seconds int
				want             float64
			}{
				{0, 1, 0}, {1, 12, 0}, {0, 600, 12}, // one request
				{100, 12, 12}, {50, 1, 12}, {0, 1, 12}, // many that end almost together
				{3, 40, 40}, // slower ones that have not ended
			} {
				if got := run(step.running, step.seconds); math.Abs(got-step.want) > 1 {
					t.Errorf("%s, step %d: %.1f s, expected %g", kind, i, got, step.want)
				}
			}
		})
	}
}

func TestServingPodsDoNotStandForOthers(t *testing.T) {
	for _, state := range []fleet.PodState{fleet.PodStarting, fleet.PodStarted} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 100)
			c.setLoad(2)
			old := c.entry().Function().Pods
			time.Sleep(time.Hour)
			c.setReplicas(1000)
			fn := *c.entry().Function()
			fn.Pods = slices.Concat(old, fn.Pods[100:])
			c.fleet.Put(&fn)
			for _, p := range c.entry().Pods()[100:] {
				p.SetStatus(fleet.PodStatus{State: state, Kind: fleet.KindWatchdog})
			}
			if d := c.measurer()(fleet.Demand{}); math.Round(d.Running) != 200 || len(c.reads) > 2*16 {
				t.Errorf("with 900 new pods that are %s: %g of 200 requests in %d readings", state, d.Running, len(c.reads))
			}
		})
	}
}

func TestStartTimeIsThatOfNewPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		measure := c.measurer()
		measure(fleet.Demand{})
		for _, step := range []struct {
			pod         string
			takes, want int
		}{{"f-0", 90, 0}, {"g", 20, 20}, {"g", 5, 20}, {"h", 600, 20}, {"i", 22, 22}, {"j", 0, 20}, {"k", 0, 20}, {"l", 0, 0}} {
			fn := *c.entry().Function()
			if fn.Pods[0].Name != step.pod {
				fn.Pods = []function.Pod{{Name: step.pod, UID: step.pod, Created: time.Now()}}
				c.fleet.Put(&fn)
			}
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarting})
			for range step.takes {
				measure(fleet.Demand{})
			}
			c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted})
			measure(fleet.Demand{})
			if got := measure(fleet.Demand{}).StartTime; got != time.Duration(step.want)*time.Second {
				t.Errorf("%+v: %s", step, got)
			}
		}
	})
}

func TestWaitingForRoomIsNoStartTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 0)
		measure, created := c.measurer(), time.Now()
		// For the last 5 s the pod has a process, and only another one waits.
		for _, addr := range slices.Concat(make([]string, 12), slices.Repeat([]string{"a:1"}, 5)) {
			fn := c.fn
			fn.Pods, fn.Memory.WaitingReason = []function.Pod{{Name: "a", UID: "a", Addr: addr, Created: created}}, "turn"
			c.fleet.Put(&fn)
			measure(fleet.Demand{})
		}
		c.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted})
		measure(fleet.Demand{})
		if got := measure(fleet.Demand{}).StartTime; got != 5*time.Second {
			t.Errorf("got %s, want 5s", got)
		}
	})
}

func TestSleeperIsReadOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		measure := c.measurer()
		for _, asleep := range []bool{true, false} {
			c.entry().Pods()[0].Info().Asleep = asleep
			clear(c.reads)
			for range 3 {
				if d := measure(fleet.Demand{}); !d.LoadKnown || d.UnreadPods > 0 {
					t.Errorf("asleep %v: %+v", asleep, d)
				}
			}
			if once := c.reads["f-0"] == 1; once != asleep {
				t.Errorf("asleep %v: %v reads", asleep, c.reads)
			}
		}
	})
}

// Gateways retry what a pod rejects, and count it as waiting. Their reports are older than
// the pod's counters: a little in a tick, and between ticks a peer's report is that of the last tick.
func TestOnlyDirectRejectionsCount(t *testing.T) {
	type step struct {
		tick           bool
		rejected, peer uint64 // totals: of the pod, and those in the peer's report
		want           int    // rejections that count in this step
	}
	for name, row := range map[string]struct {
		hasPeer bool
		steps   []step
	}{
		"between ticks":    {true, []step{{false, 10, 0, 0}, {false, 20, 0, 0}, {true, 20, 20, 0}, {true, 20, 20, 0}}},
		"after the report": {true, []step{{true, 10, 7, 0}, {false, 10, 7, 0}, {true, 20, 16, 0}, {true, 20, 20, 0}}},
		"some are direct":  {true, []step{{true, 10, 4, 0}, {false, 15, 4, 0}, {true, 20, 8, 7}, {true, 20, 8, 5}, {true, 20, 8, 0}}},
		"all are direct":   {false, []step{{true, 10, 0, 10}, {true, 15, 0, 5}, {true, 15, 0, 0}}},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			a := New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler)})
			counted := 0
			for i, s := range slices.Concat([]step{{tick: true}}, row.steps) {
				time.Sleep(TickInterval / 2)
				c.pods["f-0"].Requests, c.pods["f-0"].Rejected = float64(s.rejected), float64(s.rejected)
				if s.tick && row.hasPeer {
					a.reports = []fleet.DemandReport{{Gateway: "peer", Now: time.Now(), Functions: []fleet.Demand{
						{Function: "f.ns", Pods: map[string]fleet.PodDemand{"f-0": {UID: "f-0", Rejected: s.peer}}},
					}}}
				}
				a.EvaluateAndWait(t.Context(), c.entry(), s.tick)
				total := a.reporter.Activities("")["f.ns"].Rejected
				if got := total - counted; got != s.want {
					t.Errorf("%s, step %d: %d rejections count, want %d", name, i, got, s.want)
				}
				counted = total
			}
		})
	}
}

// A pod outside the sample collects rejections for a long time. They do not all belong to one tick.
func TestRejectionsOfAnUnreadPodAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.report.Functions = []fleet.Demand{{Function: "f.ns"}}
		c.setLoad(4)
		a := New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler)})
		pod := c.pods["f-0"]
		for i := range 20 {
			c.pods["f-0"] = pod
			if 5 <= i && i < 15 {
				c.pods["f-0"] = nil
			}
			// Four requests of a second run, and one is rejected.
			if d := a.EvaluateAndWait(t.Context(), c.entry(), true); d.Load > 5.5 {
				t.Errorf("second %d: load %g, want about 5", i, d.Load)
			}
			time.Sleep(TickInterval)
			pod.Requests, pod.Rejected = pod.Requests+5, pod.Rejected+1
		}
	})
}

func TestRequestsThatMoveToANewPodCountOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		a := New(Config{Fleet: c.fleet, Provider: c, Counters: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler)})
		expect := func(when string) {
			t.Helper()
			if d := a.EvaluateAndWait(t.Context(), c.entry(), true); math.Abs(d.Load-4) > 1e-6 {
				t.Errorf("%s: the load of 4 clients is %g", when, d.Load)
			}
		}
		c.setLoad(4)
		expect("in the first evaluation")
		time.Sleep(TickInterval * 3 / 4)
		c.setReplicas(2)
		c.setLoad(2)
		time.Sleep(TickInterval / 4)
		expect("at the first reading of the new pod")
		time.Sleep(TickInterval)
		expect("at its second reading")
	})
}

// A pod's seconds are divided by weir's time between two responses, which is too short if the first one was delayed.
func TestLateReadingAddsNoLoad(t *testing.T) {
	for name, c := range map[string]struct {
		slots                   int
		finished, seconds, want float64
	}{
		"one long request":          {seconds: 1.04, want: 1},
		"a pod that is always full": {slots: 1, finished: 3, seconds: 1.04, want: 1},
		"requests that have ended":  {slots: 4, finished: 3, seconds: 2.5, want: 2.5},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := newCluster(t, capacitySpec(), 1)
			cluster.entry().Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, MaxInflight: c.slots})
			measure := cluster.measurer()
			cluster.setLoad(1)
			measure(fleet.Demand{})
			cluster.pods["f-0"].InFlightSeconds += c.seconds - 1
			cluster.pods["f-0"].Requests += c.finished
			if got := measure(fleet.Demand{}).Running; math.Abs(got-c.want) > 1e-9 {
				t.Errorf("%s: the load is %g, want %g", name, got, c.want)
			}
		})
	}
}

// The gateway and the pod are read at different moments, so both may count the same time.
func TestRequestThatLeavesTheGatewayCountsOnce(t *testing.T) {
	for ended, want := range map[bool]float64{false: 1, true: 1.02} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			measure := c.measurer()
			measure(fleet.Demand{Waiting: 1})
			c.setLoad(1)
			c.pods["f-0"].InFlightSeconds -= 0.5
			gateway := fleet.Demand{Running: 1, WaitingSeconds: 0.52}
			if ended {
				gateway.LastEnd = time.Now()
			}
			if d := measure(gateway); math.Abs(d.Running+d.Waiting-want) > 1e-9 {
				t.Errorf("another request has ended: %v; %g run and %g wait, want %g in all", ended, d.Running, d.Waiting, want)
			}
		})
	}
}
