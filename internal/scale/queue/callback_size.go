package queue

import (
	"fmt"
	"net/http"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// reasonTooLarge is the reason of a call whose response does not fit into its callback.
const reasonTooLarge = "size"

// withCallbackThatFits returns r, unless its callback would lack a part of the response. Then the receiver gets an error
// instead, and a call that has succeeded fails. It is not tried again, because its next response would be as large.
func (j *job) withCallbackThatFits(r jobDecision) jobDecision {
	why := j.whyCallbackIsTooLarge(r)
	if why == "" {
		return r
	}
	failure := *r.response
	failure.Header = http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
	failure.Body = []byte(why + "\n")
	failure.Size = int64(len(failure.Body))
	if r.rec.State == storage.StateSucceeded {
		failure.Status = http.StatusBadGateway
		r.action, r.rec.State, r.rec.Reason = actionDeadLetter, storage.StateFailed, withCause(reasonTooLarge, why)
	}
	r.response = &failure
	return r
}

// whyCallbackIsTooLarge returns "" if the whole response can be passed on.
func (j *job) whyCallbackIsTooLarge(r jobDecision) string {
	a := r.response
	if a == nil {
		return ""
	}
	if size, limit := a.bodySize(), j.q.callbacks.cfg.MaxBody; size > limit {
		return fmt.Sprintf("the response has %d bytes, but a callback can have only %d; %s", size, limit, (&storage.Result{Size: size}).CutRemedy())
	}
	result := newCallbackResult(j.m, j.id, &r.rec.Call, a)
	if !isSmallHeader(result.Header) {
		return fmt.Sprintf("the headers of the response are too large for a callback; keep them below %d KiB and %d lines", maxResultHeader>>10, maxResultLines)
	}
	limit := j.q.cfg.Store.MaxItemSize()
	if j.q.callbacks.client.ReceiverOf(j.m.Callback).Own { // it becomes a call
		limit = j.q.maxMessageSize()
	}
	if size := result.EncodedSize(); size > limit {
		return fmt.Sprintf("the callback has %d bytes with its headers, but the store takes only %d; raise max_payload on the NATS servers", size, limit)
	}
	return ""
}

// Limits of the header of the response. A receiver that accepts 64 KiB, as most do, must also
// accept the lines that weir adds.
const (
	maxResultHeader = 48 << 10
	maxResultLines  = 500
)

func isSmallHeader(h http.Header) bool {
	size, lines := 0, 0
	for name, values := range h {
		lines += len(values)
		for _, value := range values {
			size += len(name) + len(value) + len(": \r\n")
		}
	}
	return size <= maxResultHeader && lines <= maxResultLines
}
