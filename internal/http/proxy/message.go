package proxy

import (
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/http1"
)

const (
	// maxHeadSize is the maximum size in bytes of the head of a response, including the
	// interim responses before it. net/http's server has the same limit for requests.
	maxHeadSize = 1 << 20
	// maxFields is the maximum number of header lines in one head. It is needed in
	// addition to maxHeadSize, because a short line takes more memory than its bytes.
	maxFields = 4096
)

var (
	errMalformedStatusLine = errors.New("no HTTP/1.x status line")
	errMalformedHeader     = errors.New("malformed header")
	errHeaderTooLarge      = errors.New("header too large")
	errAmbiguousLength     = errors.New("ambiguous length")
	errMalformedTrailer    = errors.New("malformed trailer")
)

// isMalformedResponse reports whether the upstream's response cannot be parsed. Another attempt
// would not change that.
func isMalformedResponse(err error) bool {
	for _, target := range []error{errMalformedStatusLine, errMalformedHeader, errHeaderTooLarge, errAmbiguousLength, errUnexpectedUpgrade} {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// Heads of requests.

// requestTarget returns the request target without any change, or the path and query of an
// absolute URI. ok is false for targets that an origin server does not have: those
// of CONNECT, and URIs such as mailto:x.
func requestTarget(r *http.Request) (target string, ok bool) {
	uri := r.RequestURI
	switch {
	case r.Method == http.MethodConnect:
		return "", false
	case uri == "":
		uri = r.URL.RequestURI()
	case uri == "*":
		return uri, true
	}
	if uri[0] == '/' {
		return uri, true
	}
	_, rest, ok := strings.Cut(uri, "://")
	if !ok {
		return "", false
	}
	path := strings.IndexAny(rest, "/?")
	if path < 0 {
		return "/", true
	}
	if rest[path] == '?' {
		return "/" + rest[path:], true
	}
	return rest[path:], true
}

// validPath reports whether path can be sent in a request line.
func validPath(path string) bool {
	for i := range len(path) {
		if c := path[i]; c <= ' ' || c == 0x7f {
			return false
		}
	}
	return path[0] == '/'
}

// validTrailers reports whether the trailer names that a request announces are
// valid.
func validTrailers(announced http.Header) bool {
	for name := range announced {
		if !http1.ValidName(name) {
			return false
		}
	}
	return true
}

// appendRequestLine appends the request line and Host.
func (p *Proxy) appendRequestLine(b []byte, r *http.Request, target string) []byte {
	b = append(b, r.Method...)
	b = append(b, ' ')
	if target != "*" {
		b = append(b, p.base...)
	}
	b = append(b, target...)
	b = append(b, " HTTP/1.1\r\nHost: "...)
	if r.Host != "" {
		b = append(b, r.Host...)
	} else {
		b = append(b, p.host...)
	}
	return append(b, '\r', '\n')
}

// appendHeaders appends the headers that are forwarded, without those that frame
// the body and without the empty line. Headers in replace replace those of the
// client.
func appendHeaders(b []byte, r *http.Request, replace HeaderOverrides, upgrade string) []byte {
	connection := r.Header["Connection"]
	for name, values := range r.Header {
		if name == "Te" && http1.HasToken(values, "trailers") {
			b = append(b, "Te: trailers\r\n"...)
		}
		if !forwardable(name) || name == "Expect" || replace.index(name) >= 0 {
			continue
		}
		if connection != nil && http1.HasToken(connection, name) {
			continue
		}
		for _, value := range values {
			b = appendField(b, name, value)
		}
	}
	for _, f := range replace {
		if f.value != "" && forwardable(f.name) && f.name != "Expect" {
			b = appendField(b, f.name, f.value)
		}
	}
	if upgrade != "" {
		b = append(b, "Connection: Upgrade\r\n"...)
		b = appendField(b, "Upgrade", upgrade)
	}
	return b
}

func appendField(b []byte, name, value string) []byte {
	b = append(b, name...)
	b = append(b, ':', ' ')
	b = append(b, value...)
	return append(b, '\r', '\n')
}

// appendLength appends the Content-Length. A length of 0 is appended only if the client
// sent it, or if requests with this method usually have a body.
func appendLength(b []byte, r *http.Request, length int64) []byte {
	if length == 0 && len(r.Header["Content-Length"]) == 0 {
		switch r.Method {
		case http.MethodPost, http.MethodPut, http.MethodPatch:
		default:
			return b
		}
	}
	b = append(b, "Content-Length: "...)
	b = strconv.AppendInt(b, length, 10)
	return append(b, '\r', '\n')
}

// appendChunked appends the headers that frame a body of unknown length.
func appendChunked(b []byte, r *http.Request) []byte {
	for name := range r.Trailer {
		if forwardable(name) {
			b = appendField(b, "Trailer", name)
		}
	}
	return append(b, "Transfer-Encoding: chunked\r\n"...)
}

// appendTrailers appends the trailers and the empty line after them. ok is false if a
// trailer is invalid.
func appendTrailers(b []byte, trailers http.Header) (_ []byte, ok bool) {
	for name, values := range trailers {
		if !forwardable(name) {
			continue
		}
		for _, value := range values {
			if !http1.ValidName(name) || !http1.ValidValue(value) {
				return b, false
			}
			b = appendField(b, name, value)
		}
	}
	return append(b, '\r', '\n'), true
}

// forwardable reports whether a header of a request may be forwarded, and whether a
// field may be a trailer. This excludes fields that frame or route a message, or that
// apply to a single connection (RFC 9110, 6.5.1 and 7.6.1).
func forwardable(name string) bool {
	return !http1.HopByHop(name) && name != "Content-Length" && name != "Host" && name != "Http2-Settings"
}

// upgradeProtocols returns the value of Upgrade that the request is sent with, or "".
// Servers are allowed to ignore that header. This proxy does so if the body is long, and
// for other versions of HTTP: the client could send more requests on that connection,
// which nobody would count or check.
func upgradeProtocols(r *http.Request) string {
	if len(r.Header["Upgrade"]) == 0 || r.ContentLength < 0 || r.ContentLength > maxInlineBody ||
		!http1.HasToken(r.Header["Connection"], "upgrade") {
		return ""
	}
	var protocols []string
	for _, list := range r.Header["Upgrade"] {
		for protocol := range strings.SplitSeq(list, ",") {
			protocol = strings.Trim(protocol, " \t")
			if protocol != "" && !isHTTPOrTLSProtocol(protocol) {
				protocols = append(protocols, protocol)
			}
		}
	}
	return strings.Join(protocols, ", ")
}

// isHTTPOrTLSProtocol reports whether a protocol is a version of HTTP (h2c, HTTP/2.0, SPDY/3.1),
// or HTTP with encryption (TLS/1.0).
func isHTTPOrTLSProtocol(protocol string) bool {
	protocol = strings.ToLower(protocol)
	for _, prefix := range []string{"h2", "h3", "http", "spdy", "tls"} {
		if strings.HasPrefix(protocol, prefix) {
			return true
		}
	}
	return false
}

// expectsContinue reports whether the client waits for 100 Continue before it
// sends its body.
// expectsContinue reports whether the client lets the upstream decide about its body. If Connection names the
// header, the first read of the body answers it.
func expectsContinue(r *http.Request) bool {
	return http1.HasToken(r.Header["Expect"], "100-continue") && !http1.HasToken(r.Header["Connection"], "Expect")
}

func hasBody(r *http.Request) bool {
	return r.Body != nil && r.Body != http.NoBody && r.ContentLength != 0
}

// Idempotent reports whether a request with that method may be sent twice (RFC
// 9110, 9.2.2).
func Idempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// Heads of responses.

// responseHead is the parsed head of a response. It is reused: parse resets it.
type responseHead struct {
	status         int
	fields         []headerField
	connection     []string // values of Connection
	trailers       []string // values of Trailer
	upgrade        string   // value of Upgrade
	length         int64    // Content-Length, -1 if there is none
	chunked        bool
	keepAlive      bool // the connection can be reused after the body
	eventStream    bool // the Content-Type is text/event-stream
	streamed       bool // data is forwarded immediately: because of the Content-Type, or since a part was
	hasContentType bool
	namesFields    bool // Connection may name fields that are not hop-by-hop anyway
	// fromWatchdog means that the upstream may set the headers that only a fwatchdog
	// may set. parse does not change it.
	fromWatchdog bool
}

// parse parses a complete head. It repairs what RFC 9112 allows a proxy to repair, and
// rejects everything else that other parsers might interpret differently. A connection
// whose framing was repaired is not reused.
func (h *responseHead) parse(head string) error {
	*h = responseHead{fields: h.fields[:0], connection: h.connection[:0], trailers: h.trailers[:0], length: -1, fromWatchdog: h.fromWatchdog}
	line, rest := http1.CutLine(head)
	minor, err := h.parseStatusLine(line)
	if err != nil {
		return err
	}
	h.fields, err = parseFields(h.fields, rest)
	if err != nil {
		return err
	}
	validLength, validCoding, identity := true, true, false
	for i, f := range h.fields {
		switch f.name {
		case "Content-Length":
			n, ok := http1.ParseLength(f.value)
			if !ok {
				// A list of equal values is valid (RFC 9110, 8.6).
				n, ok = parseContentLengthList(f.value)
				h.fields[i].value = strconv.FormatInt(n, 10)
			}
			validLength = validLength && ok && (h.length < 0 || h.length == n)
			h.length = n
		case "Transfer-Encoding":
			if strings.EqualFold(f.value, "identity") {
				identity = true
				continue
			}
			validCoding = validCoding && !h.chunked && strings.EqualFold(f.value, "chunked")
			h.chunked = true
		case "Connection":
			h.connection = append(h.connection, f.value)
			h.namesFields = h.namesFields || f.value != "keep-alive"
		case "Trailer":
			h.trailers = append(h.trailers, f.value)
		case "Upgrade":
			h.upgrade = f.value
		case "Content-Type":
			h.hasContentType = true
			h.eventStream = isMediaType(f.value, "text/event-stream")
			h.streamed = h.eventStream || isMediaType(f.value, "application/x-ndjson")
		}
	}
	if !validCoding || !validLength && !h.chunked {
		return errAmbiguousLength
	}
	if minor == '0' {
		h.keepAlive = http1.HasToken(h.connection, "keep-alive")
	} else {
		h.keepAlive = len(h.connection) == 0 || !http1.HasToken(h.connection, "close")
	}
	if identity || h.chunked && (h.length >= 0 || minor == '0') {
		h.keepAlive = false
	}
	return nil
}

// parseStatusLine reads "HTTP/1.x NNN reason" and returns x.
func (h *responseHead) parseStatusLine(line string) (minor byte, err error) {
	const prefix = "HTTP/1."
	if len(line) < len(prefix)+2 || line[:len(prefix)] != prefix || line[8] != ' ' || !http1.IsDigit(line[7]) {
		return 0, errMalformedStatusLine
	}
	code := strings.TrimLeft(line[9:], " ")
	if len(code) < 3 || !http1.IsDigit(code[0]) || !http1.IsDigit(code[1]) || !http1.IsDigit(code[2]) || code[0] == '0' {
		return 0, errMalformedStatusLine
	}
	if len(code) > 3 && code[3] != ' ' || !http1.ValidValue(code) {
		return 0, errMalformedStatusLine
	}
	h.status = int(code[0]-'0')*100 + int(code[1]-'0')*10 + int(code[2]-'0')
	return line[7], nil
}

// lineUnfolder joins lines that begin with a space or tab with the line before them.
var lineUnfolder = strings.NewReplacer("\r\n ", " ", "\r\n\t", " ", "\n ", " ", "\n\t", " ")

// parseFields parses the header lines of block, up to its empty line, into fields, which is
// empty. It removes spaces before a colon and joins folded lines (RFC 9112, 5.1 and 5.2).
func parseFields(fields []headerField, block string) ([]headerField, error) {
	for rest := block; ; {
		name, value, next, ok := http1.NextField(rest)
		if !ok {
			var line string
			line, next = http1.CutLine(rest)
			if line == "" {
				return fields, nil
			}
			if (line[0] == ' ' || line[0] == '\t') && len(fields) > 0 {
				return parseFields(fields[:0], lineUnfolder.Replace(block))
			}
			name, value, ok = strings.Cut(line, ":")
			if ok { // a first line that begins with a space stays invalid
				name, value, ok = http1.CutField(strings.TrimRight(name, " \t") + ":" + value)
			}
		}
		if len(fields) == maxFields {
			return fields, errHeaderTooLarge
		}
		if !ok {
			return fields, errMalformedHeader
		}
		rest = next
		fields = append(fields, headerField{name, value})
	}
}

// parseContentLengthList parses a list of equal lengths.
func parseContentLengthList(list string) (length int64, consistent bool) {
	first, _, _ := strings.Cut(list, ",")
	n, ok := http1.ParseLength(strings.Trim(first, " \t"))
	for item := range strings.SplitSeq(list, ",") {
		m, valid := http1.ParseLength(strings.Trim(item, " \t"))
		ok = ok && valid && m == n
	}
	return n, ok
}

// hasNoBody reports whether the response has no body.
func (h *responseHead) hasNoBody(method string) bool {
	return method == http.MethodHead || h.status == http.StatusNoContent || h.status == http.StatusNotModified
}

// isDroppedHeader reports whether a header of the upstream is not forwarded, because it
// applies only to the upstream's connection, or because only a fwatchdog may set it.
func (h *responseHead) isDroppedHeader(name string) bool {
	switch name {
	case "Content-Length":
		return h.chunked // which overrides it (RFC 9112, 6.3)
	case contract.HeaderReject, contract.HeaderInterrupted, contract.HeaderInternalResponse, contract.HeaderTimeoutExceeded, contract.HeaderSlotHeld, contract.HeaderDeadline, contract.HeaderFailure:
		return !h.fromWatchdog
	}
	return http1.HopByHop(name) || h.namesFields && http1.HasToken(h.connection, name)
}

// Get implements ResponseHeader. It does not return withheld headers.
func (h *responseHead) Get(name string) string {
	for _, f := range h.fields {
		if f.name == name && !h.isDroppedHeader(name) {
			return f.value
		}
	}
	return ""
}

// GetUnfiltered implements ResponseHeader.
func (h *responseHead) GetUnfiltered(name string) string {
	for _, f := range h.fields {
		if f.name == name {
			return f.value
		}
	}
	return ""
}

// copyTo copies the headers that are forwarded to the header to. They replace headers
// with the same name.
func (h *responseHead) copyTo(to http.Header) {
	for _, f := range h.fields {
		if len(to) == 0 {
			break
		}
		if !h.isDroppedHeader(f.name) {
			delete(to, f.name)
		}
	}
	values := make([]string, 0, len(h.fields)) // one allocation for all
	length := false
	for _, f := range h.fields {
		if h.isDroppedHeader(f.name) || f.name == "Content-Length" && length {
			continue
		}
		length = length || f.name == "Content-Length"
		if have := to[f.name]; have != nil {
			to[f.name] = append(have, f.value)
			continue
		}
		values = append(values, f.value)
		to[f.name] = values[len(values)-1 : len(values) : len(values)]
	}
}

// removeFrom undoes copyTo after an interim response.
func (h *responseHead) removeFrom(from http.Header) {
	for _, f := range h.fields {
		if !h.isDroppedHeader(f.name) {
			delete(from, f.name)
		}
	}
}

// Header values of requests and responses.

func isMediaType(value, media string) bool {
	if len(value) < len(media) || !strings.EqualFold(value[:len(media)], media) {
		return false
	}
	parameters := http1.TrimSpace(value[len(media):])
	return parameters == "" || parameters[0] == ';'
}
