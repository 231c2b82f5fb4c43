package gateway

import (
	"cmp"
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
)

// Codes of errors that are no reasons of weir_refusals_total.
const (
	errorCodeStarting = "starting" // the starting page
	errorCodeRejected = "rejected" // the last pod has rejected the request, and weir tries no other
)

// statusCodes has the codes of errors whose status says enough.
var statusCodes = map[int]string{
	http.StatusUnauthorized:                "unauthorized",
	http.StatusForbidden:                   "forbidden",
	http.StatusNotFound:                    "not_found",
	http.StatusMethodNotAllowed:            "method",
	http.StatusRequestTimeout:              "header",
	http.StatusConflict:                    "conflict",
	http.StatusRequestEntityTooLarge:       reasonBadBody,
	http.StatusRequestHeaderFieldsTooLarge: "header",
	http.StatusNotImplemented:              "unsupported",
	http.StatusServiceUnavailable:          "unavailable",
	http.StatusHTTPVersionNotSupported:     "unsupported",
}

// SetErrorCode gives a response of weir itself the code of its status, if it is an error that has no code yet.
func SetErrorCode(h http.Header, status int) {
	switch {
	case status < http.StatusBadRequest, h[contract.HeaderError] != nil:
	case status < http.StatusInternalServerError:
		h.Set(contract.HeaderError, cmp.Or(statusCodes[status], "invalid"))
	default:
		h.Set(contract.HeaderError, cmp.Or(statusCodes[status], reasonOther))
	}
}

// WithErrorCodes applies SetErrorCode to all responses of a handler that serves no functions.
func WithErrorCodes(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(errorCodeWriter{w}, r) })
}

type errorCodeWriter struct{ http.ResponseWriter }

func (w errorCodeWriter) WriteHeader(status int) {
	SetErrorCode(w.Header(), status)
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap makes http.ResponseController work.
func (w errorCodeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
