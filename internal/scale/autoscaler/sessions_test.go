package autoscaler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// sessionCluster has four pods, and sessions that last 100 seconds.
type sessionCluster struct {
	*callCluster
	gateway string
	used    []string // the pods with an open stream
	load    func(*fleet.Demand)
}

func newSessionCluster(t *testing.T, kind string, used ...string) *sessionCluster {
	c := &sessionCluster{callCluster: newCallCluster(t, kind, 4, 1), gateway: "first", used: used, load: func(*fleet.Demand) {}}
	c.longest, c.fn.Spec.Sessions = 0, 100*time.Second
	c.a.cfg.LocalDemand = func() fleet.DemandReport {
		r := c.demand()
		r.Gateway = c.gateway
		for _, name := range c.used {
			r.Functions[0].Pods[name] = fleet.PodDemand{UID: name, LastSession: c.now}
		}
		c.load(&r.Functions[0])
		return r
	}
	return c
}

func (c *sessionCluster) after(seconds int, pods, status string) {
	c.t.Helper()
	c.step(seconds)
	e, all := explain(c.a, c.cluster), len(c.live) == len(pods)
	for _, p := range c.live {
		all = all && strings.Contains(pods, p.Name[2:])
	}
	if text := fmt.Sprint(e.Summary, e.Facts); !all || !strings.Contains(text, status) {
		c.t.Fatalf("got %d pods and %q, want the pods %s and %q", len(c.live), text, pods, status)
	}
}

func TestSessionsKeepTheirPods(t *testing.T) {
	c := newSessionCluster(t, function.KindDeployment, "f-1", "f-3")
	c.fn.Spec.ScaleToZero, c.fn.Spec.ZeroAfter = true, time.Second
	c.after(90, "0123", "keeps 4 replicas because sessions must end first") // a new leader knows of no use
	c.expect(4, 3, 0)
	c.after(20, "13", "keep f-1 for 1m 40s, f-3 for 1m 40s")
	if fmt.Sprint(c.marks) != "[f-3]" {
		t.Errorf("%v get no new sessions", c.marks)
	}
	c.used = []string{"f-3"}
	c.after(110, "3", "")
	c.used = nil
	c.after(99, "3", "scales to zero in 1s")
	c.after(1, "", "")
}

func TestRestartOfAGatewayCountsAsUse(t *testing.T) {
	c := newSessionCluster(t, function.KindDeployment, "f-0")
	c.step(90)
	c.gateway = "second"
	c.after(99, "0123", "")
	c.after(10, "0", "")
}

func TestReductionWaitsIfKubernetesMightEndSessions(t *testing.T) {
	newSessionCluster(t, function.KindStatefulSet, "f-2").after(200, "012", "sessions must end first")

	c := newSessionCluster(t, function.KindDeployment, "f-2")
	c.live[0].Controller = "new"
	c.after(200, "0123", "during a rollout")
	for i := range c.live {
		c.live[i].Controller, c.live[i].Ready = "new", c.live[i].Name != "f-2"
	}
	c.after(200, "0123", "unready")
	for i := range c.live {
		c.live[i].Ready = true
	}
	c.after(40, "2", "")
	c.fn.Spec.Stopped = true
	c.after(1, "", "")
}

func TestOnlyUsableReplicasAreAdded(t *testing.T) {
	for pods, assign := range map[string]func(*fleet.Demand, fleet.RequestMeter){
		"0":    func(d *fleet.Demand, m fleet.RequestMeter) { d.Untagged = m },
		"01":   func(d *fleet.Demand, m fleet.RequestMeter) { d.Tagged = m },
		"0123": func(*fleet.Demand, fleet.RequestMeter) {},
	} {
		c := newSessionCluster(t, function.KindDeployment, "f-0")
		c.after(200, "0", "")
		start := c.now
		c.load = func(d *fleet.Demand) {
			d.Waiting, d.WaitingSeconds = 97, 97*c.now.Sub(start).Seconds()
			assign(d, fleet.RequestMeter{Open: d.Waiting, Seconds: d.WaitingSeconds})
		}
		c.after(90, pods, "")
	}
}

func TestStreamsInSlotsAreReported(t *testing.T) {
	c := newSessionCluster(t, function.KindDeployment)
	c.load = func(d *fleet.Demand) {
		d.Pods["f-0"] = fleet.PodDemand{UID: "f-0", LastSession: c.now, SessionStreams: 2}
	}
	c.slots = 2
	c.after(1, "0123", "Open streams hold 2 of the 2 slots")
}

func TestHomePodDoesNotDrain(t *testing.T) {
	c := newSessionCluster(t, function.KindDeployment, "f-0")
	c.load = func(d *fleet.Demand) { d.Pods["f-1"] = fleet.PodDemand{UID: "f-1", LastSession: c.now, Home: true} }
	c.after(200, "01", "")
	if fmt.Sprint(c.marks) != "[f-0]" {
		t.Errorf("%v get no new sessions", c.marks)
	}
}

func TestCPUBetweenUntaggedRequestsAddsNoReplica(t *testing.T) {
	c := newSessionCluster(t, function.KindDeployment, "f-0")
	c.fn.Spec.Type = function.ScaleTypeCPU
	c.after(200, "0", "")
	c.load = func(d *fleet.Demand) {
		d.RunningSeconds, d.Untagged.Seconds = 0.1, 0.1
		c.counters.CPUSeconds++
	}
	c.after(10, "0", "is not counted")
}
