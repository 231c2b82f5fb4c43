package dispatch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// putDependent adds a function without replicas that depends on others.
func putDependent(f *fleet.Fleet, name string, dependencies ...string) *fleet.Entry {
	fn := fleettest.NewFunction(name, 0, 0)
	for _, dependency := range dependencies {
		fn.Spec.DependsOn = append(fn.Spec.DependsOn, fleettest.RefOf(dependency))
	}
	f.Put(fn)
	return f.Get(fn.Ref)
}

func TestDependencies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, 0)
		db := putDependent(f, "db")
		putDependent(f, "queue", "db")
		a := putDependent(f, "a", "a", "queue", "missing", "db")
		var once sync.Once
		p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
			if ref.Name != "queue" {
				return c.wake(ctx, ref, n)
			}
			once.Do(func() { time.AfterFunc(20*time.Second, func() { _ = c.wake(ctx, ref, n) }) })
			return nil
		}
		start := time.Now()
		first := make(chan []error)
		go func() { first <- sendAtOnce(t.Context(), reg, a, 10, 0) }()
		time.Sleep(10 * time.Second)
		if got := wokenNames(p); !slices.Contains(got, "a") || !slices.Contains(got, "db") || a.StartedPodCount() != 1 {
			t.Errorf("after ten seconds: woke %v, %d pods started", got, a.StartedPodCount())
		}
		if got := reg.DispatcherFor(a).demand(time.Now()).Awaits; got != fleettest.RefOf("queue").String() {
			t.Errorf("the report says that requests wait for %q", got)
		}
		if got := reg.DispatcherFor(f.Get(fleettest.RefOf("queue"))).demand(time.Now()).NeededBy; got != a.Function().Ref.String() {
			t.Errorf("the report says that the dependency is needed by %q", got)
		}
		mustSendAtOnce(t, reg, a, 10, 0) // later requests wait too
		if took := time.Since(start); took < 20*time.Second || took > 22*time.Second {
			t.Errorf("waited %v for a dependency that starts after 20s", took)
		}
		if errs := <-first; errs != nil {
			t.Fatal(errs[0])
		}

		// A dependency that stops later is woken, but not waited for.
		synctest.Wait()
		p.TakeCalls()
		c.startTime = time.Hour
		c.scaleToZero(db.Function().Ref)
		time.Sleep(keepAwakeInterval)
		start = time.Now()
		mustSendAtOnce(t, reg, a, 1, 0)
		synctest.Wait()
		if took := time.Since(start); took != 0 {
			t.Errorf("waited %v", took)
		}
		if got := wokenNames(p); !slices.Equal(got, []string{"db"}) {
			t.Errorf("woke %v", got)
		}
		if got := reg.DispatcherFor(db).demand(time.Now()).LastWake; !got.Equal(start) {
			t.Errorf("the request does not keep the dependency awake: LastWake is %v, want %v", got, start)
		}
		synctest.Sleep(2 * time.Hour)
	})
}

// TestStopped: requests to a stopped function are rejected at once, also those that wait
// already, and nothing wakes it.
func TestStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		db := putDependent(f, "db")
		running := fleettest.NewFunction("running", 1, 1)
		running.Spec.DependsOn = []function.Ref{fleettest.RefOf("db")}
		fleettest.Put(f, running, fleettest.WatchdogStatus(1, 0))
		waiting := make(chan []error)
		go func() { waiting <- sendAtOnce(t.Context(), reg, f.Get(fleettest.RefOf("running")), 3, 0) }()
		go func() { waiting <- sendAtOnce(t.Context(), reg, db, 3, 0) }()
		synctest.Sleep(time.Second)
		stopped := *db.Function()
		stopped.Spec.Stopped = true
		f.Put(&stopped)
		for range 2 {
			if errs := <-waiting; len(errs) != 3 || errorReason(errs[0]) != "stopped" {
				t.Errorf("%v", errs)
			}
		}
		time.Sleep(time.Minute) // the wake-up of the waiting requests ends
		p.TakeCalls()
		sleeping := putDependent(f, "a", "db")
		for e, text := range map[*fleet.Entry]string{db: "db.ns: it was stopped", sleeping: "a.ns: its dependency db.ns was stopped"} {
			start := time.Now()
			errs := sendAtOnce(t.Context(), reg, e, 1, 0)
			if len(errs) != 1 || !strings.Contains(errs[0].Error(), text) || time.Since(start) > 0 {
				t.Errorf("after %v: %v, want %s", time.Since(start), errs, text)
			}
			reg.Wake(db)
		}
		time.Sleep(time.Minute)
		if wakes, _ := p.TakeCalls(); slices.Contains(wakes, fleettest.RefOf("db")) {
			t.Errorf("woke %v", wakes)
		}
		started := *fleettest.NewFunction("db", 1, 1)
		fleettest.Put(f, &started, fleettest.WatchdogStatus(1, 0))
		mustSendAtOnce(t, reg, db, 3, 0)
	})
}

