package dispatch

import (
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// almostEqual ignores rounding errors.
func almostEqual(a, b float64) bool { return math.Abs(a-b) < 1e-6 }

func TestReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		fn := fleettest.NewFunction("a", 1, 1)
		d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 0)))
		start := time.Now()
		for i := range 5 {
			go func() {
				// Two run at once, for ten seconds each: 0-10, 0-10, 10-20, 10-20, 20-30.
				time.Sleep(time.Duration(i) * time.Millisecond)
				r := &testRequest{d: d}
				if err := r.acquire(t.Context()); err != nil {
					t.Error(err)
				}
				time.Sleep(10*time.Second - time.Duration(i%2)*time.Millisecond)
				r.release(ResultHandled)
				d.CountFinished(false)
			}()
		}
		synctest.Sleep(5 * time.Second)
		got := reg.Report().Functions[0]
		if got.Function != "a.ns" || got.Running != 2 || got.Waiting != 3 || got.Requests != 5 || !got.LastEnd.IsZero() || !got.LastWake.IsZero() {
			t.Errorf("after 5 s: %+v", got)
		}
		if want := 2*5 - .001; !almostEqual(got.RunningSeconds, want) || !almostEqual(got.Pods["a-0"].RunningSeconds, want) {
			t.Errorf("RunningSeconds %v, of the pod %v, want %v", got.RunningSeconds, got.Pods["a-0"].RunningSeconds, want)
		}
		if want := 3*5 - .002 - .003 - .004; !almostEqual(got.WaitingSeconds, want) {
			t.Errorf("WaitingSeconds %v, want %v", got.WaitingSeconds, want)
		}
		if !got.LastStart.Equal(start.Add(4 * time.Millisecond)) {
			t.Errorf("LastStart is %v after the first request", got.LastStart.Sub(start))
		}
		time.Sleep(time.Hour)
		got = reg.Report().Functions[0]
		pod := got.Pods["a-0"]
		if got.Running != 0 || got.Waiting != 0 || pod.Running != 0 || pod.Attempts != 5 || pod.Rejected != 0 || pod.UID != "a-0" {
			t.Errorf("an hour later: %+v", got)
		}
		if want := 5*10 - 2*.001; !almostEqual(got.RunningSeconds, want) || !almostEqual(pod.RunningSeconds, want) {
			t.Errorf("RunningSeconds %v, of the pod %v, want %v", got.RunningSeconds, pod.RunningSeconds, want)
		}
		if end := got.LastEnd.Sub(start); end < 29*time.Second || end > 31*time.Second {
			t.Errorf("LastEnd is %v after the first request", end)
		}
		if n := reg.RequestCount(fn.Ref); n != 5 {
			t.Errorf("RequestCount is %d", n)
		}
		if n := reg.RequestCount(fleettest.RefOf("b")); n != 0 {
			t.Errorf("RequestCount of an unknown function is %d", n)
		}
	})
}

// TestReportOfPods: rejected attempts count separately, removed pods not at all.
func TestReportOfPods(t *testing.T) {
	reg, f, _ := newRegistry(t, nil)
	d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 2, 2), fleettest.WatchdogStatus(2, 0)))
	acquireNow(t, d).release(ResultRejected)
	acquireNow(t, d).release(ResultHandled)
	pods := d.demand(time.Now()).Pods
	if pods["a-0"].Rejected != 1 || pods["a-0"].Attempts != 0 || pods["a-1"].Attempts != 1 {
		t.Errorf("%+v", pods)
	}
	fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleettest.WatchdogStatus(2, 0))
	if pods := d.demand(time.Now()).Pods; len(pods) != 1 || pods["a-0"].Rejected != 1 {
		t.Errorf("after a pod was removed: %+v", pods)
	}
}

