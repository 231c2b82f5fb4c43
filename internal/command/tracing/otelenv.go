package tracing

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/contrib/propagators/b3"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// otelEnv reads those of OpenTelemetry's variables that the library does not read as the specification
// says: an empty value is unset, names have any case, and an invalid value is logged and ignored.
type otelEnv struct {
	getenv func(string) string
	log    *slog.Logger
}

func (e otelEnv) get(name string) string { return strings.TrimSpace(e.getenv(name)) }

// warnInvalid logs an invalid variable. It omits the value, which may contain a password.
func (e otelEnv) warnInvalid(name, expected string) {
	e.log.Warn("ignoring an invalid value for tracing", "variable", name, "expected", expected)
}

// exporterVariableName returns the name of a variable of the exporter. The one for traces has precedence over the general one.
func (e otelEnv) exporterVariableName(suffix string) string {
	if name := "OTEL_EXPORTER_OTLP_TRACES_" + suffix; e.get(name) != "" {
		return name
	}
	return "OTEL_EXPORTER_OTLP_" + suffix
}

func (e otelEnv) isTrue(name string) bool {
	value := strings.ToLower(e.get(name))
	if value != "" && value != "true" && value != "false" {
		e.warnInvalid(name, "true or false")
	}
	return value == "true"
}

// knownListItems returns the items of a list that are among the known ones.
func (e otelEnv) knownListItems(name string, known ...string) (found []string) {
	for item := range strings.SplitSeq(strings.ToLower(e.get(name)), ",") {
		item = strings.TrimSpace(item)
		switch {
		case item == "" || slices.Contains(found, item):
		case slices.Contains(known, item):
			found = append(found, item)
		default:
			e.warnInvalid(name, "one of "+strings.Join(known, ", "))
		}
	}
	return found
}

func (e otelEnv) intInRange(name string, fallback, least, most int) int {
	n, err := strconv.Atoi(cmp.Or(e.get(name), strconv.Itoa(fallback)))
	if err != nil || n < least || n > most {
		e.warnInvalid(name, fmt.Sprintf("a whole number from %d to %d", least, most))
		return fallback
	}
	return n
}

// The protocols of OTLP.
const (
	protocolProtobuf = "http/protobuf"
	protocolJSON     = "http/json"
	protocolGRPC     = "grpc"
)

// otlpCollector is where spans are sent.
type otlpCollector struct {
	protocol string
	// host is host:port, or another target of gRPC.
	host string
	// fromURL: the endpoint is a URL, which the library reads itself. Otherwise insecure turns TLS off.
	fromURL, insecure bool
}

// collector returns false if tracing is off. Unlike in the specification, it is off by default: it needs an
// endpoint, or the exporter otlp.
func (e otelEnv) collector() (c otlpCollector, ok bool) {
	if e.isTrue("OTEL_SDK_DISABLED") {
		return c, false
	}
	exporters := e.knownListItems("OTEL_TRACES_EXPORTER", "otlp", "none", "console", "logging", "zipkin", "otlp/stdout")
	for _, name := range exporters {
		if name != "otlp" && name != "none" {
			e.log.Warn("weir does not have this exporter of traces: set OTEL_TRACES_EXPORTER to otlp or none", "exporter", name)
		}
	}
	name := e.exporterVariableName("ENDPOINT")
	endpoint := e.get(name)
	if !slices.Contains(exporters, "otlp") && (len(exporters) > 0 || endpoint == "") {
		return c, false
	}
	c.protocol = protocolProtobuf
	for _, variable := range []string{"OTEL_EXPORTER_OTLP_PROTOCOL", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"} {
		if found := e.knownListItems(variable, protocolProtobuf, protocolJSON, protocolGRPC); len(found) > 0 {
			c.protocol = found[0]
		}
	}
	u, err := url.Parse(endpoint)
	scheme, _, _ := strings.Cut(strings.ToLower(endpoint), ":")
	isURL := scheme == "http" || scheme == "https"
	switch {
	case endpoint == "" && c.protocol == protocolGRPC:
		c.host, c.insecure = "localhost:4317", true
	case endpoint == "":
		c.host, c.insecure = "localhost:4318", true
	case isURL && err == nil && u.Host != "":
		c.host, c.fromURL = u.Host, true
	case !isURL && c.protocol == protocolGRPC && !strings.ContainsAny(endpoint, "@ "):
		c.host, c.insecure = endpoint, e.isTrue(e.exporterVariableName("INSECURE"))
	default: // the default endpoint is certainly not what was meant
		e.log.Warn("tracing is off, because the endpoint is invalid: use a URL such as http://collector:4318", "variable", name)
		return otlpCollector{}, false
	}
	return c, true
}

