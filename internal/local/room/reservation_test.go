package room

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const simulatedStack = `functions:
  app: {fprocess: cat, labels: {weir/zero: true}}
  always: {fprocess: cat}
  client: {fprocess: cat, labels: {weir/zero: true}, annotations: {weir/depends-on: app}}
`

const (
	simulatedHoldTime = 2 * time.Minute
	// instant is the last step before a limit.
	instant = time.Nanosecond
)

func ref(name string) function.Ref { return function.Ref{Name: name, Namespace: "default"} }

// simulation is a Scheduler on a virtual clock, without processes and with unlimited memory. The test causes the
// rounds, and plays the owner, the gateway and each fwatchdog.
type simulation struct {
	*Scheduler
	t        *testing.T
	uses     map[function.Ref]autoscaler.Usage
	replicas map[*Replica]*simulatedReplica
}

func simulate(t *testing.T, test func(*testing.T, *simulation)) {
	functions, err := program.Load(func() (*stack.File, error) { return stack.Parse([]byte(simulatedStack), "stack.yaml", stack.Options{}) }, "default")
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		sc := New(Config{MaxReplicas: 64, HoldTime: simulatedHoldTime, Log: log, Event: func(function.Ref, function.Event) {}})
		sc.Fleet = fleet.New(fleet.Config{Log: log})
		sc.Running = true
		sc.headroom = resource.MemoryHeadroom{}
		for _, d := range functions.Functions {
			sc.Add(d)
			sc.Fleet.Put(&function.Function{Ref: d.Ref, Spec: d.Spec})
		}
		sc.Fleet.MarkSynced()
		test(t, &simulation{Scheduler: sc, t: t, uses: map[function.Ref]autoscaler.Usage{}, replicas: map[*Replica]*simulatedReplica{}})
	})
}

// roundAfter lets time pass, and makes one round. It returns the time until the next one.
func (sim *simulation) roundAfter(d time.Duration) time.Duration {
	time.Sleep(d)
	sim.BeginRound(sim.uses, time.Now())
	sim.obey()
	sim.Record(nil, time.Now())
	sim.obey()
	sim.Decide(time.Now())
	sim.obey()
	return sim.EndRound()
}

func (sim *simulation) obey() {
	for _, order := range sim.TakeOrders() {
		switch s := sim.replicas[order.Replica]; order.Kind {
		case Start:
			s.mayStart = true
		case Send:
			s.messages = append(s.messages, order.Message.Kind)
		case ScaleToZero:
			sim.replicas[order.Function.Active[0]].stop()
		}
	}
}

// simulatedReplica is a reservation with the orders that it has got.
type simulatedReplica struct {
	*reservation
	sim      *simulation
	mayStart bool
	messages []string
}

// queue adds the only replica of a function, which waits for its first start.
func (sim *simulation) queue(name string) *simulatedReplica {
	f := sim.functions[ref(name)]
	r := f.NewReplica(f.Def, name+"-1")
	r.UID = r.Name
	f.Active = []*Replica{r}
	f.Want = 1
	r.Enqueue(Volume{})
	sim.replicas[r] = &simulatedReplica{reservation: r.reservation, sim: sim}
	return sim.replicas[r]
}

// starting adds a replica whose fwatchdog has just been started.
func (sim *simulation) starting(name string) *simulatedReplica {
	s := sim.queue(name)
	sim.roundAfter(0)
	if !s.mayStart {
		sim.t.Fatal("it may not start")
	}
	s.report(contract.EventAcceptsControl)
	return s
}

// serving adds a replica that has served its first request.
func (sim *simulation) serving(name string) *simulatedReplica {
	s := sim.starting(name)
	s.becomeReady()
	s.serveRequest()
	sim.roundAfter(time.Second)
	s.expect("after its first request", capacity.PhaseRunning, admissionNotWaiting, warmupDone)
	return s
}

// waking adds a replica that has hibernated, and asks to run again.
func (sim *simulation) waking(name string) *simulatedReplica {
	s := sim.serving(name)
	s.report(contract.EventHibernated, contract.EventAdmissionRequest)
	return s
}

func (s *simulatedReplica) report(kinds ...string) {
	for _, kind := range kinds {
		s.replica.OnEvent(contract.Event{Kind: kind})
	}
}

func (s *simulatedReplica) becomeReady() {
	r := s.replica
	s.sim.Fleet.Put(&function.Function{Ref: r.Def.Ref, Spec: r.Def.Spec, Pods: []function.Pod{{Name: r.Name, UID: r.UID, Addr: "127.0.0.1:1", Ready: true}}})
	s.sim.Fleet.FindPod(r.Def.Ref, r.UID).SetStatus(fleet.PodStatus{State: fleet.PodStarted})
}

