package queue

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
)

// callbackResult is the result of an ended call, for its callback URL.
type callbackResult struct {
	call  ID
	m     *Message // the call
	state *Call
	ended time.Time
	// The last response. size is the size of the complete body; body may have only its beginning.
	// headerCut is true if header is incomplete.
	status    int
	header    http.Header
	headerCut bool
	body      []byte
	size      int64
	took      time.Duration
}

// Limits of the header of the response. A receiver that accepts 64 KiB, as most do, must also
// accept the lines that weir adds.
const (
	maxResultHeader = 48 << 10
	maxResultLines  = 500
)

// newCallbackResult returns the result of the call m. a is its last response or nil.
func newCallbackResult(m *Message, id ID, state *Call, a *Response, bodyLimit int64) *callbackResult {
	r := &callbackResult{
		call: id, m: m, state: state, ended: state.Ended,
		status: state.Code, took: time.Duration(state.Seconds * float64(time.Second)),
	}
	if a != nil {
		r.header, r.headerCut = resultHeader(a.Header)
		r.body, r.size = a.Body[:min(int64(len(a.Body)), bodyLimit)], max(a.Size, int64(len(a.Body)))
		r.status, r.took = a.Status, a.Took
	}
	if r.status == 0 {
		r.status = http.StatusGatewayTimeout // the function has not responded
	}
	if r.ended.IsZero() {
		r.ended = time.Now()
	}
	return r
}

// request returns the request to the receiver, as it is stored.
func (r *callbackResult) request() *Message {
	m := &Message{
		Function: r.m.Function, Method: http.MethodPost, Path: r.m.Callback, Header: r.requestHeader(), Body: r.body,
		CallID: r.m.CallID, Accepted: r.ended, Nonce: r.call.Nonce, ResultOf: r.call,
	}
	if m.CallID == "" {
		m.CallID = r.call.CallID()
	}
	m.Header.Set(contract.HeaderCallID, m.CallID)
	m.SetCaller(r.m.caller())
	return m
}

func (r *callbackResult) requestHeader() http.Header {
	h := make(http.Header, len(r.header)+12)
	for name, values := range r.header {
		if !http1.ValidName(name) || isReservedHeader(name) || strings.HasPrefix(http.CanonicalHeaderKey(name), "X-Weir-") {
			continue
		}
		for _, value := range values {
			if http1.ValidValue(value) {
				h[name] = append(h[name], value)
			}
		}
	}
	h.Set(contract.HeaderDuration, fmt.Sprintf("%f", r.took.Seconds()))
	h.Set(headerStatus, strconv.Itoa(r.status))
	h.Set(headerName, r.m.Function.Name)
	h.Set(headerNamespace, r.m.Function.Namespace)
	h.Set(headerRetry, strconv.Itoa(max(r.state.Attempts-1, 0)))
	h.Set(headerRetryMax, strconv.Itoa(r.state.MaxAttempts))
	h.Set(headerState, string(r.state.State))
	if reason := truncateReason(r.state.Reason); reason != "" {
		h.Set(headerReason, reason)
	}
	if r.size > int64(len(r.body)) {
		h.Add(headerTruncated, "body")
		h.Set(headerBodySize, strconv.FormatInt(r.size, 10))
	}
	if r.headerCut {
		h.Add(headerTruncated, "header")
	}
	if r.m.isInDatasetPipeline() {
		h.Set(HeaderDataset, laterStage)
	}
	h.Set(headerCallbackDepth, strconv.Itoa(callbackDepthOf(r.m.Header)+1))
	return h
}

// encodeWithin returns the stored request in at most size bytes: it cuts the body, and then leaves
// the header of the response out. The rest is short.
func (r *callbackResult) encodeWithin(size int) []byte {
	data := r.request().Encode()
	if over := len(data) - size; over > 0 && len(r.body) > 0 {
		const note = 64 // for X-Weir-Cut and X-Weir-Body-Size
		r.body = r.body[:max(0, len(r.body)-over-note)]
		data = r.request().Encode()
	}
	if len(data) > size && len(r.header) > 0 {
		r.header, r.headerCut = nil, true
		data = r.request().Encode()
	}
	return data
}

// resultHeader returns the headers of the response that are passed on. If they are too long, only
// the Content-Type is, and cut is true.
func resultHeader(h http.Header) (kept http.Header, cut bool) {
	kept = make(http.Header, len(h))
	size, lines := 0, 0
	for name, values := range h {
		if isReservedHeader(name) || http1.HasToken(h["Connection"], name) {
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
	return http.Header{"Content-Type": {truncateReason(h.Get("Content-Type"))}}, true
}

// isReservedHeader reports whether a header of the response must not be passed on: it describes the
// connection or the body's length, or only weir and fwatchdog may set it.
func isReservedHeader(name string) bool {
	name = http.CanonicalHeaderKey(name)
	switch name {
	case "Expect", "Host", "Content-Length", contract.HeaderReject, contract.HeaderInterrupted, contract.HeaderInternalResponse:
		return true
	}
	return http1.HopByHop(name)
}
