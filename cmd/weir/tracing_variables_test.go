package main_test

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
)

// Platforms set these variables for all pods, so no value may stop weir.
//
//test:slow
func TestOpenTelemetryVariables(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		env      string // ADDR is the collector
		header   string
		exported bool
		warnings []string
	}{
		"gRPC without a scheme": {"EXPORTER_OTLP_ENDPOINT=ADDR EXPORTER_OTLP_PROTOCOL=GRPC EXPORTER_OTLP_INSECURE=True RESOURCE_ATTRIBUTES=a=b,",
			traceparent(warmTrace), true, nil},
		"invalid values": {"EXPORTER_OTLP_ENDPOINT=http://ADDR EXPORTER_OTLP_PROTOCOL=x RESOURCE_ATTRIBUTES=x BSP_MAX_QUEUE_SIZE=-1 PROPAGATORS=x SDK_DISABLED=x",
			traceparent(warmTrace), true, []string{"EXPORTER_OTLP_PROTOCOL", "RESOURCE_ATTRIBUTES", "BSP_MAX_QUEUE_SIZE", "PROPAGATORS", "SDK_DISABLED"}},
		"B3":   {"EXPORTER_OTLP_ENDPOINT=http://ADDR PROPAGATORS=B3,baggage", "B3: " + warmTrace + "-" + clientSpan + "-1", true, nil},
		"none": {"EXPORTER_OTLP_ENDPOINT=http://ADDR TRACES_EXPORTER=NONE", traceparent(warmTrace), false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spans := startCollector(t)
			var env []string
			for variable := range strings.FieldsSeq(strings.ReplaceAll(c.env, "ADDR", strings.TrimPrefix(spans.url, "http://"))) {
				env = append(env, "OTEL_"+variable)
			}
			p := startLocal(t, "functions:\n"+function(t, "f", nil, nil), env...)
			p.get("/function/f", c.header).check(t, http.StatusOK)
			p.Signal(syscall.SIGTERM) // exports the remaining spans
			p.Wait()
			spans.mu.Lock()
			defer spans.mu.Unlock()
			if tree := spans.tree(warmTrace, clientSpan); (tree != "") != c.exported {
				t.Errorf("spans %q, want some: %t", tree, c.exported)
			}
			log := p.FinalLog()
			for _, variable := range c.warnings {
				if !strings.Contains(log, "OTEL_"+variable) {
					t.Errorf("no warning about OTEL_%s", variable)
				}
			}
			if c.warnings == nil && strings.Contains(log, "OTEL_") {
				t.Errorf("a warning about valid values:\n%s", log)
			}
		})
	}
}
