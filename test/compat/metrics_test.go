package compat

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/test/support/programtest"
)

// rareMetrics have series only after events that TestRunningPrograms does not cause. Their labels
// are read from their collectors.
var rareMetrics = []string{
	"weir_monitor_requests_total", "weir_pod_refusals_total", "weir_repeats_total", "weir_scale_decisions_total", "weir_starting_pages_total",
	"weir_slept_early", "weir_wait_seconds", "weir_waiting_for_room",
}

// checkMetrics lists the metrics of programs that have been used, with their types and labels.
// programs has their names by the URL of their metrics.
func checkMetrics(t *testing.T, programs map[string]string) {
	const list = "testdata/metrics.txt"
	released, today := readList(t, list), surface{}
	addRareMetrics(t, today)
	// The observer needs a network namespace of its own. test/fwatchdog checks that it serves these.
	today.add("fwatchdog %s", contract.MetricObserverUnreliable)
	today.add("fwatchdog %s", contract.MetricObserverPeerLastActive)
	today.add("fwatchdog %s", contract.MetricObserverIdleConnections)
	// Some series appear a moment after the response that causes them.
	for deadline := time.Now().Add(programtest.WaitTimeout); ; time.Sleep(20 * time.Millisecond) {
		for url, program := range programs {
			scrape(t, today, program, url)
		}
		if len(released.without(today)) == 0 || time.Now().After(deadline) {
			break
		}
	}
	check(t, list, today)

	const pattern = `^(weir|gateway|queue_worker|watchdog)_[a-z_]*[a-z]$`
	for name := range newLoader(t).constants(pattern, "internal/command/server", "internal/scale/autoscaler", "internal/scale/dispatch", "internal/scale/gateway", "internal/scale/queue", "watchdog") {
		if !today["weir "+name] && !today["fwatchdog "+name] {
			t.Errorf("the metric %s has no series: cause one in TestRunningPrograms, or add it to rareMetrics", name)
		}
	}
}

func scrape(t *testing.T, to surface, program, url string) {
	t.Helper()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(send(t, "GET", url).body))
	if err != nil {
		t.Fatalf("%s: %v", url, err)
	}
	for name, family := range families {
		// The first two depend on the version of Go and on the operating system.
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") || slices.Contains(rareMetrics, name) {
			continue
		}
		to.add("%s %s", program, name)
		to.add("%s %s type %s", program, name, strings.ToLower(family.GetType().String()))
		for _, series := range family.GetMetric() {
			for _, label := range series.GetLabel() {
				to.add("%s %s label %s", program, name, label.GetName())
			}
		}
	}
}

// description matches the name and the labels in the text of a prometheus.Desc, which has no accessors.
var description = regexp.MustCompile(`fqName: "(\w+)".*variableLabels: \{([\w,]*)\}`)

func addRareMetrics(t *testing.T, to surface) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	g, err := gateway.New(gateway.Config{Config: dispatch.Config{Fleet: fleet.New(fleet.Config{Log: log}), Provider: new(local.Provider), Log: log}})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	descriptions := make(chan *prometheus.Desc)
	go func() {
		defer close(descriptions)
		for _, c := range append(autoscaler.New(autoscaler.Config{}).Metrics(), g.Metrics()) {
			c.Describe(descriptions)
		}
	}()
	for d := range descriptions {
		found := description.FindStringSubmatch(d.String())
		if found == nil || !slices.Contains(rareMetrics, found[1]) {
			continue
		}
		to.add("weir %s", found[1])
		for _, label := range strings.FieldsFunc(found[2], func(r rune) bool { return r == ',' }) {
			to.add("weir %s label %s", found[1], label)
		}
	}
}
