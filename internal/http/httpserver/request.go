package httpserver

import (
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/http/http1"
)

// statusError is the response to something that is not a valid request.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

func badRequest(text string) error { return &statusError{http.StatusBadRequest, text} }

var (
	errHeaderTooLarge              = &statusError{http.StatusRequestHeaderFieldsTooLarge, "request header too large"}
	errTooManyUnfinishedRequests   = &statusError{http.StatusServiceUnavailable, "too many unfinished requests"}
	errReadTimeout                 = &statusError{http.StatusRequestTimeout, "request header not received in time"}
	errUnsupportedVersion          = &statusError{http.StatusHTTPVersionNotSupported, "this version of HTTP is not supported"}
	errUnsupportedTransferEncoding = &statusError{http.StatusNotImplemented, "unsupported Transfer-Encoding"}
	errUnsupportedExpect           = &statusError{http.StatusExpectationFailed, "unsupported Expect"}
	errAmbiguousLength             = badRequest("both Content-Length and Transfer-Encoding")
)

// requestHead is a parsed request line and header.
type requestHead struct {
	method, target string
	minor          int // HTTP/1.minor
	http2          bool
	url            *url.URL
	plainURL       url.URL // memory for url
	host           string
	header         http.Header
	values         []string // memory for the first value of each name in header
	length         int64    // of the body, -1 if it is chunked
	close          bool     // the client wants the connection to be closed
	keepAlive      bool
	expectContinue bool
}

// parse parses a request line and header, which end with an empty line, into h, which has no content.
// Errors are of type *statusError.
func (h *requestHead) parse(text string) error {
	line, fields := http1.CutLine(text)
	var version string
	var ok1, ok2 bool
	h.method, line, ok1 = strings.Cut(line, " ")
	h.target, version, ok2 = strings.Cut(line, " ")
	if !ok1 || !ok2 || !http1.ValidName(h.method) {
		return badRequest("malformed request line")
	}
	switch version {
	case "HTTP/1.1":
		h.minor = 1
	case "HTTP/1.0":
	case "HTTP/2.0":
		h.http2 = h.method == "PRI" && h.target == "*" && fields == "\r\n"
		if h.http2 {
			return nil
		}
		return errUnsupportedVersion
	default:
		if len(version) == 8 && strings.HasPrefix(version, "HTTP/") && http1.IsDigit(version[5]) && version[6] == '.' && http1.IsDigit(version[7]) {
			return errUnsupportedVersion
		}
		return badRequest("malformed HTTP version")
	}
	if err := h.parseTarget(); err != nil {
		return err
	}
	return h.parseFields(fields)
}

// parseTarget accepts the forms of RFC 9112, section 3.2.
func (h *requestHead) parseTarget() error {
	var err error
	if h.method == http.MethodConnect && !strings.HasPrefix(h.target, "/") {
		h.url, err = url.ParseRequestURI("http://" + h.target)
		if err == nil {
			h.url.Scheme = ""
		}
	} else if path, query, ok := splitPlainTarget(h.target); ok {
		h.plainURL = url.URL{Path: path, RawQuery: query}
		h.url = &h.plainURL
	} else {
		h.url, err = url.ParseRequestURI(h.target)
	}
	if err != nil {
		return badRequest("malformed request target")
	}
	return nil
}

// splitPlainTarget splits a target that url.ParseRequestURI would only split at the first "?".
func splitPlainTarget(target string) (path, query string, ok bool) {
	if target == "" || target[0] != '/' || len(target) > 1 && target[1] == '/' {
		return "", "", false
	}
	for i := range len(target) {
		c := target[i]
		if c == '?' {
			query = target[i+1:]
			for j := range len(query) {
				if query[j] <= ' ' || query[j] >= 0x7f {
					return "", "", false
				}
			}
			return target[:i], query, query != ""
		}
		if !http1.IsDigit(c) && !('a' <= c && c <= 'z') && !('A' <= c && c <= 'Z') && c != '/' && c != '-' && c != '_' && c != '.' && c != '~' {
			return "", "", false
		}
	}
	return target, "", true
}

// maxFields limits the memory for many short header lines.
const maxFields = 4096

