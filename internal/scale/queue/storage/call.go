package storage

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/progress"
)

// Message is a call as the client has sent it, or a callback.
type Message struct {
	Function function.Ref
	Method   string
	// Path is the raw path and query for the function.
	Path   string
	Host   string
	Header http.Header
	Body   []byte
	// CallID is the client's X-Call-Id. If it is empty, ID.CallID is used.
	CallID string
	// Callback is the X-Callback-Url.
	Callback string
	Accepted time.Time
	Nonce    Nonce
	// Keyed is true if the call had an Idempotency-Key, from which Nonce was calculated.
	Keyed bool
	// Fingerprint tells a repeat of a Keyed call from another request with its key. It may be empty.
	Fingerprint string
	// Credentials are those that the client of a Keyed call has sent, including the ones that the function must not get. They
	// are only for the Fingerprint, and are never stored.
	Credentials string
	// Resent is the dead letter that was sent again as this call. For a callback that was sent again, it is the call.
	Resent ID
	// ResultOf is the call whose result this message sends to a callback URL, which is in Path.
	// For a callback that was sent again, it is that callback's dead letter. It is zero for calls.
	ResultOf ID
}

// Lane returns the lane that the message belongs to.
func (m *Message) Lane() Lane {
	if m.ResultOf != (ID{}) {
		return CallbackLane
	}
	return LaneOf(m.Function)
}

// State is the state of a call.
type State string

// States of a call. The last three are final.
const (
	StateQueued    State = "queued"
	StateRunning   State = "running"
	StateRetrying  State = "retrying"
	StateSucceeded State = "succeeded"
	// StateFailed: the function responded with a status that is neither 2xx nor retried, and the
	// call is a dead letter; or the call was canceled. Reason says which.
	StateFailed State = "failed"
	// StateDead: there was no success before the last attempt or the maximum age. The call is a dead
	// letter.
	StateDead State = "dead"
)

// Ended reports whether the state is final.
func (s State) Ended() bool { return s == StateSucceeded || s == StateFailed || s == StateDead }

// Call is the state of a call, as GET /async-call/ID returns it. Zero times are unknown.
type Call struct {
	ID       string `json:"id"`
	CallID   string `json:"callId"`
	Function string `json:"function"` // NAME.NAMESPACE
	State    State  `json:"state"`
	// Reason explains why the call failed or waits.
	Reason string `json:"reason,omitempty"`
	// Code is the status of the last response, or 0.
	Code int `json:"code,omitempty"`
	// Attempts counts deliveries that a handler has started, and MaxAttempts is their limit.
	Attempts    int       `json:"attempts"`
	MaxAttempts int       `json:"maxAttempts,omitempty"`
	Accepted    time.Time `json:"accepted,omitzero"`
	Started     time.Time `json:"started,omitzero"` // the last attempt
	Ended       time.Time `json:"ended,omitzero"`   // the last attempt
	Next        time.Time `json:"next,omitzero"`    // the next attempt
	// AttemptSeconds is the duration of the last attempt.
	AttemptSeconds float64         `json:"seconds,omitempty"`
	Result         *Result         `json:"result,omitempty"`
	Callback       *CallbackStatus `json:"callback,omitempty"`
	Resent         string          `json:"resent,omitempty"` // Message.Resent
	// Progress is the latest report of the running attempt. Only lookups set it, so it is never stored.
	Progress *progress.Report `json:"progress,omitempty"`
	// Stderr is an excerpt of the last attempt's standard error, if that has failed. Only Record.ForOwner sets it.
	Stderr string `json:"stderr,omitempty"`
}

// Result is the last response.
type Result struct {
	ContentType     string `json:"contentType,omitempty"`
	ContentEncoding string `json:"contentEncoding,omitempty"`
	// Body is base64 in JSON. Size is that of the complete body.
	Body []byte `json:"body,omitempty"`
	Size int64  `json:"size"`
	// Cut is true if the body was too large to be stored. A record of 96807b5 then has its beginning. It is not stored itself.
	Cut bool `json:"cut,omitempty"`
	// CutByNATS is true if the limit was max_payload of external servers. Versions that do not know it may drop it.
	CutByNATS bool `json:"cutByNats,omitempty"`
}

// MaxResultSize is the highest value of WEIR_ASYNC_RESULT_SIZE.
const MaxResultSize = 8 << 20

// CutRemedy says how to get a result that was too large.
func (r *Result) CutRemedy() string {
	switch {
	case r.Size > MaxResultSize:
		return "weir stores no more than 8 MiB, so let the function save its output elsewhere"
	case r.CutByNATS:
		return "raise max_payload on the NATS servers"
	}
	return "raise WEIR_ASYNC_RESULT_SIZE"
}

// RefusedByStore returns a copy without the body, for a record that the store does not take.
func (r *Result) RefusedByStore() *Result {
	empty := *r
	empty.Body = nil
	empty.CutByNATS = len(r.Body) > 0 || r.CutByNATS // the embedded store has space for each result
	return &empty
}

// CallbackStatus is the state of a callback.
type CallbackStatus struct {
	URL      string    `json:"url"` // without its query
	State    State     `json:"state"`
	Code     int       `json:"code,omitempty"`
	Attempts int       `json:"attempts"`
	Next     time.Time `json:"next,omitzero"`
	Reason   string    `json:"reason,omitempty"`
	// Call is the ID of the call that a callback to one of weir's own functions has become.
	Call string `json:"call,omitempty"`
	// DeadLetter is the ID under which a failed callback was kept.
	DeadLetter string `json:"deadLetter,omitempty"`
	// Cut says which part of the response the receiver has not got. Only a record of 96807b5 has that, as its callback's Reason.
	Cut string `json:"cut,omitempty"`
}
