package queue

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Limits of the header of the response. A receiver that accepts 64 KiB, as most do, must also
// accept the lines that weir adds.
const (
	maxResultHeader = 48 << 10
	maxResultLines  = 500
)

// newCallbackResult returns the result of the call m. a is its last response or nil.
func newCallbackResult(m *storage.Message, id storage.ID, state *storage.Call, a *Response, bodyLimit int64) *storage.CallbackResult {
	r := &storage.CallbackResult{
		ID: id, Message: m, Call: state, Ended: state.Ended,
		Status: state.Code, Took: time.Duration(state.Seconds * float64(time.Second)),
	}
	if a != nil {
		r.Header, r.HeaderCut = resultHeader(a.Header)
		r.Body, r.Size = a.Body[:min(int64(len(a.Body)), bodyLimit)], max(a.Size, int64(len(a.Body)))
		r.Status, r.Took = a.Status, a.Took
	}
	if r.Status == 0 {
		r.Status = http.StatusGatewayTimeout // the function has not responded
	}
	if r.Ended.IsZero() {
		r.Ended = time.Now()
	}
	return r
}

// resultHeader returns the headers of the response that are passed on. If they are too long, only
// the Content-Type is, and cut is true.
func resultHeader(h http.Header) (kept http.Header, cut bool) {
	kept = make(http.Header, len(h))
	size, lines := 0, 0
	for name, values := range h {
		if storage.IsReservedHeader(name) || http1.HasToken(h["Connection"], name) {
			continue
		}
		kept[name] = values
		lines += len(values)
		for _, value := range values {
			size += len(name) + len(value) + len(": \r\n")
		}
	}
	if size <= maxResultHeader && lines <= maxResultLines {
		return kept, false
	}
	return http.Header{"Content-Type": {storage.TruncateReason(h.Get("Content-Type"))}}, true
}