func (h *requestHead) parseFields(fields string) error {
	n := strings.Count(fields, "\n") - 1
	if n > maxFields {
		return errHeaderTooLarge
	}
	if h.header == nil {
		h.header = make(http.Header, n)
	}
	h.values = slices.Grow(h.values, n)
	hosts, chunked := 0, false
	var seen uint64 // has a bit for each name so far, which saves most lookups
	for {
		name, value, rest, ok := http1.NextField(fields)
		if !ok {
			if line, _ := http1.CutLine(fields); line != "" {
				return fieldError(line)
			}
			break
		}
		fields = rest
		switch name {
		case "Host":
			hosts++
			h.host = value
			continue
		case "Content-Length":
			length, ok := http1.ParseLength(value)
			if first := h.header[name]; !ok || first != nil && first[0] != value {
				return badRequest("invalid Content-Length")
			} else if first != nil {
				continue
			}
			h.length = length
		case "Transfer-Encoding":
			if chunked || !strings.EqualFold(value, "chunked") {
				return errUnsupportedTransferEncoding
			}
			chunked = true
			continue
		case "Connection":
			h.close = h.close || http1.HasToken([]string{value}, "close")
			h.keepAlive = h.keepAlive || http1.HasToken([]string{value}, "keep-alive")
		case "Expect":
			if value != "" && !strings.EqualFold(value, "100-continue") {
				return errUnsupportedExpect
			}
			h.expectContinue = h.minor > 0 && value != ""
		}
		bit := uint64(1) << ((len(name) + int(name[len(name)-1])) % 64)
		if seen&bit != 0 && h.header[name] != nil {
			h.header[name] = append(h.header[name], value)
			continue
		}
		seen |= bit
		h.values = append(h.values, value)
		h.header[name] = slices.Clip(h.values[len(h.values)-1:])
	}
	if chunked {
		if h.header["Content-Length"] != nil {
			return errAmbiguousLength
		}
		if h.minor == 0 {
			return badRequest("Transfer-Encoding requires a later version of HTTP")
		}
		h.length = -1
	}
	if hosts > 1 || hosts == 0 && h.minor > 0 || !http1.ValidHost(h.host) || !http1.ValidHost(h.url.Host) {
		return badRequest("missing or invalid Host")
	}
	if h.url.Host != "" {
		h.host = h.url.Host
	}
	if h.minor == 0 {
		h.close = !h.keepAlive
	}
	return nil
}

// fieldError explains why a line of a header or trailer is invalid.
func fieldError(line string) error {
	if name, _, ok := strings.Cut(line, ":"); ok && http1.ValidName(name) {
		return badRequest("invalid character in a header")
	}
	return badRequest("malformed header line")
}

// request returns the http.Request, without body and context.
func (h *requestHead) request(remoteAddr string) http.Request {
	r := http.Request{
		Method: h.method, URL: h.url, RequestURI: h.target, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: h.minor,
		Header: h.header, Body: http.NoBody, ContentLength: h.length, Host: h.host, RemoteAddr: remoteAddr, Close: h.close,
	}
	if h.minor == 0 {
		r.Proto = "HTTP/1.0"
	}
	if h.length < 0 {
		r.TransferEncoding = []string{"chunked"}
	}
	return r
}

// announcedTrailers removes the header Trailer and returns its names as keys.
func (h *requestHead) announcedTrailers() (http.Header, error) {
	lists := h.header["Trailer"]
	if lists == nil || h.length >= 0 {
		return nil, nil
	}
	delete(h.header, "Trailer")
	trailer := http.Header{}
	for _, list := range lists {
		for name := range strings.SplitSeq(list, ",") {
			name = http.CanonicalHeaderKey(strings.Trim(name, " \t"))
			if name == "" {
				continue
			}
			if !isTrailer(name) {
				return nil, badRequest("invalid Trailer")
			}
			trailer[name] = nil
		}
	}
	return trailer, nil
}

// forbiddenTrailers are fields that must be known before the body (RFC 9110, section 6.5.1).
var forbiddenTrailers = func() map[string]bool {
	m := map[string]bool{}
	for name := range strings.FieldsSeq(`Authorization Cache-Control Connection Content-Encoding Content-Length
		Content-Range Content-Type Expect Host Keep-Alive Max-Forwards Pragma Proxy-Authenticate Proxy-Authorization
		Proxy-Connection Range Te Trailer Transfer-Encoding Www-Authenticate`) {
		m[name] = true
	}
	return m
}()

// isTrailer reports whether a field may be sent in a trailer.
func isTrailer(name string) bool { return !forbiddenTrailers[name] && !strings.HasPrefix(name, "If-") }
