package queue

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// newCallbackResult returns the result of the call m. a is its last response or nil.
func newCallbackResult(m *storage.Message, id storage.ID, state *storage.Call, a *Response) *storage.CallbackResult {
	r := &storage.CallbackResult{
		ID: id, Message: m, Call: state, Ended: state.Ended,
		Status: state.Code, Took: time.Duration(state.AttemptSeconds * float64(time.Second)),
	}
	if a != nil {
		r.Header, r.Body = resultHeader(a.Header), a.Body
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

// resultHeader returns the headers of the response that are passed on.
func resultHeader(h http.Header) http.Header {
	kept := make(http.Header, len(h))
	for name, values := range h {
		if !storage.IsReservedHeader(name) && !http1.HasToken(h["Connection"], name) {
			kept[name] = values
		}
	}
	return kept
}
