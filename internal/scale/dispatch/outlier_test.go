package dispatch

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// ward is a function whose pods f-0, f-1 and so on have one slot each, and are filled in that order.
type ward struct {
	t       *testing.T
	d       *Dispatcher
	e       *fleet.Entry
	fleet   *fleet.Fleet
	failing []string
}

func testWard(t *testing.T, pods int, failing []string, body func(*testing.T, *ward)) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, func(c *Config) { c.HoldTime = 10 * time.Second })
		e := fleettest.Put(f, fleettest.NewFunction("f", pods, pods), fleettest.WatchdogStatus(1, 0))
		body(t, &ward{t, reg.DispatcherFor(e), e, f, failing})
	})
}

// answer ends a request as its pod does, and reports whether it has failed.
func (w *ward) answer(r *testRequest) bool {
	failed := slices.Contains(w.failing, r.pod.Info().Name)
	r.Outcome = map[bool]Outcome{false: OutcomeSuccess, true: OutcomeFailure}[failed]
	r.release(ResultHandled)
	return failed
}

// send sends requests with a pause after each, and returns how many have failed. None may have to wait.
func (w *ward) send(n int, pause time.Duration) (failed int) {
	w.t.Helper()
	for range n {
		if w.answer(acquireNow(w.t, w.d)) {
			failed++
		}
		time.Sleep(pause)
	}
	return failed
}

