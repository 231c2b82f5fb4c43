package dispatch

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// withFailures returns a function with one pod for each Failure.
func withFailures(name string, failures ...string) *function.Function {
	fn := fleettest.NewFunction(name, len(failures), len(failures))
	for i, failure := range failures {
		fn.Pods[i].Failure = failure
	}
	return fn
}

// expectRejected checks that a request is rejected after exactly this time.
func expectRejected(t *testing.T, d *Dispatcher, after time.Duration, text string) {
	t.Helper()
	start := time.Now()
	err := (&testRequest{d: d}).run(t.Context())
	if waited := time.Since(start); err == nil || waited != after || !strings.Contains(err.Error(), text) {
		t.Errorf("%v after %s; expected %q after %s", err, waited, text, after)
	}
}

func TestFailingFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, withFailures("a", ""), fleet.PodStatus{}))
		call := make(chan error, 1)
		go func() { call <- (&testRequest{d: d, Waiter: Waiter{Kind: KindAsyncCall}}).run(t.Context()) }()
		time.AfterFunc(5*time.Second, func() { f.Put(withFailures("a", "ErrImagePull")) })
		expectRejected(t, d, 5*time.Second, "a.ns: it cannot start: ErrImagePull")
		expectRejected(t, d, 0, "ErrImagePull")

		// A rollout adds a pod that works.
		f.Put(withFailures("a", "ErrImagePull", ""))
		time.AfterFunc(time.Minute, func() { d.entry.Load().Pods()[1].SetStatus(fleettest.WatchdogStatus(0, 0)) })
		if err := (&testRequest{d: d}).run(t.Context()); err != nil {
			t.Errorf("after the fix: %v", err)
		}
		if err := <-call; err != nil {
			t.Errorf("the asynchronous call: %v", err)
		}
	})
}

func TestFailureThatHoldsRequests(t *testing.T) {
	for name, change := range map[string]func(*function.Function){
		"the pod is stopping":   func(fn *function.Function) { fn.Pods[0].Stopping = true },
		"it was scaled to zero": func(fn *function.Function) { fn.Replicas = 0 },
		"another waits for nodes": func(fn *function.Function) {
			fn.Pods = append(fn.Pods, function.Pod{UID: "b", Reason: "Unschedulable"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				reg, f, _ := newRegistry(t, nil)
				fn := withFailures("a", "CrashLoopBackOff")
				change(fn)
				expectRejected(t, reg.DispatcherFor(fleettest.Put(f, fn, fleet.PodStatus{})), DefaultMaxWaitTime, "no replica started")
			})
		})
	}
}

// A function that some requests crash is likely to serve the others after its restart.
func TestFailureAfterServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, withFailures("a", ""), fleettest.WatchdogStatus(0, 0)))
		acquireNow(t, d).release(ResultConnectionBroken)
		fleettest.Put(f, withFailures("a", "CrashLoopBackOff"), fleet.PodStatus{})
		expectRejected(t, d, 15*time.Second, "CrashLoopBackOff")
	})
}

func TestFailingDependency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		f.Put(withFailures("db", "ErrImagePull"))
		fn := withFailures("a", "")
		fn.Spec.DependsOn = []function.Ref{fleettest.RefOf("db")}
		expectRejected(t, reg.DispatcherFor(fleettest.Put(f, fn, fleet.PodStatus{})), 0, "its dependency db.ns cannot start: ErrImagePull")
	})
}

func TestHoldTimeoutOfFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		put := func(hold time.Duration) *fleet.Entry {
			fn := withFailures("a", "")
			fn.Spec.HoldTimeout = hold
			return fleettest.Put(f, fn, fleet.PodStatus{})
		}
		expectRejected(t, reg.DispatcherFor(put(3*time.Second)), 3*time.Second, "within 3s")
		expectRejected(t, reg.DispatcherFor(put(10*time.Minute)), 10*time.Minute, "within 10m0s")
		// A change applies to waiting requests too, or they would delay those behind them.
		time.AfterFunc(time.Second, func() { put(5 * time.Second) })
		expectRejected(t, reg.DispatcherFor(put(time.Hour)), 5*time.Second, "within 5s")
	})
}

func TestHoldTimeBeginsAfterOldReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn := withFailures("a", "")
		fn.Spec.HoldTimeout, fn.HoldFrom = 3*time.Second, time.Now().Add(5*time.Minute)
		expectRejected(t, reg.DispatcherFor(fleettest.Put(f, fn, fleet.PodStatus{})), 5*time.Minute+3*time.Second, "within 3s")
	})
}