// holdRequest lets a request wait at the gateway until serveRequest.
func (s *simulatedReplica) holdRequest() {
	use := s.sim.uses[s.replica.Def.Ref]
	use.Waiting, use.Last = 1, time.Now()
	s.sim.uses[s.replica.Def.Ref] = use
}

func (s *simulatedReplica) serveRequest() {
	pod := s.sim.uses[s.replica.Def.Ref].Pods[s.replica.Name]
	pod.Attempts++
	s.sim.uses[s.replica.Def.Ref] = autoscaler.Usage{Last: time.Now(), Pods: map[string]fleet.PodDemand{s.replica.Name: pod}}
}

func (s *simulatedReplica) measure(bytes int64) {
	s.recordMeasurement(&Measurement{since: s.since, bytes: bytes}, time.Now())
}

func (s *simulatedReplica) stop() {
	r := s.replica
	r.IsRetired = true
	r.function.Active = nil
	r.function.Retired = []*Replica{r}
	s.sim.Retired = append(s.sim.Retired, r)
	r.OnStop()
}

func (s *simulatedReplica) described() capacity.Replica {
	return s.scheduler.replicaSnapshot(s.reservation, time.Now())
}

// expect checks the states, and what capacity.Decide learns of them.
func (s *simulatedReplica) expect(when string, phase capacity.Phase, admission admissionState, start warmupState) {
	s.sim.t.Helper()
	if s.phase != phase || s.admission != admission || s.start != start {
		s.sim.t.Fatalf("%s: phase, admission and start are %d, %d and %d, want %d, %d and %d", when, s.phase, s.admission, s.start, phase, admission, start)
	}
	got := s.described()
	if got.Waits != (admission == admissionQueued || admission == admissionQueuedAwaitingDependency) ||
		got.Grows != (start == warmupGrowingAwaitingRequest || start == warmupGrowing) ||
		got.AwaitsFirstRequest != (start == warmupGrowingAwaitingRequest || start == warmupAwaitingRequest) {
		s.sim.t.Fatalf("%s: it is described as %+v", when, got)
	}
}

// expectMessages checks the kinds of the control messages since the last call.
func (s *simulatedReplica) expectMessages(want ...string) {
	s.sim.t.Helper()
	if !slices.Equal(s.messages, want) {
		s.sim.t.Fatalf("fwatchdog has got %q, want %q", s.messages, want)
	}
	s.messages = nil
}

func TestMemoryIsPromisedUntilAStartStopsGrowing(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.starting("app")
		app.holdRequest()
		sim.roundAfter(memoryGrowthTimeout - instant)
		app.measure(100 * mebibyte)
		if next := sim.roundAfter(memoryGrowthTimeout - instant); next != busyScheduleInterval {
			t.Errorf("while it grows, the next round is in %s", next)
		}
		app.expect("soon after its last growth", capacity.PhaseStarting, admissionNotWaiting, warmupGrowingAwaitingRequest)
		sim.roundAfter(instant)
		app.expect("after growthTime", capacity.PhaseRunning, admissionNotWaiting, warmupAwaitingRequest)
		app.stop()
		app.expect("after the stop", capacity.PhaseStopping, admissionNotWaiting, warmupDone)
	})
}

func TestReadyProgramAwaitsItsFirstRequest(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app, always := sim.starting("app"), sim.starting("always")
		app.becomeReady()
		always.becomeReady()
		sim.roundAfter(10 * time.Second)
		if app.startTime != 10*time.Second {
			t.Errorf("its start has taken %s", app.startTime)
		}
		always.expect("without weir/zero", capacity.PhaseRunning, admissionNotWaiting, warmupDone)
		sim.roundAfter(firstRequestGrace - instant)
		app.expect("within the grace", capacity.PhaseRunning, admissionNotWaiting, warmupGrowingAwaitingRequest)
		if !app.described().InUse {
			t.Error("it may be preempted within the grace")
		}
		sim.roundAfter(instant)
		app.expect("after the grace", capacity.PhaseRunning, admissionNotWaiting, warmupDone)
		if app.described().InUse {
			t.Error("it is in use after the grace")
		}
	})
}

