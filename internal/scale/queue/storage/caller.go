package storage

import (
	"net/http"

	"github.com/weir-run/weir/internal/base/function"
)

// A callback to a function with weir/keys is accepted only if the client of the original call had one of its keys, and a
// stranger's callback goes to nothing private. The client's identity is therefore passed along a chain of callbacks, in headers
// that are stored but never sent.
const (
	headerCaller = "X-Weir-Caller"
	// HeaderUnchecked marks a call from a callback whose function did not exist yet.
	HeaderUnchecked = "X-Weir-Unchecked"
)

// SetCaller records who has sent the call. It must be called for every call from a client, because it also removes forged
// headers.
func (m *Message) SetCaller(c function.Caller) {
	RemoveCaller(m.Header)
	if len(c) > 0 {
		m.Header[headerCaller] = c
	}
}

// Caller returns what SetCaller has recorded.
func (m *Message) Caller() function.Caller { return m.Header[headerCaller] }

// RemoveCaller removes the headers about the caller, which must not leave weir.
func RemoveCaller(h http.Header) {
	delete(h, headerCaller)
	delete(h, HeaderUnchecked)
}
