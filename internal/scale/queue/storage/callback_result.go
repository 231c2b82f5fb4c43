package storage

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
)

// Headers that are added to those of the function. The first ones are those of OpenFaaS.
const (
	headerStatus    = "X-Function-Status"
	headerName      = "X-Function-Name"
	headerNamespace = "X-Function-Namespace"
	// HeaderRetry has the number of retries of the call, and headerRetryMax the maximum number of
	// attempts.
	HeaderRetry    = "X-Retry"
	headerRetryMax = "X-Retry-Max"
	// headerState and headerReason have the final state of the call.
	headerState  = "X-Weir-State"
	headerReason = "X-Weir-Reason"
	// HeaderCallbackDepth counts callbacks that have led to one another.
	HeaderCallbackDepth = "X-Weir-Callbacks"
)

// CallbackResult is the result of an ended call, for its callback URL. It is stored as the request to the receiver.
type CallbackResult struct {
	// ID, Message and Call are those of the call.
	ID      ID
	Message *Message
	Call    *Call
	Ended   time.Time
	// The last response.
	Status int
	Header http.Header
	Body   []byte
	Took   time.Duration
}

// Request returns the request to the receiver, as it is stored.
func (r *CallbackResult) Request() *Message {
	m := &Message{
		Function: r.Message.Function, Method: http.MethodPost, Path: r.Message.Callback, Header: r.requestHeader(), Body: r.Body,
		CallID: r.Message.CallID, Accepted: r.Ended, Nonce: r.ID.Nonce, ResultOf: r.ID,
	}
	if m.CallID == "" {
		m.CallID = r.ID.CallID()
	}
	m.Header.Set(contract.HeaderCallID, m.CallID)
	m.SetCaller(r.Message.Caller())
	if visitor := r.Message.Header.Get(contract.HeaderVisitor); visitor != "" {
		m.Header.Set(contract.HeaderVisitor, visitor)
	}
	return m
}

func (r *CallbackResult) requestHeader() http.Header {
	h := make(http.Header, len(r.Header)+12)
	for name, values := range r.Header {
		if !http1.ValidName(name) || IsReservedHeader(name) || strings.HasPrefix(http.CanonicalHeaderKey(name), "X-Weir-") {
			continue
		}
		for _, value := range values {
			if http1.ValidValue(value) {
				h[name] = append(h[name], value)
			}
		}
	}
	h.Set(contract.HeaderDuration, fmt.Sprintf("%f", r.Took.Seconds()))
	h.Set(headerStatus, strconv.Itoa(r.Status))
	h.Set(headerName, r.Message.Function.Name)
	h.Set(headerNamespace, r.Message.Function.Namespace)
	h.Set(HeaderRetry, strconv.Itoa(max(r.Call.Attempts-1, 0)))
	h.Set(headerRetryMax, strconv.Itoa(r.Call.MaxAttempts))
	h.Set(headerState, string(r.Call.State))
	if reason := TruncateReason(r.Call.Reason); reason != "" {
		h.Set(headerReason, reason)
	}
	if r.Message.IsInDatasetPipeline() {
		h.Set(HeaderDataset, laterStage)
	}
	h.Set(HeaderCallbackDepth, strconv.Itoa(CallbackDepthOf(r.Message.Header)+1))
	return h
}

// EncodedSize returns an upper limit of the size of the encoded Request, without copying the body.
func (r *CallbackResult) EncodedSize() int {
	const lengthDigits = 8
	head := r.Request()
	head.Body = nil
	return len(head.Encode()) + lengthDigits + len(r.Body)
}

// IsReservedHeader reports whether a header of the response must not be passed on: it describes the
// connection or the body's length, or only weir and fwatchdog may set it.
func IsReservedHeader(name string) bool {
	name = http.CanonicalHeaderKey(name)
	switch name {
	case "Expect", "Host", "Content-Length", contract.HeaderReject, contract.HeaderInterrupted, contract.HeaderInternalResponse:
		return true
	}
	return http1.HopByHop(name)
}

// CallbackDepthOf returns how many callbacks have led to a call.
func CallbackDepthOf(h http.Header) int {
	n, err := strconv.ParseUint(h.Get(HeaderCallbackDepth), 10, 31)
	if err != nil {
		return 0
	}
	return int(n)
}
