package dispatch

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

func oneSlotWith(list string) fleet.PodStatus {
	s := fleettest.WatchdogStatus(1, 0)
	s.Light = list
	return s
}

type withMethod string

func (m withMethod) MatchesLightList(l light.List) bool {
	return l.Matches(&http.Request{Method: string(m)}, "/")
}

// FairQueueClient takes the method for the name of the client.
func (m withMethod) FairQueueClient(k waitlist.FairQueueKey) waitlist.ClientID {
	return k.ClientOf(&http.Request{RemoteAddr: string(m)}, false)
}

// arrive returns a request once it runs or waits.
func arrive(t *testing.T, d *Dispatcher, method string) *testRequest {
	r := &testRequest{d: d, Waiter: Waiter{Request: withMethod(method)}}
	go func() { _ = r.acquire(t.Context()) }()
	synctest.Wait()
	return r
}

func wantLoad(t *testing.T, d *Dispatcher, running, waiting int) {
	t.Helper()
	synctest.Wait()
	if l := d.Load(); l.Running != running || l.Waiting != waiting {
		t.Fatalf("%d requests run and %d wait, want %d and %d", l.Running, l.Waiting, running, waiting)
	}
}

func TestLightPassesJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), fleet.PodStatus{})
		d := reg.DispatcherFor(e)
		arrive(t, d, "POST")
		arrive(t, d, "POST")
		early := arrive(t, d, "GET") // before the list is known
		e.Pods()[0].SetStatus(oneSlotWith("GET"))
		wantLoad(t, d, 2, 1)

		e.Pods()[0].MarkFull()
		early.release(ResultRejected)
		go func() { _ = d.Wait(t.Context(), &early.Waiter) }()
		wantLoad(t, d, 1, 2)
		time.Sleep(2 * lightRejectionBackoff)
		wantLoad(t, d, 2, 1)

		for range light.MaxConcurrent {
			arrive(t, d, "GET")
		}
		wantLoad(t, d, 1+light.MaxConcurrent, 2)
		early.release(ResultHandled)
		wantLoad(t, d, 1+light.MaxConcurrent, 1)
	})
}

func TestLightInRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, _ := newRegistry(t, nil)
		e := fleettest.Put(f, fleettest.NewFunction("a", 2, 2), oneSlotWith("PUT"))
		e.Pods()[1].SetStatus(oneSlotWith("GET"))
		for i, method := range []string{"PUT", "GET", "PUT", "GET"} {
			if r := arrive(t, reg.DispatcherFor(e), method); r.state != stateRunningSlotless || r.Pod() != e.Pods()[i%2] {
				t.Errorf("%s is not light in the pod that lists it", method)
			}
		}
	})
}

func TestLightWakesWithoutLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, f, provider := newRegistry(t, nil)
		d := reg.DispatcherFor(fleettest.Put(f, fleettest.NewFunction("a", 1, 1), oneSlotWith("GET")))
		f.Put(fleettest.NewFunction("a", 0, 0))
		for range 5 {
			arrive(t, d, "GET")
		}
		time.Sleep(time.Second)
		if got := d.demand(time.Now()); provider.WakeCount() == 0 || got.Waiting != 1 || !got.OnlyLight || got.WaitingSeconds != 0 {
			t.Errorf("%d wakes, %+v", provider.WakeCount(), got)
		}
		e := fleettest.Put(f, fleettest.NewFunction("a", 1, 1), oneSlotWith("GET"))
		wantLoad(t, d, 5, 0)
		time.Sleep(time.Hour)
		got := d.demand(time.Now())
		if got.Running != 1 || got.RunningSeconds != 0 || got.Pods[e.Pods()[0].Info().Name].Light != 5 || d.unchangedSince(time.Now()) {
			t.Errorf("%+v", got)
		}
	})
}
