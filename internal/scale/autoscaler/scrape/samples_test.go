package scrape

import (
	"bytes"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
)

func FuzzSamplesOfPrometheusLibrary(f *testing.F) {
	f.Add("200", "get", "help", 3.0)
	f.Add("", `} 7 "\`+"\n", "m 1\nm 2", 1.7e9)
	f.Add("a b}", "#", "", 1e-9)
	f.Fuzz(func(t *testing.T, first, second, help string, value float64) {
		gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "m", Help: help, ConstLabels: prometheus.Labels{"a": first, "b": second}})
		gauge.Set(value)
		registry := prometheus.NewRegistry()
		if registry.Register(gauge) != nil {
			return
		}
		families, _ := registry.Gather()
		var text bytes.Buffer
		_, _ = expfmt.MetricFamilyToText(&text, families[0])
		var l sampleList
		if err := l.read(&text); err != nil || len(l.samples) != 1 || !l.has("m") {
			t.Fatalf("%v, %v", l.samples, err)
		}
		if got := l.samples[0].value; got < value || got > value {
			t.Errorf("value %v, want %v", got, value)
		}
		if got := string(l.samples[0].label); got != first && !strings.ContainsAny(first, "\\\"\n") {
			t.Errorf("label %q, want %q", got, first)
		}
	})
}

func TestParseCountersFormat(t *testing.T) {
	for line, valid := range map[string]bool{
		" 12\n": true, "\t12 1700000000\n\n": true, "{} 1.2e1\n": true, ` {a="b",} 12` + "\n": true,
		" 1": false, "\n": false, " x\n": false, `{a="b" 12` + "\n": false,
	} {
		c, err := ParseCounters(strings.NewReader("watchdog_ready 0\nhttp_requests_in_flight" + line))
		if (err == nil) != valid || (c.InFlight == 12) != valid {
			t.Errorf("%q: %v, %v", line, c.InFlight, err)
		}
	}
}
