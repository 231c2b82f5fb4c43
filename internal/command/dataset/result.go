package dataset

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// The states of a Result, besides those of a call.
const (
	statusSucceeded = string(storage.StateSucceeded)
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
	Stderr   string `json:"stderr,omitempty"`
	// Response is the body if that is UTF-8, and ResponseBase64 otherwise.
	Response       *string `json:"response,omitempty"`
	ResponseBase64 []byte  `json:"responseBase64,omitempty"`
	// Cut means that the body of Size bytes was too large to be stored.
	Cut  bool  `json:"cut,omitempty"`
	Size int64 `json:"size,omitempty"`
	InputCopy

	cutRemedy string
}

// InputCopy is the record of a Result, with Config.WithInput.
type InputCopy struct {
	// Input is the record itself if that is JSON, and otherwise a string. InputBase64 is for one that is not UTF-8,
	// or whose escapes would take too much memory.
	Input       json.RawMessage `json:"input,omitempty"`
	InputBase64 []byte          `json:"inputBase64,omitempty"`
}

func copyOf(r record) (c InputCopy) {
	switch {
	case r.tooLong:
	case !utf8.Valid(r.body), growsTooLarge(r.body):
		c.InputBase64 = r.body
	case r.isJSON():
		c.Input = r.body
	default:
		c.Input, _ = json.Marshal(string(r.body)) // a string
	}
	return c
}

// growsTooLarge reports whether json.Marshal could make text longer than a record may be.
func growsTooLarge(text []byte) bool {
	size := len(text)
	for _, c := range text {
		if c < ' ' || c == '<' || c == '>' || c == '&' {
			size += len(`u0000`)
		}
	}
	return size > maxLineSize
}

// failureKind follows a number in the summary. It is empty for a whole, successful result.
func (r *Result) failureKind() string {
	switch {
	case r.State == statusSucceeded && r.Cut:
		return "cut"
	case r.State == statusSucceeded:
		return ""
	case r.State == statusRejected || r.State == statusExpired:
		return r.State
	case r.Reason == "cancelled":
		return "canceled"
	case r.Status != 0:
		return statusKind(r.Status)
	}
	return "without a response"
}

func statusKind(status int) string { return fmt.Sprint("with status ", status) }

// MayBeQuota reports whether these failures have a status with which a quota is enforced.
func (f FailureCount) MayBeQuota() bool {
	return f.Count > 0 && (f.Kind == statusKind(http.StatusTooManyRequests) || f.Kind == statusKind(http.StatusServiceUnavailable))
}

// explain returns the reason, which has the status, and the end of standard error or else the start of the response.
func (r *Result) explain() string {
	text := strings.TrimPrefix(r.Reason, "status: ")
	if status := strconv.Itoa(r.Status); r.Status != 0 && !strings.Contains(text, status) {
		text += " (status " + status + ")"
	}
	if r.Stderr != "" {
		words := []rune(strings.Join(strings.Fields(r.Stderr), " "))
		return text + "; standard error ends with: " + string(words[max(0, len(words)-300):])
	}
	if r.Response != nil && !strings.HasSuffix(text, strings.TrimSpace(*r.Response)) {
		text += fmt.Sprintf("; the response begins: %.200s", strings.Join(strings.Fields(*r.Response), " "))
	}
	return text
}

func resultOf(line int, call *storage.Call) Result {
	r := Result{Line: line, ID: call.ID, State: string(call.State), Status: call.Code, Attempts: call.Attempts, Reason: call.Reason, Stderr: call.Stderr}
	if call.Result == nil {
		return r
	}
	text := call.Result.Body
	r.Cut = int64(len(text)) < call.Result.Size
	if r.Cut {
		r.Size = call.Result.Size
		r.cutRemedy = call.Result.CutRemedy()
		return r
	}
	if utf8.Valid(text) {
		r.Response = new(string(text))
	} else {
		r.ResponseBase64 = call.Result.Body
	}
	return r
}