// await returns a request once it has a slot, and how long that took.
func (w *ward) await(kind RequestKind) (*testRequest, time.Duration) {
	w.t.Helper()
	r, start := &testRequest{d: w.d, Waiter: Waiter{Kind: kind}}, time.Now()
	if err := r.acquire(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	return r, time.Since(start)
}

func TestFailingPodGetsOnlyTrials(t *testing.T) {
	testWard(t, 2, []string{"f-0"}, func(t *testing.T, w *ward) {
		// In 100 s, the trials are at 0.2, 1, 3, 7, 15, 31, 61 and 91 s.
		if failed := w.send(10_000, 10*time.Millisecond); failed != outcomeHistoryLength+8 {
			t.Errorf("%d requests have failed", failed)
		}
		if pods := w.d.demand(time.Now()).Pods; w.d.countUnhealthyPods() != 1 || pods["f-0"].LastUnhealthy.IsZero() || !pods["f-1"].LastUnhealthy.IsZero() {
			t.Errorf("%d pods are unhealthy: %+v", w.d.countUnhealthyPods(), pods)
		}
		if w.e.Pods()[0].HasServed() || !w.e.Pods()[1].HasServed() {
			t.Error("only f-1 has served")
		}
		w.failing = nil
		w.send(30, time.Second)
		if r := acquireNow(t, w.d); r.pod.Info().Name != "f-0" || r.trial || w.d.countUnhealthyPods() != 0 {
			t.Error("the pod is still ejected after a success")
		}
	})
}

func TestRareRequestsAreNotAllTrials(t *testing.T) {
	testWard(t, 2, []string{"f-0"}, func(t *testing.T, w *ward) {
		w.send(outcomeHistoryLength, time.Minute)
		if failed := w.send(110, time.Minute); failed != 10 {
			t.Errorf("%d of 110 requests have failed", failed)
		}
	})
}

func TestNeitherTheLastPodNorMoreThanHalfAreEjected(t *testing.T) {
	for _, row := range []struct{ pods, failing, ejected int }{{1, 1, 0}, {2, 2, 0}, {3, 3, 0}, {3, 2, 1}, {4, 2, 2}, {5, 4, 1}} {
		testWard(t, row.pods, []string{"f-0", "f-1", "f-2", "f-3"}[:row.failing], func(t *testing.T, w *ward) {
			w.send(1, 0)
			for _, p := range w.d.endpoints.all[:row.failing] {
				for range outcomeHistoryLength {
					p.health.addFailure(&w.d.endpoints.health, false, time.Now())
				}
			}
			for range row.pods - row.ejected {
				acquireNow(t, w.d)
			}
			if p := w.d.endpointWithSlotFor(&Waiter{}, w.e, time.Now()); p != nil {
				t.Errorf("%+v: %s is not ejected", row, p.pod.Info().Name)
			}
		})
	}
}

func TestRequestsThatFailEverywhereMakeNoPodUnhealthy(t *testing.T) {
	for _, pause := range []time.Duration{0, 100 * time.Millisecond, time.Minute} {
		testWard(t, 3, []string{"f-0", "f-1", "f-2"}, func(t *testing.T, w *ward) {
			for i := range 200 {
				if w.send(1, pause); w.d.countUnhealthyPods() > 0 {
					t.Fatalf("with pauses of %s, a pod is unhealthy after %d requests", pause, i+1)
				}
			}
			acquireNow(t, w.d)
			w.send(outcomeHistoryLength, 0) // the last pod gets its first requests
			acquireNow(t, w.d)
			acquireNow(t, w.d)
		})
	}
}

func TestBadRequestsBesideAFullPodDelayNoOthers(t *testing.T) {
	testWard(t, 2, []string{"f-1"}, func(t *testing.T, w *ward) {
		w.send(outcomeHistoryLength, 0)
		acquireNow(t, w.d) // a long job fills f-0, so f-1 gets all the bad requests
		for range 100 {
			r, took := w.await(KindClient)
			if w.answer(r); took > unconfirmedFailurePause || w.d.countUnhealthyPods() > 0 {
				t.Fatalf("a request has waited for %s, and %d pods are unhealthy", took, w.d.countUnhealthyPods())
			}
		}
	})
}

func TestLongJobElsewhereDoesNotKeepRequestsFromAnEjectedPod(t *testing.T) {
	testWard(t, 2, []string{"f-0"}, func(t *testing.T, w *ward) {
		w.send(outcomeHistoryLength+successesUntilTrialBackoff+1, 0)
		acquireNow(t, w.d) // a long job fills f-1, so f-0 gets all the bad requests
		for range 20 {
			r, took := w.await(KindClient)
			if w.answer(r); took > minTrialPause || w.d.countUnhealthyPods() > 0 {
				t.Fatalf("a request has waited for %s, and %d pods are unhealthy", took, w.d.countUnhealthyPods())
			}
		}
	})
}

func TestWaitingRequestsDoNotStarveBesideAnEjectedPod(t *testing.T) {
	status := func(s fleet.PodStatus) func(*ward) { return func(w *ward) { w.e.Pods()[1].SetStatus(s) } }
	for name, row := range map[string]struct {
		kind   RequestKind
		change func(*ward) // happens to the working pod, which is full, after a second
		within time.Duration
	}{
		"full, until the hold timeout": {KindClient, func(*ward) {}, 10 * time.Second},
		"full, until a trial":          {KindAsyncCall, func(*ward) {}, maxTrialPause},
		"drains":                       {KindClient, func(w *ward) { w.e.Pods()[1].MarkStopping() }, time.Second},
		"unreachable":                  {KindAsyncCall, func(w *ward) { w.e.Pods()[1].MarkUnreachable() }, time.Second},
		"cannot restart":               {KindClient, status(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, Condition: fleet.ConditionFailed}), time.Second},
		"vanishes":                     {KindClient, func(w *ward) { w.fleet.Put(fleettest.NewFunction("f", 1, 1)) }, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testWard(t, 2, []string{"f-0"}, func(t *testing.T, w *ward) {
				w.send(640, 100*time.Millisecond) // the next trial is at 93 s
				w.d.endpoints.health.usualTime = time.Minute
				acquireNow(t, w.d)
				time.AfterFunc(time.Second, func() { row.change(w) })
				if r, took := w.await(row.kind); r.pod.Info().Name != "f-0" || took < time.Second || took > row.within {
					t.Errorf("got %s after %s", r.pod.Info().Name, took)
				}
			})
		})
	}
}

func TestRetryDoesNotWaitIfOnlyAnEjectedPodIsLeft(t *testing.T) {
	testWard(t, 2, []string{"f-0"}, func(t *testing.T, w *ward) {
		w.send(outcomeHistoryLength, 0)
		r, start := acquireNow(t, w.d), time.Now()
		r.release(ResultHandled)
		if !w.d.WaitForOtherPod(t.Context(), &r.Waiter) || r.pod.Info().Name != "f-0" || time.Since(start) > 0 {
			t.Errorf("got %s after %s", r.pod.Info().Name, time.Since(start))
		}
	})
}

func TestHealthCheckIsNoTrialAndNoSuccess(t *testing.T) {
	testWard(t, 2, nil, func(t *testing.T, w *ward) {
		r, _ := w.await(KindHealthCheck)
		if w.answer(r); r.pod.HasServed() {
			t.Error("the health check counts as served")
		}
		w.failing = []string{"f-0"}
		w.send(outcomeHistoryLength+successesPerTrial, 0)
		time.Sleep(time.Minute)
		if r, _ := w.await(KindHealthCheck); r.pod.Info().Name != "f-1" {
			t.Error("the health check has gone to the ejected pod")
		}
	})
}
