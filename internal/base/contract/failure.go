package contract

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
)

// When the process of an asynchronous call fails, fwatchdog sends a Failure in HeaderFailure. If the response has begun, it
// appends FailureMark and the Failure to the body instead, and then aborts the response. A trailer would not do: a proxy
// that drops it would turn the failure into a success.
//
// Standard error is only for the function's owner, and anybody may reach fwatchdog's port. So a Failure has it only
// if the request has the HeaderStderrToken that a local replica has told its weir. A pod shares no secret with weir. It writes
// the text to its log instead, which weir reads with its own permissions.
const (
	HeaderFailure     = "X-Watchdog-Failure"
	HeaderStderrToken = "X-Weir-Stderr-Token"
	FailureMark       = "\n" + HeaderFailure + ": "
	// MaxStderr is how many bytes of standard error are kept, and MaxFailureSize is enough for FailureMark and any Failure.
	MaxStderr      = 2 << 10
	MaxFailureSize = 8 << 10
	// StderrLogText follows Failure.LogID in the log, and precedes the standard error as a quoted Go string.
	StderrLogText = " has failed; its standard error ends with "
)

// Failure says how the process of an asynchronous call has ended.
type Failure struct {
	// Status is that of the response, had it not begun. Text is the cause, such as "exit status 3". It is empty if the
	// process has chosen its own status.
	Status int    `json:"status,omitempty"`
	Text   string `json:"text,omitempty"`
	Stderr []byte `json:"stderr,omitempty"`
	LogID  string `json:"logId,omitempty"`
}

// Encode returns a valid value of a header.
func (f Failure) Encode() string {
	data, _ := json.Marshal(f) // never fails
	return base64.StdEncoding.EncodeToString(data)
}

// DecodeFailure reverses Encode.
func DecodeFailure(text string) (f Failure, ok bool) {
	data, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(data) == 0 || json.Unmarshal(data, &f) != nil {
		return Failure{}, false
	}
	return f, true
}

// FailureAtEnd finds the Failure at the end of an aborted body, and returns how many bytes it takes.
func FailureAtEnd(body []byte) (f Failure, size int, ok bool) {
	i := bytes.LastIndex(body, []byte(FailureMark))
	if i < 0 {
		return Failure{}, 0, false
	}
	f, ok = DecodeFailure(string(body[i+len(FailureMark):]))
	return f, len(body) - i, ok && f.Status >= 400 && f.Status <= 599
}
