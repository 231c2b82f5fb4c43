package autoscaler

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestWaitingRequestsAreLoadWithoutMetrics(t *testing.T) {
	serves := fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindWatchdog, MaxInflight: 10}
	for name, row := range map[string]struct {
		status    fleet.PodStatus
		exclusive bool
		within    time.Duration
		events    int
	}{
		"blocked port":            {serves, false, 2 * TickInterval, 1},
		"blocked port, exclusive": {serves, true, 22 * time.Second, 1},
		"dead pod":                {unreachable, false, 2 * TickInterval, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, zeroSpec(), 1)
				c.fn.Exclusive = row.exclusive
				c.loseNode(row.status, func(p *function.Pod) { p.MetricsAddr = "f-0:8081" })
				c.setWaiting(15)
				c.run(func(*Autoscaler) {
					wait(row.within)
					if c.replicas() != 3 {
						t.Errorf("15 requests wait: wrote %q", c.written())
					}
					c.setWaiting(0)
					wait(10 * time.Minute)
					if c.replicas() != 3 {
						t.Errorf("scaled down with an unread pod: wrote %q", c.written())
					}
				})
				events := slices.DeleteFunc(c.events, func(e function.Event) bool {
					return e.Reason != "MetricsUnavailable" || !strings.Contains(e.Message, "port 8081")
				})
				if len(events) != row.events {
					t.Errorf("Events %+v", events)
				}
			})
		})
	}
}
