package measure

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
	"github.com/weir-run/weir/test/support/scrapetest"
)

func TestMergeFailures(t *testing.T) {
	t.Parallel()
	now := time.Now()
	of := func(failed, requests int, ago time.Duration) fleet.Failures {
		return fleet.Failures{Failed: failed, Requests: requests, LastRequest: now.Add(-ago)}
	}
	for name, c := range map[string]struct {
		own, peer, pods  fleet.Failures
		failed, requests int
	}{
		"no requests":       {},
		"two instances":     {own: of(1, 2, 0), peer: of(2, 8, time.Second), pods: of(3, 10, 0), failed: 3, requests: 10},
		"errors of weir":    {own: of(4, 5, 0), pods: of(0, 1, 0), failed: 4, requests: 5},
		"direct requests":   {own: of(0, 1, 0), pods: of(9, 10, 0), failed: 9, requests: 10},
		"recovered at peer": {own: of(5, 5, 2*time.Minute), peer: of(0, 1, 0), pods: of(5, 5, 2*time.Minute), requests: 1},
		"idle":              {own: of(5, 5, 30*time.Minute), failed: 5, requests: 5},
		"long idle":         {own: of(5, 5, 2*time.Hour)},
	} {
		gateways := []GatewayDemand{{Demand: &fleet.Demand{Failures: c.own}}, {Demand: &fleet.Demand{Failures: c.peer}}}
		if got := mergeFailures(now, gateways, c.pods); got.Failed != c.failed || got.Requests != c.requests {
			t.Errorf("%s: %d of %d, want %d of %d", name, got.Failed, got.Requests, c.failed, c.requests)
		}
	}
}

func TestDirectRequestsFail(t *testing.T) {
	address, metrics := scrapetest.Serve(t, 0, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	s, pod, last := scrape.New(), scrapetest.PodAt(metrics), new(History)
	defer s.Close()
	evaluate := func() Failures {
		counters, err := s.Read(t.Context(), pod)
		if err != nil {
			t.Fatal(err)
		}
		c := new(Meter).begin(Snapshot{last: last, Function: new(function.Function), Pods: []*fleet.Pod{pod}, Now: time.Now(), Counters: map[string]PodCounters{pod.Info().UID: {Counters: counters}}})
		last = c.next
		defer c.saveReadings()
		return c.countFailures()
	}
	evaluate()
	response, err := http.Get("http://" + address)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	programtest.Eventually(t, "the request is counted", func() bool { return evaluate().Requests > 0 })
	if got := evaluate(); got.Failed != 1 || got.Share != 1 {
		t.Errorf("%+v, want 1 of 1", got)
	}
}

func TestFailuresAfterALongPause(t *testing.T) {
	t.Parallel()
	// If the pod was awake, the requests may be as old as the last reading.
	for asleep, want := range map[bool]int{true: 2, false: 0} {
		pod, now := scrapetest.PodAt("a:1"), time.Now()
		last := map[string]PodCounters{pod.Info().UID: {Counters: scrape.Counters{At: now.Add(-time.Hour)}, Asleep: asleep}}
		read := map[string]PodCounters{pod.Info().UID: {Counters: scrape.Counters{At: now, Requests: 2, Served: 2, Failed: 2}}}
		c := new(Meter).begin(Snapshot{last: &History{pods: last}, Pods: []*fleet.Pod{pod}, Now: now, Counters: read})
		if got := c.countFailures().Failed; got != want {
			t.Errorf("asleep %t: %d have failed, want %d", asleep, got, want)
		}
	}
}
