package local

import (
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/internal/scale/autoscaler"
)

//test:slow
func TestIdleFunctionIsPreemptedForTheReplicaQuota(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  a: {fprocess: cat, labels: {weir/zero: true}}\n  b: {fprocess: cat}\n")
	s.open(func(c *Config) { c.MaxReplicas = 1 })
	s.scale("a", 1)
	s.waitReplicas("a", 1)
	s.scale("b", 1)
	s.waitReplicas("b", 1)
	if a := s.fleet.Get(ref("a")).Function(); a.Replicas != 0 || a.Memory.SleptFor != "b.default" {
		t.Errorf("a has %d replicas and %+v", a.Replicas, a.Memory)
	}
}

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
		p := &Provider{running: true}
		w := &workload{provider: p, def: &functionDefinition{spec: c.spec}, memory: memoryState{ended: ended}}
		s := &memoryReservation{scheduler: &scheduler{provider: p, uses: map[function.Ref]autoscaler.Usage{{}: c.use}}, replica: &replica{workload: w, def: w.def}, admission: admissionQueued}
		if c.crashed {
			s.replica.exit = &function.ProcessExit{}
		}
		p.scheduler, s.scheduler.reservations = s.scheduler, []*memoryReservation{s}
		s.scheduler.updateReservations(ended)
		if got := s.scheduler.replicaSnapshot(s, ended); got.Extra != c.want || (got.Stalled == 0) != c.want {
			t.Errorf("%s: Extra is %t after a wait of %s", name, got.Extra, got.Stalled)
		}
	}
}

func TestRetryOfAFailedStartPreemptsNobody(t *testing.T) {
	p := &Provider{running: true}
	w := &workload{provider: p, def: &functionDefinition{}}
	busy := map[function.Ref]autoscaler.Usage{{}: {Running: 1}} // in another replica
	s := &memoryReservation{scheduler: &scheduler{provider: p, uses: busy}, replica: &replica{workload: w, def: w.def}, phase: capacity.PhaseAsleep, admission: admissionQueued}
	p.scheduler, s.scheduler.reservations, s.replica.reservation = s.scheduler, []*memoryReservation{s}, s
	for _, kind := range []string{contract.EventBackgroundStart, contract.EventBackgroundStartEnded} {
		s.scheduler.onEvent(&watchdogSession{r: s.replica}, contract.Event{Kind: kind})
		if extra := s.scheduler.replicaSnapshot(s, time.Now()).Extra; extra != (kind == contract.EventBackgroundStart) {
			t.Errorf("after the event %s, Extra is %t", kind, extra)
		}
	}
}

func TestSleeperThatAwaitsItsDependency(t *testing.T) {
	p := &Provider{running: true}
	p.scheduler = &scheduler{provider: p}
	add := func(name string, peak int64, dependencies ...function.Ref) *workload {
		return &workload{provider: p, def: &functionDefinition{ref: ref(name), spec: function.Spec{Group: name, DependsOn: dependencies}, requestedMemory: 1 << 40}, memory: memoryState{peak: peak}}
	}
	app, db := add("app", 1, ref("mid")), add("db", 100)
	p.functions = map[function.Ref]*workload{ref("app"): app, ref("mid"): add("mid", 10, ref("db")), ref("db"): db}
	sleeper := &memoryReservation{scheduler: p.scheduler, replica: &replica{workload: app}, phase: capacity.PhaseAsleep, admission: admissionAwaitingDependency}
	p.scheduler.reservations = []*memoryReservation{sleeper}
	if got := sleeper.dependencyMemory(); got != 110 {
		t.Errorf("its dependencies need %d, want the measured sizes of the whole chain", got)
	}
	if (&memoryReservation{scheduler: p.scheduler, replica: &replica{workload: db}}).isSpeculative(autoscaler.Usage{NeededBy: []function.Ref{ref("mid")}}) {
		t.Error("the member of a group for which it waits does not get the group lock")
	}
}

func TestWorkingHoursDoNotTakeBackTheTurnInAGroup(t *testing.T) {
	hours, err := function.ParseWorkingHours("00:00-24:00")
	if err != nil {
		t.Fatal(err)
	}
	p := &Provider{running: true}
	p.scheduler = &scheduler{provider: p}
	w := &workload{provider: p, def: &functionDefinition{ref: ref("chat"), spec: function.Spec{Group: "gpu", WorkingHours: hours}}}
	start := &memoryReservation{scheduler: p.scheduler, replica: &replica{workload: w}}
	if start.isSpeculative(autoscaler.Usage{}) {
		t.Error("the beginning of a window does not get the turn")
	}
	w.memory.sleptFor = "code.default"
	if !start.isSpeculative(autoscaler.Usage{}) {
		t.Error("the window alone pushes out the member for which the function has made room")
	}
	if start.isSpeculative(autoscaler.Usage{Waiting: 1}) {
		t.Error("a request does not get the turn back")
	}
}

func TestMembersOfAGroupCannotNeedEachOther(t *testing.T) {
	t.Parallel()
	s := newFixture(t, `functions:
  a: {fprocess: cat, annotations: {weir/group: gpu, weir/depends-on: middle}}
  middle: {fprocess: cat, annotations: {weir/depends-on: b}}
  b: {fprocess: cat, annotations: {weir/group: gpu}}
`)
	if _, err := New(s.config()); err == nil || !strings.Contains(err.Error(), "needs a and b at the same time") {
		t.Errorf("got %v", err)
	}
}

func TestMembersCanNeedEachOtherIfTheirSharesFit(t *testing.T) {
	for share, fits := range map[float64]bool{0.7: true, 0.71: false, 0: false} {
		b := &functionDefinition{ref: function.Ref{Name: "b"}, spec: function.Spec{Group: "gpu", GroupShare: share}}
		a := &functionDefinition{ref: function.Ref{Name: "a"}, source: &stack.Function{}, spec: function.Spec{Group: "gpu", GroupShare: 0.3, DependsOn: []function.Ref{b.ref}}}
		all := stackDefinitions{functions: []*functionDefinition{a, b}}
		all.checkGroupConflicts()
		if (len(all.errs) == 0) != fits {
			t.Errorf("0.3 and %v: got %v", share, all.errs)
		}
	}
}
