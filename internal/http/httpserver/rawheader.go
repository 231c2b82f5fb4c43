package httpserver

import "net/http"

// RawHeader has fields of a response's header that bypass its map, which saves a proxy from hashing,
// checking and copying them once more. No Content-Type is guessed for a response that has a RawHeader.
type RawHeader struct {
	text          []byte
	used, hasDate bool
}

// UseRawHeader returns the RawHeader of the final response, which WriteHeader must start next. length is its
// Content-Length, or -1. The result is nil if w does not come from a Server, or if its header has fields already.
func UseRawHeader(w http.ResponseWriter, length int64) *RawHeader {
	r := unwrapResponse(w)
	if r == nil || len(r.header) > 0 || r.status != 0 {
		return nil
	}
	r.lines.used, r.length = true, length
	return &r.lines
}

// Add adds a valid field with a canonical name. It must describe neither the length nor the connection.
func (l *RawHeader) Add(name, value string) {
	l.hasDate = l.hasDate || name == "Date"
	l.text = append(append(append(append(l.text, name...), ':', ' '), value...), '\r', '\n')
}
