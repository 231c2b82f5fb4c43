package main_test

import (
	"context"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

const (
	clientSpan = "00f067aa0ba902b7"
	coldTrace  = "11111111111111111111111111111111"
	warmTrace  = "22222222222222222222222222222222"
	asyncTrace = "33333333333333333333333333333333"
	retryTrace = "44444444444444444444444444444444"
)

func traceparent(trace string) string { return "Traceparent: 00-" + trace + "-" + clientSpan + "-01" }

// collector receives spans with both protocols of OTLP.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	url   string
	mu    sync.Mutex
	spans []*tracepb.Span
}

func startCollector(t *testing.T) *collector {
	c, withGRPC, mux := &collector{}, grpc.NewServer(), http.NewServeMux()
	collectorpb.RegisterTraceServiceServer(withGRPC, c)
	mux.Handle("/", withGRPC)
	mux.HandleFunc("POST /v1/traces", func(_ http.ResponseWriter, r *http.Request) {
		var export collectorpb.ExportTraceServiceRequest
		body, _ := io.ReadAll(r.Body)
		if err := proto.Unmarshal(body, &export); err != nil {
			t.Error(err)
		}
		_, _ = c.Export(r.Context(), &export)
	})
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

func (c *collector) Export(_ context.Context, r *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, resource := range r.ResourceSpans {
		for _, scope := range resource.ScopeSpans {
			c.spans = append(c.spans, scope.Spans...)
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// tree returns the names of the spans below parent, with children in parentheses. "!" marks errors.
func (c *collector) tree(trace, parent string) string {
	var children []string
	for _, span := range c.spans {
		if hex.EncodeToString(span.TraceId) == trace && hex.EncodeToString(span.ParentSpanId) == parent {
			name := span.Name
			if span.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR {
				name += "!"
			}
			children = append(children, strings.TrimSuffix(name+"("+c.tree(trace, hex.EncodeToString(span.SpanId))+")", "()"))
		}
	}
	return strings.Join(children, ", ")
}

//test:slow
func TestTracing(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"", "grpc"} {
		t.Run("protocol="+protocol, func(t *testing.T) {
			t.Parallel()
			c := startCollector(t)
			p := startAsync(t, "functions:\n"+function(t, "f", nil, scaledToZero)+
				loggingFunction(t, "g", newRequestLog(t), nil, append([]string{`weir/min: "2"`}, fastRetries...)),
				"OTEL_EXPORTER_OTLP_ENDPOINT="+c.url, "OTEL_EXPORTER_OTLP_PROTOCOL="+protocol)
			p.get("/function/f", traceparent(coldTrace)).check(t, http.StatusOK)
			received := p.get("/function/f/dump?token=secret", traceparent(warmTrace), "Tracestate: a=b")
			received.check(t, http.StatusOK, "Tracestate: a=b")
			p.waitReplicas("g", 2)
			p.waitEnded(p.submitAccepted("g?status=500,200", "", traceparent(asyncTrace)))
			p.get("/function/g?kill=handler&n=1", traceparent(retryTrace)).check(t, http.StatusOK)
			p.Signal(syscall.SIGTERM) // exports the remaining spans
			p.Wait()

			c.mu.Lock()
			defer c.mu.Unlock()
			for trace, want := range map[string]string{
				coldTrace:  "request f.default(wait(wake), attempt)",
				warmTrace:  "request f.default(attempt)",
				asyncTrace: "submit g.default(deliver g.default!(attempt!), deliver g.default(attempt))",
				retryTrace: "request g.default(attempt!, attempt)",
			} {
				if got := c.tree(trace, clientSpan); got != want {
					t.Errorf("spans %q, want %q", got, want)
				}
			}
			if strings.Count(received.text, "Traceparent") != 1 || !slices.ContainsFunc(c.spans, func(s *tracepb.Span) bool {
				return s.Name == "attempt" && strings.Contains(received.text, warmTrace+"-"+hex.EncodeToString(s.SpanId))
			}) {
				t.Errorf("the function did not get the attempt as its parent: %s", received.text)
			}
			if slices.ContainsFunc(c.spans, func(s *tracepb.Span) bool { return strings.Contains(s.String(), "secret") }) {
				t.Error("a span contains the query")
			}
		})
	}
}

// Without tracing, the function gets the client's header, and fwatchdog logs valid trace IDs.
func TestTraceHeaderWithoutTracing(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, []string{`weir/max: "1"`}))
	for _, trace := range []string{"short", strings.Repeat("0", 32), strings.Repeat("a b1", 8), warmTrace} {
		p.get("/function/f/dump", traceparent(trace)).check(t, http.StatusOK, traceparent(trace))
	}
	p.WaitLog("trace_id=" + warmTrace)
	if n := strings.Count(p.FinalLog(), "trace_id="); n != 1 {
		t.Errorf("%d trace IDs in the log, want only the valid one", n)
	}
}

func TestTracingWithoutCollector(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "f", nil, nil), "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1",
		"OTEL_BSP_SCHEDULE_DELAY=10", "OTEL_BSP_EXPORT_TIMEOUT=100")
	p.get("/function/f").check(t, http.StatusOK)
	p.WaitLog("tracing failed")
}
