package main_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// TestMetrics: Prometheus can parse the page, every metric has a help text, and
// requests to unknown functions create no labels.
func TestMetrics(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, scaledToZero))
	p.get("/function/echo").check(t, http.StatusOK)
	for i := range 50 {
		p.get(fmt.Sprintf("/function/nobody%d", i)).check(t, http.StatusNotFound)
	}
	response, err := client.Get(p.MetricsURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"gateway_function_invocation_total", "gateway_functions_seconds", "gateway_service_count", "weir_wakes_total", "weir_wake_scale_seconds", "weir_leading"} {
		if families[name] == nil {
			t.Errorf("no %s", name)
		}
	}
	for name, family := range families {
		if family.GetHelp() == "" {
			t.Errorf("%s has no help text", name)
		}
		for _, m := range family.GetMetric() {
			for _, l := range m.GetLabel() {
				if strings.Contains(l.GetValue(), "nobody") {
					t.Errorf("%s has a label for an unknown function: %s", name, l)
				}
			}
		}
	}
}

// TestNoLeaks: the number of goroutines and file descriptors does not grow with the
// number of requests.
//
//test:slow
func TestNoLeaks(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, []string{`weir/max: "1"`}))
	p.get("/function/echo").check(t, http.StatusOK)
	burst := func() {
		for range 5 {
			if n := p.startRequests(50, "/function/echo")(); n != 50 {
				t.Errorf("%d of 50 requests succeeded", n)
			}
		}
		for range 20 {
			p.raw(true, "POST /function/echo HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nshort")
		}
	}
	measure := func() (goroutines, descriptors float64) {
		return p.metric("go_goroutines"), p.metric("process_open_fds")
	}
	burst()
	goroutines, descriptors := measure()
	if goroutines == 0 || descriptors == 0 {
		t.Fatal("the metrics page has no go_goroutines or process_open_fds")
	}
	burst()
	burst()
	// The bursts may use different numbers of connections to the pod.
	const tolerance = 40
	p.Until("the numbers of goroutines and descriptors are as before", func() bool {
		g, d := measure()
		return g <= goroutines+tolerance && d <= descriptors+tolerance
	})
}