func TestWakeUpIsReadyOnlyWhenTheHandlerIsBack(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.serving("app")
		app.report(contract.EventHibernated)
		app.expect("after the hibernation", capacity.PhaseAsleep, admissionNotWaiting, warmupDone)
		app.holdRequest()
		app.report(contract.EventAdmissionRequest)
		app.expect("after it has asked", capacity.PhaseAsleep, admissionQueued, warmupDone)
		app.expectMessages()
		sim.roundAfter(0)
		app.expectMessages(contract.ControlAdmit)

		sim.roundAfter(time.Second)
		app.expect("while only the Fleet takes it for ready", capacity.PhaseStarting, admissionNotWaiting, warmupGrowingAwaitingRequest)
		if app.outcome != startOutcomePending {
			t.Error("the wake-up has succeeded without a handler")
		}
		app.report(contract.EventResumed)
		sim.roundAfter(time.Second)
		app.expect("with its handler, and only an earlier request", capacity.PhaseRunning, admissionNotWaiting, warmupGrowingAwaitingRequest)
		app.serveRequest()
		sim.roundAfter(0)
		app.expect("after the request", capacity.PhaseRunning, admissionNotWaiting, warmupDone)
	})
}

func TestRefusedSleeperLeavesTheQueue(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.waking("app")
		app.report(contract.EventBackgroundStart)
		sim.cfg.MaxReplicas = 0
		sim.roundAfter(time.Hour)
		app.expect("while it only retries", capacity.PhaseAsleep, admissionQueued, warmupDone)
		app.report(contract.EventBackgroundStartEnded)
		sim.roundAfter(simulatedHoldTime - instant)
		app.expectMessages()
		sim.roundAfter(instant)
		app.expectMessages(contract.ControlDenyAdmission)
		app.expect("after the hold timeout", capacity.PhaseAsleep, admissionNotWaiting, warmupDone)
	})
}

func TestRetryIsPreemptibleWhileItGrows(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.serving("app")
		app.report(contract.EventAsleep, contract.EventBackgroundStart, contract.EventAdmissionRequest)
		sim.roundAfter(0)
		app.expect("after its admission", capacity.PhaseRunning, admissionNotWaiting, warmupGrowing)
		app.holdRequest()
		sim.roundAfter(memoryGrowthTimeout)
		app.expect("after growthTime", capacity.PhaseRunning, admissionNotWaiting, warmupDone)
	})
}

func TestStopEndsTheWaitForAFirstStart(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		sim.cfg.MaxReplicas = 1
		sim.serving("always")
		app := sim.queue("app")
		sim.roundAfter(time.Second)
		app.expect("beyond the quota", capacity.PhaseNoProcess, admissionQueued, warmupDone)
		app.stop()
		if app.mayStart {
			t.Error("it may start after its stop")
		}
		sim.roundAfter(0)
		app.expect("after the stop", capacity.PhaseNoProcess, admissionNotWaiting, warmupDone)
	})
}

func TestStoppingSleeperIsAdmitted(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.waking("app")
		app.stop()
		app.expect("after the stop", capacity.PhaseAsleep, admissionQueued, warmupDone)
		sim.roundAfter(0)
		app.expectMessages(contract.ControlAdmit)
		app.expect("after its admission", capacity.PhaseStopping, admissionNotWaiting, warmupGrowing)
		if app.outcome != startOutcomeKnown {
			t.Error("a wake-up in order to stop may count as a failed start")
		}
	})
}

func TestStartFailsOnlyIfItWasNeverReady(t *testing.T) {
	for name, c := range map[string]struct {
		run    func(*simulatedReplica)
		failed bool
	}{
		"it exits":           {func(*simulatedReplica) {}, true},
		"its handler exits":  {func(s *simulatedReplica) { s.report(contract.EventAsleep) }, true},
		"it is cancelled":    {func(s *simulatedReplica) { time.Sleep(firstRequestGrace - instant); s.stop() }, false},
		"it is stopped late": {func(s *simulatedReplica) { time.Sleep(firstRequestGrace); s.stop() }, true},
		"it has settled":     {func(s *simulatedReplica) { s.sim.roundAfter(memoryGrowthTimeout) }, true},
		"it is ready after it has settled": {func(s *simulatedReplica) {
			s.sim.roundAfter(memoryGrowthTimeout)
			s.becomeReady()
			s.sim.roundAfter(time.Second)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				app := sim.starting("app")
				c.run(app)
				app.replica.Release()
				if got := app.replica.function.memory.pause.Lasts(time.Now()); got != c.failed {
					t.Errorf("failed is %t", got)
				}
			})
		})
	}
}