// TestReportOfChanges: a reader that has a report gets only what may have changed
// since.
func TestReportOfChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		send := func(name string) {
			t.Helper()
			d := reg.DispatcherFor(f.Get(fleettest.RefOf(name)))
			acquireNow(t, d).release(ResultHandled)
			d.CountFinished(false)
		}
		expect := func(what string, earlier fleet.DemandReport, want string, since int64) fleet.DemandReport {
			t.Helper()
			r := reg.ReportChanges(earlier.Gateway, earlier.Revision)
			var names []string
			for _, d := range r.Functions {
				names = append(names, d.Function[:1])
			}
			slices.Sort(names)
			if got := strings.Join(names, ""); got != want || r.Since != since || r.Revision == 0 || r.Gateway != reg.id {
				t.Errorf("%s: %q since %d, revision %d; want %q since %d", what, got, r.Since, r.Revision, want, since)
			}
			return r
		}
		for _, name := range []string{"a", "b", "c", "d"} {
			fleettest.Put(f, fleettest.NewFunction(name, 1, 1), fleettest.WatchdogStatus(2, 0))
			send(name)
		}
		f.Put(fleettest.NewFunction("e", 0, 0))
		first := expect("everything", fleet.DemandReport{}, "abcd", 0)
		expect("at once", first, "abcd", first.Revision) // within reportOverlap
		time.Sleep(2 * reportOverlap)
		second := expect("later", first, "abcd", first.Revision)
		expect("no change", second, "", second.Revision)
		time.Sleep(time.Minute)
		send("b")
		running := acquireNow(t, reg.DispatcherFor(f.Get(fleettest.RefOf("c"))))
		reg.Wake(f.Get(fleettest.RefOf("e")))
		third := expect("a finished and a running request, and a wake", second, "bce", second.Revision)
		time.Sleep(time.Hour)
		fourth := expect("an hour later", third, "bce", third.Revision)
		expect("one request is running", fourth, "c", fourth.Revision)
		running.release(ResultHandled)
		time.Sleep(time.Second)
		expect("it has finished", fourth, "c", fourth.Revision)
		time.Sleep(time.Hour)
		for what, earlier := range map[string]fleet.DemandReport{
			"of another gateway":  {Revision: fourth.Revision, Gateway: "other"},
			"without a gateway":   {Revision: fourth.Revision},
			"a future revision":   {Revision: 1 << 62, Gateway: reg.id},
			"a negative revision": {Revision: -1, Gateway: reg.id},
		} {
			expect(what, earlier, "abcde", 0)
		}
	})
}

// TestReportOfDeletedFunction: a reader of changes learns that a deleted function
// has no load, and does not confuse it with a new one of the same name.
func TestReportOfDeletedFunction(t *testing.T) {
	for _, recreated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			reg, f, _ := newRegistry(t, nil)
			fn := fleettest.NewFunction("a", 1, 1)
			d := reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 0)))
			running := acquireNow(t, d)
			first := reg.demandReportSince(0)
			if got := first.Functions[0]; got.Running != 1 {
				t.Fatalf("%+v", got)
			}
			time.Sleep(time.Second)
			f.Delete(fn.Ref)
			running.release(ResultHandled)
			d.CountFinished(false)
			reg.removeDispatcher(d)
			if recreated {
				acquireNow(t, reg.DispatcherFor(fleettest.Put(f, fn, fleettest.WatchdogStatus(2, 0))))
			}
			time.Sleep(2 * reportOverlap)
			all := reg.demandReportSince(first.Revision).Functions
			if len(all) == 0 {
				t.Fatal("the report does not mention the function")
			}
			if last := all[len(all)-1]; last.Function != "a.ns" || (last.Running == 1) != recreated || !last.LastEnd.IsZero() {
				t.Errorf("%+v", last)
			}
			time.Sleep(2 * removedDispatcherTTL)
			revision := reg.demandReportSince(0).Revision
			time.Sleep(time.Second)
			if all := reg.demandReportSince(revision).Functions; len(all) > 0 && !recreated {
				t.Errorf("after removedRetention: %+v", all)
			}
			other := fleettest.NewFunction("b", 1, 1)
			d = reg.DispatcherFor(fleettest.Put(f, other, fleettest.WatchdogStatus(2, 0)))
			f.Delete(other.Ref)
			reg.removeDispatcher(d)
			if len(reg.removed) != 1 {
				t.Errorf("%d removed functions are remembered", len(reg.removed))
			}
		})
	}
}

func TestNewChecksConfig(t *testing.T) {
	if _, err := New(Config{}, nil); err == nil || !strings.Contains(err.Error(), "Provider") {
		t.Errorf("empty Config: %v", err)
	}
}
