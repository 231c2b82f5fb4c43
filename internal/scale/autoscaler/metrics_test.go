package autoscaler

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
)

// seriesOfFunctions returns the series that name a function, each as its name and the values of its labels.
func seriesOfFunctions(t *testing.T, a *Autoscaler) (all []string) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(a.Metrics()...)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, metric := range family.Metric {
			words := []string{family.GetName()}
			for _, label := range metric.Label {
				words = append(words, label.GetValue())
			}
			if len(words) > 1 {
				all = append(all, strings.Join(words, " "))
			}
		}
	}
	return all
}

func TestTargetOfAFormerTypeVanishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, capacitySpec(), 1)
		c.run(func(a *Autoscaler) {
			wait(2 * TickInterval)
			c.fn.Spec.Type = function.ScaleTypeRPS
			c.setReplicas(1)
			wait(2 * TickInterval)
			got := seriesOfFunctions(t, a)
			if !slices.Contains(got, "gateway_service_target_load f.ns rps") || slices.Contains(got, "gateway_service_target_load f.ns capacity") {
				t.Errorf("got %q, want a target only for rps", got)
			}
		})
	})
}

func TestFormerLeaderHasNoSeriesOfFunctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := capacitySpec()
		spec.Min = 2
		c := newCluster(t, spec, 1)
		c.run(func(a *Autoscaler) {
			wait(3 * TickInterval)
			if got := seriesOfFunctions(t, a); len(got) != 4 {
				t.Errorf("the leader has %q, want the target, a decision, and the needed and surplus replicas", got)
			}
			c.leading.Store(false)
			wait(2 * TickInterval)
			if got := seriesOfFunctions(t, a); len(got) > 0 {
				t.Errorf("the former leader has %q", got)
			}
		})
	})
}