func TestOOMKillRaisesTheSizeOnlyAtAStart(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		for s, want := range map[*simulatedReplica]int64{sim.serving("always"): 100 * mebibyte, sim.starting("app"): 200 * mebibyte} {
			s.measure(100 * mebibyte)
			s.report(contract.EventOutOfMemory)
			s.expect("after the kill", capacity.PhaseStopping, admissionNotWaiting, warmupDone)
			if got := s.described().Peak; got != want {
				t.Errorf("%s needs %d, want %d", s.replica.Name, got, want)
			}
		}
	})
}

func TestOOMKillOfAnOvercommittedStartIsForgotten(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		app := sim.starting("app")
		app.overcommittedFree = 800 * mebibyte
		app.report(contract.EventOutOfMemory)
		time.Sleep(oomKillTTL - instant)
		if got := app.described().Least; got != 900*mebibyte {
			t.Errorf("it needs at least %d, want an eighth more than was free", got)
		}
		time.Sleep(instant)
		if got := app.described().Least; got != 0 {
			t.Errorf("after oomKillTTL, it needs at least %d", got)
		}
	})
}

func TestOOMKillIsNoFailedStartIfOthersCouldHaveSlept(t *testing.T) {
	for neighbor, failed := range map[string]bool{"always": true, "client": false} {
		simulate(t, func(t *testing.T, sim *simulation) {
			sim.serving(neighbor)
			app := sim.starting("app")
			app.report(contract.EventOutOfMemory)
			app.replica.Release()
			if got := app.replica.function.memory.pause.Lasts(time.Now()); got != failed {
				t.Errorf("beside %s, failed is %t", neighbor, got)
			}
		})
	}
}

func TestSleeperWaitsForItsDependency(t *testing.T) {
	for name, end := range map[string]func(*simulatedReplica){
		"until that has started": func(s *simulatedReplica) { s.sim.starting("app").becomeReady() },
		"until the hold timeout": func(*simulatedReplica) { time.Sleep(instant) },
		"until it is stopped":    (*simulatedReplica).stop,
		"until the shutdown":     func(s *simulatedReplica) { s.sim.Running = false },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				client, dependency := sim.waking("client"), sim.functions[ref("app")]
				sim.roundAfter(0)
				client.expect("after its admission", capacity.PhaseStarting, admissionAwaitingDependency, warmupGrowingAwaitingRequest)
				if next := sim.roundAfter(simulatedHoldTime - instant); next != busyScheduleInterval || !dependency.hasWaitingDependent() {
					t.Errorf("the next round is in %s, and isAwaited is %t", next, dependency.hasWaitingDependent())
				}
				client.expectMessages()
				end(client)
				sim.roundAfter(0)
				client.expectMessages(contract.ControlAdmit)
				if client.admission != admissionNotWaiting || dependency.hasWaitingDependent() {
					t.Errorf("its admission is %d, and isAwaited is %t", client.admission, dependency.hasWaitingDependent())
				}
			})
		})
	}
}

func TestSleeperMayAskAgainWhileItWaitsForItsDependency(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		client := sim.waking("client")
		sim.roundAfter(0)
		client.report(contract.EventAdmissionRequest)
		client.expect("after it has asked again", capacity.PhaseAsleep, admissionQueuedAwaitingDependency, warmupDone)
		if !sim.functions[ref("app")].hasWaitingDependent() {
			t.Error("it no longer waits for its dependency")
		}
		sim.roundAfter(time.Second)
		client.expect("after its second admission", capacity.PhaseStarting, admissionAwaitingDependency, warmupGrowingAwaitingRequest)
		client.expectMessages()

		client.report(contract.EventAdmissionRequest)
		client.stop()
		sim.BeginRound(sim.uses, time.Now())
		client.expect("after the stop", capacity.PhaseAsleep, admissionQueued, warmupDone)
	})
}

func TestPreemptionWaitsForTheAnswer(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		sim.cfg.MaxReplicas = 1
		app := sim.serving("app")
		app.report(contract.EventUnused) // not an answer to the next question
		sim.queue("always")
		sim.roundAfter(contract.MinIdleBeforePreempt)
		app.expectMessages(contract.ControlPreempt)
		sim.roundAfter(preemptTimeout / 2)
		sim.roundAfter(0)
		if app.replica.stopping {
			t.Fatal("it is stopped without an answer")
		}
		app.report(contract.EventUnused)
		sim.roundAfter(0) // holds new requests back
		sim.roundAfter(0)
		app.expect("after its answer", capacity.PhaseStopping, admissionNotWaiting, warmupDone)
	})
}