func TestHibernatingFunctionWaitsForItsDependency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		c := newFakeCluster(f, p, time.Second)
		db, a := putDependent(f, "db"), putDependent(f, "a", "db")
		mustSendAtOnce(t, reg, a, 1, 0)
		time.Sleep(time.Minute)
		hibernating := *a.Function()
		hibernating.Hibernation.Replicas = 1
		f.Put(&hibernating)
		c.scaleToZero(db.Function().Ref)
		if mustSendAtOnce(t, reg, a, 1, 0); db.StartedPodCount() == 0 {
			t.Error("the request did not wait for the dependency")
		}
		time.Sleep(time.Minute)
	})
}

func TestDependencyDoesNotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		f.Put(fleettest.NewFunction("db", 1, 1))
		fn := fleettest.NewFunction("a", 1, 1)
		fn.Spec.DependsOn = []function.Ref{fleettest.RefOf("db")}
		errs := sendAtOnce(t.Context(), reg, fleettest.Put(f, fn, fleettest.WatchdogStatus(1, 0)), 1, 0)
		if len(errs) != 1 || errorReason(errs[0]) != "dependency" || !strings.Contains(errs[0].Error(), "db.ns") {
			t.Errorf("%v", errs)
		}
	})
}

// TestDependenciesBeforeSynced: until the fleet is synced, a missing dependency may
// exist, so requests wait for it.
func TestDependenciesBeforeSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		synced, _, p := newRegistry(t, nil)
		f := fleet.New(fleet.Config{})
		reg, err := New(Config{Fleet: f, Provider: p, Log: synced.cfg.Log}, func(function.Ref) {})
		if err != nil {
			t.Fatal(err)
		}
		fn := fleettest.NewFunction("a", 1, 1)
		fn.Spec.DependsOn = []function.Ref{fleettest.RefOf("db")}
		e := fleettest.Put(f, fn, fleettest.WatchdogStatus(1, 0))
		if got := f.Dependencies().Ignored; got != nil {
			t.Errorf("ignored %v", got)
		}
		start := time.Now()
		time.AfterFunc(time.Minute, func() { fleettest.Put(f, fleettest.NewFunction("db", 1, 1), fleettest.WatchdogStatus(1, 0)) })
		mustSendAtOnce(t, reg, e, 1, 0)
		if took := time.Since(start); took != time.Minute {
			t.Errorf("waited %v", took)
		}
		f.Delete(fleettest.RefOf("db"))
		f.MarkSynced()
		if got := f.Dependencies().Ignored; len(got) != 1 {
			t.Errorf("after the fleet is synced: ignored %v", got)
		}
	})
}

func TestStartWithAny(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		newFakeCluster(f, p, 0)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- reg.Run(ctx) }()
		for i := range 50 {
			fn := fleettest.NewFunction(fmt.Sprintf("f%d", i), 0, 0)
			fn.Spec.StartWithAny = i >= 48
			f.Put(fn)
		}
		time.Sleep(time.Second)
		mustSendAtOnce(t, reg, f.Get(fleettest.RefOf("f7")), 10, 0)
		synctest.Wait()
		if got, want := wokenNames(p), []string{"f48", "f49", "f7"}; !slices.Equal(got, want) {
			t.Errorf("woke %v, want %v", got, want)
		}
		time.Sleep(time.Minute)
		start := time.Now()
		mustSendAtOnce(t, reg, f.Get(fleettest.RefOf("f7")), 1, 0)
		if got := reg.DispatcherFor(f.Get(fleettest.RefOf("f48"))).demand(start).LastWake; !got.Equal(start) {
			t.Errorf("a request does not keep the others awake: LastWake is %v, want %v", got, start)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestWakeWithoutRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		newFakeCluster(f, p, 0)
		putDependent(f, "db")
		a := putDependent(f, "a", "db")
		for range 10 {
			reg.Wake(a)
		}
		synctest.Wait()
		if got, want := wokenNames(p), []string{"a", "db"}; !slices.Equal(got, want) {
			t.Errorf("woke %v, want %v", got, want)
		}
		if d := reg.DispatcherFor(a).demand(time.Now()); d.LastWake.IsZero() || d.Requests != 0 {
			t.Errorf("%+v", d)
		}
	})
}

