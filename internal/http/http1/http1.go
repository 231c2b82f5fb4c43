// Package http1 has the parts of the syntax of HTTP/1.1 that servers and clients share (RFC 9112).
package http1

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"net/textproto"
	"strings"
)

// HeadEnd returns the length of the head (a request or status line, and the header) at the start
// of b, with its empty line, or len(b) if it is not complete. The search begins at from.
func HeadEnd(b []byte, from int) (n int, complete bool) {
	for i := from; ; {
		lf := bytes.IndexByte(b[i:], '\n')
		if lf < 0 {
			return len(b), false
		}
		i += lf + 1
		switch {
		case i < len(b) && b[i] == '\n':
			return i + 1, true
		case i+1 < len(b) && b[i] == '\r' && b[i+1] == '\n':
			return i + 2, true
		}
	}
}

// CutLine cuts text after its first LF and drops the line ending.
func CutLine(text string) (line, rest string) {
	line = text
	if end := strings.IndexByte(text, '\n'); end >= 0 {
		line, rest = text[:end], text[end+1:]
	}
	return strings.TrimSuffix(line, "\r"), rest
}

// ParseLength parses a Content-Length of at most 18 digits.
func ParseLength(s string) (n int64, ok bool) {
	if s == "" || len(s) > 18 { // 18 digits cannot overflow
		return 0, false
	}
	for i := range len(s) {
		if !IsDigit(s[i]) {
			return 0, false
		}
		n = n*10 + int64(s[i]-'0')
	}
	return n, true
}

// HasToken reports whether comma-separated lists contain the token, in any case.
func HasToken(lists []string, token string) bool {
	for _, list := range lists {
		for list != "" {
			var item string
			item, list, _ = strings.Cut(list, ",")
			if strings.EqualFold(TrimSpace(item), token) {
				return true
			}
		}
	}
	return false
}

// IsDigit reports whether c is a decimal digit.
func IsDigit(c byte) bool { return '0' <= c && c <= '9' }

// isTokenByte marks the bytes of a token (RFC 9110, 5.6.2).
var isTokenByte = func() (t [256]bool) {
	for c := range t {
		t[c] = '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
	}
	for _, c := range "!#$%&'*+-.^_`|~" {
		t[c] = true
	}
	return t
}()

// ValidName reports whether s is a token, such as a method or the name of a header.
func ValidName(s string) bool {
	for i := range len(s) {
		if !isTokenByte[s[i]] {
			return false
		}
	}
	return s != ""
}

// ValidValue reports whether s can be the value of a header.
func ValidValue(s string) bool { return validValueLength(s) == len(s) }

// validValueLength returns the index of the first control character other than a tab, or len(s).
func validValueLength(s string) int {
	const each, high = 0x0101010101010101, 0x8080808080808080
	for i := 0; i < len(s); i++ {
		// A subtraction sets the high bit of the first byte that is smaller than what is subtracted.
		for ; i+8 <= len(s); i += 8 {
			word := binary.LittleEndian.Uint64([]byte(s[i : i+8]))
			del := word ^ 0x7f*each
			if controls := ((word-' '*each)&^word | (del-each)&^del) & high; controls != 0 {
				i += bits.TrailingZeros64(controls) / 8
				break
			}
		}
		if i < len(s) && (s[i] < ' ' && s[i] != '\t' || s[i] == 0x7f) {
			return i
		}
	}
	return len(s)
}

// TrimSpace removes spaces and tabs from both ends of s.
func TrimSpace(s string) string {
	start, end := 0, len(s)
	for start < end && (s[start] == ' ' || s[start] == '\t') {
		start++
	}
	for start < end && (s[end-1] == ' ' || s[end-1] == '\t') {
		end--
	}
	return s[start:end]
}

// The bits of nameByteFlags. Shifted left by nextByteCaseShift, they name the case that the next byte must not have
// in a canonical name.
const (
	lowerCaseBit, upperCaseBit = 1, 2
	nextByteCaseShift          = 4
)

// nameByteFlags is not 0 for the bytes of a token.
var nameByteFlags = func() (t [256]uint8) {
	for c := range t {
		switch {
		case c == '-':
			t[c] = lowerCaseBit << nextByteCaseShift
		case 'a' <= c && c <= 'z':
			t[c] = lowerCaseBit | upperCaseBit<<nextByteCaseShift
		case 'A' <= c && c <= 'Z':
			t[c] = upperCaseBit | upperCaseBit<<nextByteCaseShift
		case isTokenByte[c]:
			t[c] = upperCaseBit << nextByteCaseShift
		}
	}
	return t
}()

// CutField returns the name of a header line in canonical form, and its value. ok is false if the
// line is invalid.
func CutField(line string) (name, value string, ok bool) {
	name, value, end := scanField(line)
	if end != len(line) || name == "" {
		return "", "", false
	}
	return name, value, true
}

// NextField is CutLine and CutField in one pass. ok is false for an empty, invalid or unfinished line.
func NextField(text string) (name, value, rest string, ok bool) {
	name, value, end := scanField(text)
	if end < len(text) && text[end] == '\r' {
		end++
	}
	if end == len(text) || text[end] != '\n' || name == "" {
		return "", "", text, false
	}
	return name, value, text[end+1:], true
}

// scanField reads a field up to the first byte that it cannot contain. name is empty if there is no field.
func scanField(text string) (name, value string, end int) {
	i, previous, wrongCase := 0, nameByteFlags['-'], uint8(0)
	for ; i < len(text) && nameByteFlags[text[i]] != 0; i++ {
		class := nameByteFlags[text[i]]
		wrongCase, previous = wrongCase|class&(previous>>nextByteCaseShift), class
	}
	if i == len(text) || text[i] != ':' {
		return "", "", 0
	}
	name = text[:i]
	if wrongCase != 0 {
		name = textproto.CanonicalMIMEHeaderKey(name)
	}
	end = i + 1 + validValueLength(text[i+1:])
	return name, TrimSpace(text[i+1 : end]), end
}

// ValidHost reports whether host contains only allowed bytes (RFC 3986, 3.2.2).
func ValidHost(host string) bool {
	for i := range len(host) {
		if !isHostByte[host[i]] {
			return false
		}
	}
	return true
}

var isHostByte = func() (t [256]bool) {
	for c := byte('!'); c < 0x7f; c++ {
		t[c] = strings.IndexByte("\"#/<>?@\\^`{|}", c) < 0
	}
	return t
}()

// HopByHop reports whether a header applies to one connection only (RFC 9110, 7.6.1), also if no
// Connection header names it.
func HopByHop(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer",
		"Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}