// resourceAttributes returns the attributes of the service. Later ones replace earlier ones. The library adds the valid
// items of OTEL_RESOURCE_ATTRIBUTES by itself, but would not let them replace weir's defaults.
func (e otelEnv) resourceAttributes() (all []attribute.KeyValue) {
	for item := range strings.SplitSeq(e.get("OTEL_RESOURCE_ATTRIBUTES"), ",") {
		key, encoded, found := strings.Cut(strings.TrimSpace(item), "=")
		value, err := url.PathUnescape(strings.TrimSpace(encoded))
		switch {
		case key != "" && found && err == nil && utf8.ValidString(value):
			all = append(all, attribute.String(strings.TrimSpace(key), value))
		case key != "" || found:
			e.warnInvalid("OTEL_RESOURCE_ATTRIBUTES", "NAME=VALUE with percent-encoding, separated by commas")
		}
	}
	if name := e.get("OTEL_SERVICE_NAME"); name != "" {
		all = append(all, attribute.String("service.name", name))
	}
	return all
}

// maxQueuedSpans limits a queue that the library allocates at the start.
const maxQueuedSpans = 1 << 20

// batchOptions returns the OTEL_BSP_ variables. The library would panic for a negative or huge size, and spin
// without a delay.
func (e otelEnv) batchOptions() []sdktrace.BatchSpanProcessorOption {
	queue := e.intInRange("OTEL_BSP_MAX_QUEUE_SIZE", sdktrace.DefaultMaxQueueSize, 1, maxQueuedSpans)
	batch := e.intInRange("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", sdktrace.DefaultMaxExportBatchSize, 1, maxQueuedSpans)
	delay := e.intInRange("OTEL_BSP_SCHEDULE_DELAY", sdktrace.DefaultScheduleDelay, 0, math.MaxInt32)
	timeout := e.intInRange("OTEL_BSP_EXPORT_TIMEOUT", sdktrace.DefaultExportTimeout, 0, math.MaxInt32)
	return []sdktrace.BatchSpanProcessorOption{
		sdktrace.WithMaxQueueSize(queue), sdktrace.WithMaxExportBatchSize(min(batch, queue)),
		sdktrace.WithBatchTimeout(time.Duration(max(1, delay)) * time.Millisecond),
		sdktrace.WithExportTimeout(time.Duration(timeout) * time.Millisecond),
	}
}

// propagator returns the formats of trace headers. Baggage needs none, because weir forwards it unchanged.
func (e otelEnv) propagator() propagation.TextMapPropagator {
	names := e.knownListItems("OTEL_PROPAGATORS", "tracecontext", "baggage", "b3", "b3multi", "none")
	if len(names) == 0 {
		return propagation.TraceContext{}
	}
	var all []propagation.TextMapPropagator
	for _, name := range names {
		switch name {
		case "tracecontext":
			all = append(all, propagation.TraceContext{})
		case "b3":
			all = append(all, b3.New(b3.WithInjectEncoding(b3.B3SingleHeader)))
		case "b3multi":
			all = append(all, b3.New(b3.WithInjectEncoding(b3.B3MultipleHeader)))
		}
	}
	return propagation.NewCompositeTextMapPropagator(all...)
}
