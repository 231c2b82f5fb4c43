package gateway

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestBrokenResponseIsNoSuccess(t *testing.T) {
	t.Parallel()
	spans := tracetest.NewSpanRecorder()
	s := newServerFixture(t, func(c *Config) {
		c.Tracer = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)).Tracer("test")
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/work", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "length" {
			w.Header().Set("Content-Length", "100")
		}
		fmt.Fprint(w, "half")
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	e := s.start("f", noWatchdogPod(t, "f", mux))
	for _, query := range []string{"length", "chunked"} {
		if _, err := s.send(http.MethodPost, "/f/work?"+query, nil); err == nil {
			t.Errorf("%s: the response looks complete", query)
		}
	}
	s.g.Deliver(e, httptest.NewRequest(http.MethodPost, "/work", nil), 100, nil)
	programtest.Eventually(t, "all are logged", func() bool { return strings.Count(s.log.String(), "msg=request ") == 3 })

	if log := s.log.String(); strings.Count(log, "status=502") != 3 || strings.Count(log, "with status 200 broke") != 3 {
		t.Error("the log does not have three broken responses")
	}
	metrics := httptest.NewRecorder()
	s.g.MetricsHandler().ServeHTTP(metrics, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if text := metrics.Body.String(); strings.Contains(text, `code="200"`) ||
		!strings.Contains(text, `gateway_function_invocation_total{code="502",function_name="f.ns"} 3`) {
		t.Error("the metrics do not have three times 502")
	}
	for _, span := range spans.Ended() {
		if name := span.Name(); name == "request f.ns" || name == "deliver f.ns" {
			attributes := attribute.NewSet(span.Attributes()...)
			status, _ := attributes.Value("http.response.status_code")
			if status.AsInt64() != http.StatusBadGateway || span.Status().Code != codes.Error {
				t.Errorf("span %s has %d, %v", name, status.AsInt64(), span.Status())
			}
		}
	}
}
