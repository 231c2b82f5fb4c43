package dataset

import (
	"unicode/utf8"

	"github.com/weir-run/weir/internal/scale/queue"
)

// The states of a Result, besides those of a call.
const (
	statusSucceeded = string(queue.StateSucceeded)
	// statusRejected: weir has not accepted the record.
	statusRejected = "rejected"
	// statusExpired: the call has ended, but its result is not stored any more.
	statusExpired = "expired"
)

// Result is one line of the output.
type Result struct {
	Line     int    `json:"line"`
	ID       string `json:"id,omitempty"`
	State    string `json:"state"`
	Status   int    `json:"status,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	Reason   string `json:"reason,omitempty"`
	// Response is the body if that is UTF-8, and ResponseBase64 otherwise.
	Response       *string `json:"response,omitempty"`
	ResponseBase64 []byte  `json:"responseBase64,omitempty"`
	// Cut means that only the beginning of Size bytes was stored.
	Cut  bool  `json:"cut,omitempty"`
	Size int64 `json:"size,omitempty"`
}

func resultOf(line int, call *queue.Call) Result {
	r := Result{Line: line, ID: call.ID, State: string(call.State), Status: call.Code, Attempts: call.Attempts, Reason: call.Reason}
	if call.Result == nil {
		return r
	}
	text := call.Result.Body
	r.Cut = int64(len(text)) < call.Result.Size
	if r.Cut {
		r.Size = call.Result.Size
		for i := 1; i < utf8.UTFMax && len(text) > 0 && !utf8.Valid(text); i++ { // it may end within a character
			text = text[:len(text)-1]
		}
	}
	if utf8.Valid(text) {
		r.Response = new(string(text))
	} else {
		r.ResponseBase64 = call.Result.Body
	}
	return r
}
