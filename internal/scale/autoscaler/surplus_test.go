package autoscaler

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const minute = 60 // steps of a callCluster

// surplusMetrics returns the needed replicas, the surplus ones and their reason, or "" without series.
func surplusMetrics(t *testing.T, a *Autoscaler) string {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(a.Metrics()...)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var parts []string
	for _, f := range families {
		switch series := f.GetMetric()[0]; f.GetName() {
		case "weir_needed_replicas":
			parts = append(parts, fmt.Sprint(series.GetGauge().GetValue()))
		case "weir_surplus_replicas":
			parts = append(parts, fmt.Sprint("+", series.GetGauge().GetValue()), series.GetLabel()[1].GetValue())
		}
	}
	return strings.TrimSpace(strings.Join(parts, " "))
}

func (c *callCluster) surplusEvents() []function.Event {
	return slices.DeleteFunc(slices.Clone(c.events), func(e function.Event) bool { return e.Reason != "SurplusReplicas" })
}

type unreadablePods struct{}

func (unreadablePods) Read(context.Context, *fleet.Pod) (scrape.Counters, error) {
	return scrape.Counters{}, errors.New("timeout")
}

type refusingProvider struct{ Provider }

func (refusingProvider) Scale(context.Context, function.Ref, int, string) error {
	return function.ErrForbidden
}

func TestSurplusIsReportedAfterHalfAnHour(t *testing.T) {
	blocker := function.ScaleToZeroBlocker{Cause: "its volumes would go", Remedy: "retain them"}
	withPods := func(pods int, change func(*callCluster)) func(*testing.T) *callCluster {
		return func(t *testing.T) *callCluster {
			c := newCallCluster(t, function.KindDeployment, pods, 0)
			c.longest = 0
			change(c)
			return c
		}
	}
	// A case without a cause is no surplus.
	for name, test := range map[string]struct {
		start          func(*testing.T) *callCluster
		metrics, cause string
	}{
		"old version": {
			start:   withPods(8, func(c *callCluster) { c.fn.OldVersion = sparePods(7) }),
			metrics: "1 +7 old-version", cause: "It needs 1, but keeps 8 replicas because Kubernetes might remove needed pods",
		},
		"blocked zero": {
			start: withPods(1, func(c *callCluster) {
				c.fn.Spec.ScaleToZero = true
				c.fn.ZeroBlocker = blocker
			}),
			metrics: "0 +1 direct-requests", cause: "because its volumes would go. Remedy: retain them.",
		},
		"unreadable metrics": {
			start:   withPods(6, func(c *callCluster) { c.a.reconfigure(func(cfg *Config) { cfg.Counters = unreadablePods{} }) }),
			metrics: "1 +5 no-data", cause: "no replica reports its load",
		},
		"unreadable metrics block zero": {
			start: withPods(1, func(c *callCluster) {
				c.fn.Spec.ScaleToZero = true
				c.a.reconfigure(func(cfg *Config) { cfg.Counters = unreadablePods{} })
			}),
			metrics: "0 +1 no-data", cause: "no replica reports its load",
		},
		"failing writes": {
			start:   withPods(4, func(c *callCluster) { c.a.reconfigure(func(cfg *Config) { cfg.Provider = refusingProvider{c} }) }),
			metrics: "1 +3 scaling-down", cause: "reductions fail",
		},
		"a call in a rollout": {
			start: withPods(4, func(c *callCluster) {
				c.longest = 1
				c.live[0].Controller = "new"
				c.call("f-1", 100*minute)
			}),
			metrics: "1 +3 calls", cause: "calls must finish",
		},
		"sessions in a rollout": {
			start: func(t *testing.T) *callCluster {
				c := newSessionCluster(t, function.KindDeployment, "f-1", "f-2")
				c.live[0].Controller = "new"
				return c.callCluster
			},
			metrics: "2 +2 sessions", cause: "sessions must end",
		},
		"sessions in use": {
			start: func(t *testing.T) *callCluster {
				return newSessionCluster(t, function.KindDeployment, "f-1", "f-2", "f-3").callCluster
			},
			metrics: "3 +0",
		},
		"long calls": {
			start: withPods(8, func(c *callCluster) {
				c.longest = 1
				c.callEach(100 * minute)
			}),
			metrics: "8 +0",
		},
		"minimum":            {start: withPods(4, func(c *callCluster) { c.fn.Spec.Min = 3 }), metrics: "3 +0"},
		"another autoscaler": {start: withPods(4, func(c *callCluster) { c.fn.ExternallyScaled = true }), metrics: "4 +0"},
		"zero":               {start: withPods(4, func(c *callCluster) { c.fn.Spec.ScaleToZero = true }), metrics: "0 +0"},
		"working hours": {
			start: withPods(4, func(c *callCluster) {
				c.fn.Spec, _, _ = function.Parse(function.SpecSources{Annotations: map[string]string{
					"weir/function": "true", "weir/zero": "true", "weir/zero-after": "1m", "weir/awake": "Mon-Sun 00:00-24:00",
				}})
				c.fn.ZeroBlocker = blocker
			}),
			metrics: "1 +0",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := test.start(t)
			c.step(29 * minute)
			if events := c.surplusEvents(); len(events) > 0 {
				t.Fatalf("too early: %v", events)
			}
			c.step(6 * minute)
			if got := surplusMetrics(t, c.a); got != test.metrics {
				t.Errorf("metrics %q, want %q", got, test.metrics)
			}
			events := c.surplusEvents()
			shown := c.a.reporter.Activities("")["f.ns"]
			if test.cause == "" {
				if len(events) > 0 || shown.ReplicaProblem != "" {
					t.Errorf("a healthy function has the Events %v and the problem %q", events, shown.ReplicaProblem)
				}
				return
			}
			if len(events) != 1 || !strings.Contains(events[0].Message, test.cause) {
				t.Fatalf("Events %v, want one with %q", events, test.cause)
			}
			if !strings.Contains(shown.ReplicaProblem, "more than needed") || !strings.HasSuffix(shown.Summary, "; surplus for over 30m") {
				t.Errorf("the dashboard gets %q and %q", shown.Summary, shown.ReplicaProblem)
			}
		})
	}
}

func TestSurplusLastsThroughOtherReasonsAndEndsWithItsCause(t *testing.T) {
	c := newCallCluster(t, function.KindDeployment, 4, 0)
	c.longest = 0
	c.fn.OldVersion = sparePods(3)
	c.step(20 * minute)
	c.a.reconfigure(func(cfg *Config) { cfg.Counters = unreadablePods{} })
	c.step(15 * minute)
	if events := c.surplusEvents(); len(events) != 1 {
		t.Fatalf("Events after 35 minutes: %v", events)
	}
	c.a.reconfigure(func(cfg *Config) { cfg.Counters = c })
	c.step(30 * minute)
	if events := c.surplusEvents(); len(events) != 2 {
		t.Fatalf("Kubernetes deletes an Event after an hour, but weir has sent %v", events)
	}
	c.fn.OldVersion = nil
	c.step(minute)
	if metrics, summary := surplusMetrics(t, c.a), explain(c.a, c.cluster).Summary; metrics != "1 +0" || strings.Contains(summary, "surplus") {
		t.Errorf("after the repair: %q, %q", metrics, summary)
	}
	c.leading.Store(false)
	if metrics := surplusMetrics(t, c.a); metrics != "" {
		t.Errorf("a former leader has the metrics %q", metrics)
	}
}
