// Package grpccall has what a proxy must know about gRPC: how to recognize a call, its deadline,
// and how to end it with a status. It does not read messages.
package grpccall

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Headers and trailers, in canonical form.
const (
	HeaderTimeout  = "Grpc-Timeout"
	headerStatus   = "Grpc-Status"
	headerMessage  = "Grpc-Message"
	headerPushback = "Grpc-Retry-Pushback-Ms"
)

const (
	// maxPushbackSeconds limits the pushback, in seconds. A client waits for it within the call, and
	// its next attempt may reach another pod.
	maxPushbackSeconds = 5
	// maxStatusMessageSize limits the text of a status before it is encoded. Clients accept 8 KiB of headers.
	maxStatusMessageSize = 1 << 10
	// maxTimeoutValue is the largest number in HeaderTimeout.
	maxTimeoutValue = 99_999_999
)

// IsGRPC reports whether r is a gRPC call. gRPC-Web is ordinary HTTP.
func IsGRPC(r *http.Request) bool {
	if r.ProtoMajor != 2 {
		return false
	}
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// IsEndlessStream reports whether r is a call of a standard service that lasts as long as its client
// likes. A proxy cannot tell whether other calls will end.
func IsEndlessStream(r *http.Request) bool {
	return IsGRPC(r) && (r.URL.Path == "/grpc.health.v1.Health/Watch" || strings.HasPrefix(r.URL.Path, "/grpc.reflection."))
}

// WriteTrailersOnly ends a call whose response has not begun with the gRPC status for an HTTP status. The
// response is "trailers-only", which is the only kind that clients retry, so the caller must
// neither write nor flush afterwards. A Retry-After in the header of w becomes the pushback,
// unless that would take more than half of the time that the call has left. The client then uses its own backoff.
func WriteTrailersOnly(w http.ResponseWriter, r *http.Request, status int, message string) {
	h := w.Header()
	h["Content-Type"], h["Content-Length"] = []string{"application/grpc"}, nil
	if seconds, err := strconv.Atoi(h.Get("Retry-After")); err == nil {
		pushback := time.Duration(min(seconds, maxPushbackSeconds)) * time.Second
		if deadline, ok := Deadline(r); !ok || pushback <= time.Until(deadline)/2 {
			h.Set(headerPushback, strconv.FormatInt(pushback.Milliseconds(), 10))
		}
	}
	h.Set(headerStatus, codeForHTTPStatus(status))
	h.Set(headerMessage, encodeMessage(message))
	w.WriteHeader(http.StatusOK)
}

// WriteOK responds to a call with one message, which has its prefix already, and the status OK.
func WriteOK(w http.ResponseWriter, message string) {
	h := w.Header()
	h["Content-Type"], h["Content-Length"] = []string{"application/grpc"}, nil
	_, _ = w.Write([]byte(message)) // fails only if the client disconnected
	h.Set(http.TrailerPrefix+headerStatus, "0")
}

// WriteErrorTrailers ends a call whose response has begun with the gRPC status for an HTTP status.
func WriteErrorTrailers(w http.ResponseWriter, status int, message string) {
	w.Header().Set(http.TrailerPrefix+headerStatus, codeForHTTPStatus(status))
	w.Header().Set(http.TrailerPrefix+headerMessage, encodeMessage(message))
}

// codeForHTTPStatus returns the gRPC status code for an error of a proxy.
func codeForHTTPStatus(status int) string {
	switch status {
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return "4" // DEADLINE_EXCEEDED
	case http.StatusForbidden:
		return "7" // PERMISSION_DENIED
	case http.StatusRequestEntityTooLarge, http.StatusRequestHeaderFieldsTooLarge:
		return "8" // RESOURCE_EXHAUSTED
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable:
		return "14" // UNAVAILABLE
	case http.StatusUnauthorized:
		return "16" // UNAUTHENTICATED
	}
	return "13" // INTERNAL
}

func encodeMessage(message string) string {
	var b []byte
	for _, c := range []byte(strings.TrimSpace(message[:min(len(message), maxStatusMessageSize)])) {
		if c < ' ' || c > '~' || c == '%' {
			b = fmt.Appendf(b, "%%%02X", c)
		} else {
			b = append(b, c)
		}
	}
	return string(b)
}

type deadlineKey struct{}

// WithDeadline returns r with the deadline of a call that arrives now, for Deadline. The context
// does not end at that time, because the client cancels the call.
func WithDeadline(r *http.Request, now time.Time) *http.Request {
	timeout, ok := parseTimeout(r.Header.Get(HeaderTimeout))
	if !ok {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), deadlineKey{}, now.Add(timeout)))
}

// Deadline returns the deadline that WithDeadline has found.
func Deadline(r *http.Request) (deadline time.Time, ok bool) {
	deadline, ok = r.Context().Value(deadlineKey{}).(time.Time)
	return deadline, ok
}

// The units of HeaderTimeout.
const timeoutUnitLetters = "numSMH"

var timeoutUnits = [...]time.Duration{time.Nanosecond, time.Microsecond, time.Millisecond, time.Second, time.Minute, time.Hour}

func parseTimeout(s string) (timeout time.Duration, ok bool) {
	if s == "" {
		return 0, false
	}
	unit := strings.IndexByte(timeoutUnitLetters, s[len(s)-1])
	n, err := strconv.ParseUint(s[:len(s)-1], 10, 63)
	if unit < 0 || err != nil || n > maxTimeoutValue || time.Duration(n) > math.MaxInt64/2/timeoutUnits[unit] {
		return 0, false
	}
	return time.Duration(n) * timeoutUnits[unit], true
}

// FormatTimeout returns the value of HeaderTimeout. It rounds up.
func FormatTimeout(timeout time.Duration) string {
	for i := 0; ; i++ {
		if n := (max(timeout, 1)-1)/timeoutUnits[i] + 1; n <= maxTimeoutValue {
			return strconv.FormatInt(int64(n), 10) + timeoutUnitLetters[i:i+1]
		}
	}
}
