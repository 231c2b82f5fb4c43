package gateway

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// This file creates the spans that docs/reference/metrics.md describes. Without a Tracer, invocation.trace is nil,
// and trace headers are forwarded like all others.

// startSpan starts the span of a request to a function, in the client's trace if there is one. Spans contain
// no paths or queries, because those may contain secrets.
func (g *Gateway) startSpan(r *http.Request, operation, function string, kind trace.SpanKind) (context.Context, trace.Span) {
	ctx := g.cfg.Propagator.Extract(context.Background(), propagation.HeaderCarrier(r.Header))
	method := "_OTHER"
	if proxy.Idempotent(r.Method) || r.Method == http.MethodPost || r.Method == http.MethodPatch {
		method = r.Method
	}
	return g.cfg.Tracer.Start(ctx, operation+" "+function, trace.WithSpanKind(kind),
		trace.WithAttributes(attribute.String("weir.function", function), attribute.String("http.request.method", method)))
}

// endSpan ends a span with the status of a response, which may be 0, and an error, which may be nil.
func endSpan(span trace.Span, status int, err error) {
	if status != 0 {
		span.SetAttributes(attribute.Int("http.response.status_code", status))
	}
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	} else if status >= http.StatusInternalServerError {
		span.SetStatus(codes.Error, "status "+strconv.Itoa(status))
	}
	span.End()
}

// TraceSubmit starts the span of an asynchronous call, and makes it the parent of the deliveries by
// changing the header that is stored.
func (g *Gateway) TraceSubmit(r *http.Request, m *storage.Message) (end func(error)) {
	if g.cfg.Tracer == nil {
		return func(error) {}
	}
	ctx, span := g.startSpan(r, "submit", m.Function.String(), trace.SpanKindProducer)
	g.cfg.Propagator.Inject(ctx, propagation.HeaderCarrier(m.Header))
	return func(err error) { endSpan(span, 0, err) }
}

func (inv *invocation) startTrace() {
	if inv.g.cfg.Tracer == nil {
		return
	}
	operation, kind := "request", trace.SpanKindServer
	if inv.isAsync() {
		operation, kind = "deliver", trace.SpanKindConsumer
	}
	inv.trace, _ = inv.g.startSpan(inv.r, operation, inv.dispatcher.Name(), kind)
}

func (inv *invocation) endTrace(status int) {
	if inv.trace == nil {
		return
	}
	span := trace.SpanFromContext(inv.trace)
	span.SetAttributes(attribute.String("weir.call_id", inv.callID))
	if inv.standIn { // the status of the starting page is no error
		span.SetAttributes(attribute.Int("http.response.status_code", status))
		status = 0
	}
	err := inv.broken
	if inv.errorResponse != nil && status >= http.StatusInternalServerError {
		err = inv.errorResponse
	}
	endSpan(span, status, err)
}

// traceWait records the span of a wait for a slot that has just ended. If the function was scaled from zero meanwhile,
// a second span shows the part of the time until its first pod was ready.
func (inv *invocation) traceWait(start time.Time, err error) {
	if inv.trace == nil {
		return
	}
	ctx, span := inv.g.cfg.Tracer.Start(inv.trace, "wait", trace.WithTimestamp(start))
	if inv.hasSubstituteResponse(err) {
		err = nil
	}
	if podStarted, waited := inv.dispatcher.WaitedForWake(&inv.waiter, start); waited {
		_, child := inv.g.cfg.Tracer.Start(ctx, "wake", trace.WithTimestamp(start))
		if podStarted.IsZero() {
			endSpan(child, 0, err)
		} else {
			child.End(trace.WithTimestamp(podStarted))
		}
	}
	endSpan(span, 0, err)
}

// traceAttempt starts the span of an attempt, which is the parent of the function's own spans.
func (inv *invocation) traceAttempt() (end func(error)) {
	if inv.trace == nil {
		return func(error) {}
	}
	ctx, span := inv.g.cfg.Tracer.Start(inv.trace, "attempt", trace.WithSpanKind(trace.SpanKindClient),
		trace.WithAttributes(attribute.String("weir.pod", inv.waiter.Pod().Info().Name), attribute.Int("weir.attempt", inv.attempts)))
	fields := propagation.MapCarrier{}
	inv.g.cfg.Propagator.Inject(ctx, fields)
	for name, value := range fields {
		inv.request.Header.Set(http.CanonicalHeaderKey(name), value)
	}
	return func(err error) {
		status := inv.status
		if failed, ok := errors.AsType[*proxy.AttemptError](err); ok && failed.Stage == proxy.StageRejected {
			status = failed.Response.Status
			span.SetAttributes(attribute.String("weir.rejected", rejectReasonLabel(inv.rejectReason)))
		}
		endSpan(span, status, err)
	}
}
