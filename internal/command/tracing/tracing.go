// Package tracing exports traces. It is configured by OpenTelemetry's environment variables.
package tracing

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr/funcr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"
)

// flushTimeout limits how long an unavailable collector delays the exit.
const flushTimeout = 3 * time.Second

// Tracing is what the gateway needs for traces. The zero value turns them off.
type Tracing struct {
	Tracer     trace.Tracer
	Propagator propagation.TextMapPropagator
}

// Start starts what OpenTelemetry's environment variables ask for. Platforms set them for all pods,
// so an invalid value causes only a warning. stop exports the remaining spans.
func Start(log *slog.Logger, version string) (_ Tracing, stop func()) {
	env := otelEnv{os.Getenv, log}
	to, ok := env.collector()
	if !ok {
		return Tracing{}, func() {}
	}
	logOpenTelemetry(log)
	ctx := context.Background()
	exporter, err := newExporter(ctx, to)
	if err != nil {
		log.Warn("tracing is off, because its exporter cannot start: check the OTEL_EXPORTER_OTLP_ variables", "error", err)
		return Tracing{}, func() {}
	}
	host, _ := os.Hostname()
	service := resource.NewSchemaless(append([]attribute.KeyValue{attribute.String("host.name", host),
		attribute.String("service.name", "weir"), attribute.String("service.version", version)}, env.resourceAttributes()...)...)
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter, env.batchOptions()...), sdktrace.WithResource(service))
	log.Info("exporting traces", "collector", to.host, "protocol", to.protocol)
	return Tracing{provider.Tracer("github.com/weir-run/weir"), env.propagator()}, func() {
		ctx, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("the last spans were not exported", "error", err)
		}
	}
}

// newExporter returns an exporter, which reads headers, certificates, compression and its timeout from the
// environment itself.
func newExporter(ctx context.Context, to otlpCollector) (sdktrace.SpanExporter, error) {
	if to.protocol == protocolGRPC {
		var options []otlptracegrpc.Option
		if !to.fromURL {
			options = append(options, otlptracegrpc.WithEndpoint(to.host))
		}
		if to.insecure {
			options = append(options, otlptracegrpc.WithInsecure())
		}
		return otlptracegrpc.New(ctx, options...)
	}
	options := []otlptracehttp.Option{otlptracehttp.WithEncoding(otlptracehttp.EncodingProtobuf)}
	if to.protocol == protocolJSON {
		options[0] = otlptracehttp.WithEncoding(otlptracehttp.EncodingJSON)
	}
	if !to.fromURL {
		options = append(options, otlptracehttp.WithEndpoint(to.host), otlptracehttp.WithInsecure())
	}
	return otlptracehttp.New(ctx, options...)
}

// logOpenTelemetry passes the library's errors to log.
func logOpenTelemetry(log *slog.Logger) {
	warnings := &rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		if errors.Is(err, resource.ErrPartialResource) { // see otelEnv.resourceAttributes
			return
		}
		warnings.Do(func() {
			log.Warn("tracing failed; requests are not affected: check the collector and the OTEL_ variables", "error", err)
		})
	}))
	otel.SetLogger(funcr.New(func(_, text string) {
		if !strings.Contains(text, "_ENDPOINT") { // the library takes an address for gRPC to be an invalid URL
			log.Warn("OpenTelemetry reports a problem; requests are not affected: check the OTEL_ variables", "error", text)
		}
	}, funcr.Options{}))
}
