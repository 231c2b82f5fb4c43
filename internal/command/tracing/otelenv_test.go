package tracing

import (
	"log/slog"
	"strings"
	"testing"
)

// TestOTLPCollector only reads the variables, and connects to nothing.
func TestOTLPCollector(t *testing.T) {
	t.Parallel()
	const endpoint, protocol = " OTEL_EXPORTER_OTLP_ENDPOINT=", " OTEL_EXPORTER_OTLP_PROTOCOL="
	for variables, want := range map[string]struct {
		otlpCollector
		warns bool
	}{
		"":                          {},
		"OTEL_TRACES_EXPORTER=OTLP": {otlpCollector{protocolProtobuf, "localhost:4318", false, true}, false},
		"OTEL_TRACES_EXPORTER=console,otlp" + protocol + "grpc":  {otlpCollector{protocolGRPC, "localhost:4317", false, true}, true},
		"OTEL_TRACES_EXPORTER=console" + endpoint + "http://c":   {warns: true},
		"OTEL_TRACES_EXPORTER=x" + endpoint + "http://c":         {otlpCollector{protocolProtobuf, "c", true, false}, true},
		"OTEL_SDK_DISABLED=TRUE" + endpoint + "http://c":         {},
		endpoint + "https://u:secret@c" + protocol + "HTTP/JSON": {otlpCollector{protocolJSON, "c", true, false}, false},
		endpoint + "c:4317" + protocol + "grpc":                  {otlpCollector{protocolGRPC, "c:4317", false, false}, false},
		endpoint + "u:secret@c:4317" + protocol + "grpc":         {warns: true},
		endpoint + "c:4318":            {warns: true},
		endpoint + "http://u:secret@[": {warns: true},
		endpoint + "http://a OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://b": {otlpCollector{protocolProtobuf, "b", true, false}, false},
	} {
		values := map[string]string{}
		for variable := range strings.FieldsSeq(variables) {
			name, value, _ := strings.Cut(variable, "=")
			values[name] = value
		}
		var log strings.Builder
		got, ok := otelEnv{func(name string) string { return values[name] }, slog.New(slog.NewTextHandler(&log, nil))}.collector()
		if got != want.otlpCollector || ok != (want.host != "") || (log.Len() > 0) != want.warns || strings.Contains(log.String(), "secret") {
			t.Errorf("%s: %+v, %t, log %q", variables, got, ok, log.String())
		}
	}
}
