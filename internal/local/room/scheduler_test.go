package room

import (
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

func TestWhichStartsPreemptNobody(t *testing.T) {
	ended, dependent := time.Now(), []function.Ref{ref("app")}
	zero, member := function.Spec{ScaleToZero: true}, function.Spec{Group: "gpu"}
	for name, c := range map[string]struct {
		spec          function.Spec
		use           autoscaler.Usage
		crashed, want bool
	}{
		"a start by hand":                {spec: zero},
		"after a crash":                  {zero, autoscaler.Usage{Last: ended.Add(-time.Second)}, true, true},
		"with a request that waits":      {zero, autoscaler.Usage{Waiting: 1}, true, false},
		"with a wake-up since the crash": {zero, autoscaler.Usage{Last: ended.Add(time.Second)}, true, false},
		"of a database":                  {zero, autoscaler.Usage{NeededBy: dependent}, true, false},
		"without weir/zero":              {crashed: true},
		"a member after a crash":         {spec: member, crashed: true, want: true},
		"a member with a dependent":      {member, autoscaler.Usage{NeededBy: dependent}, false, true},
		"which gets a request":           {member, autoscaler.Usage{NeededBy: dependent, Last: ended.Add(time.Second)}, false, false},
	} {
		sc := &Scheduler{Running: true}
		f := &Function{scheduler: sc, Def: &program.Definition{Spec: c.spec}, memory: memoryState{ended: ended}}
		s := &reservation{scheduler: sc, replica: &Replica{function: f, Def: f.Def}, admission: admissionQueued}
		if c.crashed {
			s.replica.HasExited = true
		}
		sc.reservations = []*reservation{s}
		sc.BeginRound(map[function.Ref]autoscaler.Usage{{}: c.use}, ended)
		if got := s.scheduler.replicaSnapshot(s, ended); got.Extra != c.want || (got.Stalled == 0) != c.want {
			t.Errorf("%s: Extra is %t after a wait of %s", name, got.Extra, got.Stalled)
		}
	}
}

func TestRetryOfAFailedStartPreemptsNobody(t *testing.T) {
	sc := &Scheduler{Running: true}
	f := &Function{scheduler: sc, Def: &program.Definition{}}
	busy := map[function.Ref]autoscaler.Usage{{}: {Running: 1}} // in another replica
	sc.uses = busy
	s := &reservation{scheduler: sc, replica: &Replica{function: f, Def: f.Def}, phase: capacity.PhaseAsleep, admission: admissionQueued}
	sc.reservations = []*reservation{s}
	s.replica.reservation = s
	for _, kind := range []string{contract.EventBackgroundStart, contract.EventBackgroundStartEnded} {
		s.replica.OnEvent(contract.Event{Kind: kind})
		if extra := s.scheduler.replicaSnapshot(s, time.Now()).Extra; extra != (kind == contract.EventBackgroundStart) {
			t.Errorf("after the event %s, Extra is %t", kind, extra)
		}
	}
}

func TestSleeperThatAwaitsItsDependency(t *testing.T) {
	sc := &Scheduler{Running: true}
	add := func(name string, peak int64, dependencies ...function.Ref) *Function {
		return &Function{scheduler: sc, Def: &program.Definition{Ref: ref(name), Spec: function.Spec{Group: name, DependsOn: dependencies}, RequestedMemory: 1 << 40}, memory: memoryState{peak: peak}}
	}
	app, db := add("app", 1, ref("mid")), add("db", 100)
	sc.functions = map[function.Ref]*Function{ref("app"): app, ref("mid"): add("mid", 10, ref("db")), ref("db"): db}
	sleeper := &reservation{scheduler: sc, replica: &Replica{function: app}, phase: capacity.PhaseAsleep, admission: admissionAwaitingDependency}
	sc.reservations = []*reservation{sleeper}
	if got := sleeper.dependencyMemory(); got != 110 {
		t.Errorf("its dependencies need %d, want the measured sizes of the whole chain", got)
	}
	if (&reservation{scheduler: sc, replica: &Replica{function: db}}).isSpeculative(autoscaler.Usage{NeededBy: []function.Ref{ref("mid")}}) {
		t.Error("the member of a group for which it waits does not get the group lock")
	}
}

func TestWorkingHoursDoNotTakeBackTheTurnInAGroup(t *testing.T) {
	hours, err := function.ParseWorkingHours("00:00-24:00")
	if err != nil {
		t.Fatal(err)
	}
	sc := &Scheduler{Running: true}
	f := &Function{scheduler: sc, Def: &program.Definition{Ref: ref("chat"), Spec: function.Spec{Group: "gpu", WorkingHours: hours}}}
	start := &reservation{scheduler: sc, replica: &Replica{function: f}}
	if start.isSpeculative(autoscaler.Usage{}) {
		t.Error("the beginning of a window does not get the turn")
	}
	f.memory.sleptFor = "code.default"
	if !start.isSpeculative(autoscaler.Usage{}) {
		t.Error("the window alone pushes out the member for which the function has made room")
	}
	if start.isSpeculative(autoscaler.Usage{Waiting: 1}) {
		t.Error("a request does not get the turn back")
	}
}

func TestRunWithoutAResponseShowsTheSize(t *testing.T) {
	for name, c := range map[string]struct {
		startTime    time.Duration
		before, want int64
	}{
		"ready":                     {time.Second, 0, 50},
		"never ready":               {0, 0, 0},
		"larger when it has served": {time.Second, 80, 80},
	} {
		f := &Function{Def: &program.Definition{}, memory: memoryState{peak: c.before}}
		s := &reservation{scheduler: &Scheduler{}, replica: &Replica{function: f, Def: f.Def}, phase: capacity.PhaseRunning, start: warmupGrowingAwaitingRequest, startTime: c.startTime}
		s.recordMeasurement(&Measurement{bytes: 50}, time.Now())
		s.replica.reservation = s
		s.replica.Release()
		if f.memory.peak != c.want {
			t.Errorf("%s: got %d, want %d", name, f.memory.peak, c.want)
		}
	}
}
