package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/http1"
)

// A call is stored as its HTTP request, so that `nats stream get` shows it. The lines before Content-Length
// have the other fields:
//
//	POST /images/17?size=200 HTTP/1.1
//	Weir-Function: resize.shop
//	Weir-Accepted: 2026-11-21T10:00:00.123456789Z
//	Weir-Nonce: aebagbafaydqqcikbmga2dqpca
//	Host: gateway.example
//	Content-Length: 5
//	Content-Type: text/plain
//
//	hello
//
// A callback is stored in the same way, with the URL of its receiver as the path.
const (
	metadataFunction      = "Weir-Function"
	metadataAccepted      = "Weir-Accepted"
	metadataNonce         = "Weir-Nonce"
	metadataCallID        = "Weir-Call-Id"
	metadataCallback      = "Weir-Callback"
	metadataIdempotent    = "Weir-Idempotent"
	metadataResent        = "Weir-Resent"
	metadataResultOf      = "Weir-Result-Of"
	metadataHost          = "Host"
	metadataContentLength = "Content-Length"
)

// noFingerprint is the value of metadataIdempotent without a Message.Fingerprint. Versions that know none ignore the value.
const noFingerprint = "true"

// metadataLines returns the lines before Content-Length. Those without a value are not stored.
func (m *Message) metadataLines() [9][2]string {
	idempotent, resent, resultOf := "", "", ""
	if m.Keyed {
		idempotent = cmp.Or(m.Fingerprint, noFingerprint)
	}
	if m.Resent != (ID{}) {
		resent = m.Resent.String()
	}
	if m.ResultOf != (ID{}) {
		resultOf = m.ResultOf.String()
	}
	return [...][2]string{
		{metadataFunction, m.Function.String()}, {metadataAccepted, m.Accepted.UTC().Format(time.RFC3339Nano)}, {metadataNonce, m.Nonce.String()},
		{metadataCallID, m.CallID}, {metadataCallback, m.Callback}, {metadataIdempotent, idempotent}, {metadataResent, resent}, {metadataResultOf, resultOf},
		{metadataHost, m.Host},
	}
}

// Encode returns the message as a Store keeps it.
func (m *Message) Encode() []byte {
	details, names := m.metadataLines(), slices.Sorted(maps.Keys(m.Header))
	size := len(m.Method) + len(m.Path) + len(m.Body) + 64
	for _, line := range details {
		size += len(line[0]) + len(line[1]) + 4
	}
	for name, values := range m.Header {
		for _, value := range values {
			size += len(name) + len(value) + 4
		}
	}
	b := make([]byte, 0, size)
	b = append(b, m.Method...)
	b = append(b, ' ')
	b = append(b, m.Path...)
	b = append(b, " HTTP/1.1\r\n"...)
	for _, line := range details {
		if line[1] != "" {
			b = appendLine(b, line[0], line[1])
		}
	}
	b = appendLine(b, metadataContentLength, strconv.Itoa(len(m.Body)))
	for _, name := range names {
		if name == metadataContentLength || !http1.ValidName(name) {
			continue
		}
		for _, value := range m.Header[name] {
			b = appendLine(b, name, value)
		}
	}
	b = append(b, "\r\n"...)
	return append(b, m.Body...)
}

var newlines = strings.NewReplacer("\r", " ", "\n", " ")

func appendLine(b []byte, name, value string) []byte {
	b = append(b, name...)
	b = append(b, ": "...)
	if strings.ContainsAny(value, "\r\n") {
		value = newlines.Replace(value)
	}
	b = append(b, value...)
	return append(b, "\r\n"...)
}

// Decode parses the result of Encode. Body is a part of data, not a copy. The error wraps ErrNewerFormat if the
// message has a line that this weir does not know.
func Decode(data []byte) (*Message, error) {
	m, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("message: %w", err)
	}
	return m, nil
}

func decode(data []byte) (*Message, error) {
	n, complete := http1.HeadEnd(data, 0)
	if !complete {
		return nil, errors.New("not an HTTP request")
	}
	m := &Message{Header: http.Header{}}
	line, rest := http1.CutLine(string(data[:n]))
	line, ok := strings.CutSuffix(line, " HTTP/1.1")
	if ok {
		m.Method, m.Path, ok = strings.Cut(line, " ")
	}
	if !ok {
		return nil, errors.New("the first line is not that of an HTTP request")
	}
	length := int64(-1)
	for {
		line, rest = http1.CutLine(rest)
		if line == "" {
			break
		}
		name, value, ok := strings.Cut(line, ": ")
		switch {
		case !ok:
			return nil, fmt.Errorf("the line %.64q has no value", line)
		case length >= 0:
			m.Header[name] = append(m.Header[name], value)
		case name == metadataContentLength:
			length, ok = http1.ParseLength(value)
			if !ok {
				return nil, fmt.Errorf("%s: %.64q", name, value)
			}
		default:
			if err := m.setMetadata(name, value); err != nil {
				return nil, fmt.Errorf("%s: %.64q: %w", name, value, err)
			}
		}
	}
	if length != int64(len(data)-n) {
		return nil, fmt.Errorf("the body has %d bytes, but %s is %d", len(data)-n, metadataContentLength, length)
	}
	if length > 0 {
		m.Body = slices.Clip(data[n:])
	}
	if m.Function == (function.Ref{}) {
		return nil, fmt.Errorf("%s is missing", metadataFunction)
	}
	return m, nil
}

func (m *Message) setMetadata(name, value string) (err error) {
	switch name {
	case metadataFunction:
		m.Function, err = function.ParseRef(value, "")
	case metadataAccepted:
		m.Accepted, err = time.Parse(time.RFC3339Nano, value)
	case metadataNonce:
		m.Nonce, err = parseNonce(value)
	case metadataCallID:
		m.CallID = value
	case metadataCallback:
		m.Callback = value
	case metadataIdempotent:
		m.Keyed = true
		if value != noFingerprint {
			m.Fingerprint = value
		}
	case metadataResent:
		m.Resent, err = ParseID(value)
	case metadataResultOf:
		m.ResultOf, err = ParseID(value)
	case metadataHost:
		m.Host = value
	default:
		err = errors.New("unknown")
		if strings.HasPrefix(name, "Weir-") {
			err = ErrNewerFormat
		}
	}
	return err
}
