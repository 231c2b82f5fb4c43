package autoscaler

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestFullPodMayGoIfItsRequestsFinish(t *testing.T) {
	const limited, grace = "watchdog_drain_seconds 605\n", 605 * time.Second
	risk := func(cause string) string { return limited + `watchdog_drain_risk{cause="` + cause + "\"} 1\n" }
	for _, test := range []struct {
		metrics string
		pod     function.Pod
		advice  string
	}{
		{limited, function.Pod{GracePeriod: grace}, ""},
		{"", function.Pod{Ready: true}, ""},
		{"", function.Pod{GracePeriod: grace}, "fwatchdog of this release"},
		{limited, function.Pod{GracePeriod: time.Minute}, "at least 605"},
		{limited, function.Pod{GracePeriod: grace, PreStop: 5 * time.Second}, "at least 610"},
		{limited, function.Pod{GracePeriod: grace, MayStopEarly: true}, "native sidecars"},
		{risk("exec_timeout"), function.Pod{GracePeriod: grace}, "set exec_timeout"},
		{risk("shutdown_timeout"), function.Pod{GracePeriod: grace}, "raise shutdown_timeout"},
		{risk("streams"), function.Pod{GracePeriod: grace}, "WebSockets"},
		{risk("waiting"), function.Pod{GracePeriod: grace}, "no request waits"},
		{risk("new"), function.Pod{GracePeriod: grace}, "fwatchdog of this release"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, capacitySpec(), 1)
			counters, err := scrape.ParseCounters(strings.NewReader("watchdog_ready 0\nhttp_requests_in_flight 1\n" + test.metrics))
			if err != nil {
				t.Fatal(err)
			}
			c.pods["f-0"] = &counters
			fn, pod := *c.entry().Function(), test.pod
			pod.Name, pod.UID, pod.MetricsAddr = "f-0", "f-0", "f-0"
			fn.Pods = []function.Pod{pod}
			c.fleet.Put(&fn)
			if d := c.measurer()(fleet.Demand{}); d.UnreadyBusy != (test.advice != "") || !strings.Contains(d.DrainAdvice, test.advice) {
				t.Errorf("%q: kept %v with %q, expected %q", test.metrics, d.UnreadyBusy, d.DrainAdvice, test.advice)
			}
		})
	}
}

func TestPendingPodHasNoLoad(t *testing.T) {
	for _, observer := range []*function.ObserverSidecar{nil, {}} {
		for pending, unread := range map[bool]int{true: 0, false: 1} {
			c := newCluster(t, capacitySpec(), 1)
			fn := *c.entry().Function()
			fn.Spec.ZeroAfter = time.Hour
			fn.Pods = []function.Pod{{Name: "new", UID: "new", Created: time.Now(), Pending: pending, Observer: observer}}
			c.fleet.Put(&fn)
			if d := c.measureOnce(New(Config{Fleet: c.fleet, Counters: c, LocalDemand: c.localDemand})); d.UnreadPods != unread {
				t.Errorf("pending %v, observer %v: %d unread pods", pending, observer, d.UnreadPods)
			}
		}
	}
}