// TestDependencyCycle: one dependency of a cycle is ignored.
func TestDependencyCycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, nil)
		newFakeCluster(f, p, time.Second)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- reg.Run(ctx) }()
		a, b := putDependent(f, "a", "b"), putDependent(f, "b", "a")
		time.Sleep(time.Second)
		if reg.ignoresDependency(fleettest.RefOf("a"), fleettest.RefOf("b")) == reg.ignoresDependency(fleettest.RefOf("b"), fleettest.RefOf("a")) {
			t.Error("not exactly one of the two dependencies is ignored")
		}
		for _, e := range []*fleet.Entry{a, b} {
			mustSendAtOnce(t, reg, e, 5, 0)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute)
	})
}

// wokenNames returns the names of the woken functions since the last call.
func wokenNames(p *fleettest.Provider) (names []string) {
	wakes, _ := p.TakeCalls()
	for _, ref := range wakes {
		names = append(names, ref.Name)
	}
	slices.Sort(names)
	return names
}

// TestReportIgnoredDependencies: an ignored dependency is listed, and its
// function's owner gets one event as long as nothing changes.
func TestReportIgnoredDependencies(t *testing.T) {
	reg, f, p := newRegistry(t, nil)
	put := func(name string, dependencies ...string) {
		fn := &function.Function{Ref: fleettest.RefOf(name), Spec: fleettest.DefaultSpec()}
		for _, dependency := range dependencies {
			fn.Spec.DependsOn = append(fn.Spec.DependsOn, fleettest.RefOf(dependency))
		}
		f.Put(fn)
	}
	update := func() string {
		reg.updateIgnoredDependencies()
		var all []string
		for _, e := range p.TakeEvents() {
			if !e.Warning || e.Reason != "DependencyIgnored" {
				t.Errorf("%+v", e)
			}
			all = append(all, e.Message)
		}
		return strings.Join(all, "; ")
	}
	if got := update(); got != "" {
		t.Errorf("no dependencies: %s", got)
	}
	put("a", "b")
	put("b", "a")
	cycle := update()
	if !strings.Contains(cycle, `weir/depends-on="a.ns"`) {
		t.Errorf("a cycle: %q", cycle)
	}
	if got := update(); got != "" {
		t.Errorf("reported twice: %q", got)
	}
	if got := reg.IgnoredDependencies(fleettest.RefOf("b")); len(got) != 1 || got[0].Value != "a.ns" || reg.IgnoredDependencies(fleettest.RefOf("a")) != nil {
		t.Errorf("ignored dependencies of b: %v", got)
	}
	put("b")
	put("a", "nobody")
	if got := update(); !strings.Contains(got, "nobody.ns") {
		t.Errorf("an unknown dependency: %q", got)
	}
	put("a", "b")
	if got := update(); got != "" {
		t.Errorf("corrected: %q", got)
	}
	put("b", "a")
	if got := update(); got != cycle {
		t.Errorf("the same cycle again: %q", got)
	}
}

func TestDependencyIsDownAfterAHoldTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, p := newRegistry(t, func(c *Config) { c.HoldTime = time.Minute })
		c := newFakeCluster(f, p, 0)
		putDependent(f, "db")
		a := putDependent(f, "a", "db")
		p.OnWake = func(ctx context.Context, ref function.Ref, n int) error {
			if ref.Name == "db" {
				return nil
			}
			return c.wake(ctx, ref, n)
		}
		isDown := func() bool { return reg.DispatcherFor(a).demand(time.Now()).DependencyDown }
		go sendAtOnce(t.Context(), reg, a, 1, 0)
		time.Sleep(50 * time.Second)
		if isDown() {
			t.Error("a dependency is down although it may still start")
		}
		go sendAtOnce(t.Context(), reg, a, 1, 0)
		time.Sleep(20 * time.Second)
		if !isDown() {
			t.Error("a dependency is not down after a hold time")
		}
		time.Sleep(time.Minute) // no request is left to notice the start
		if err := c.wake(t.Context(), fleettest.RefOf("db"), 1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if isDown() {
			t.Error("a dependency is down although it has started")
		}
	})
}
