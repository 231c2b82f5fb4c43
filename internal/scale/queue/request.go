package queue

import (
	"context"
	"strings"
)

// requestPreviewSize is how much of a body a Request has: enough to tell which record of a dataset it is.
const requestPreviewSize = 1 << 10

// Request is the beginning of a call's request, as GET /system/async-calls/ID returns it. Those who only know the ID
// must not get it.
type Request struct {
	Method string `json:"method"`
	Path   string `json:"path"`
	// Body is base64 in JSON. Size is that of the complete body.
	Body []byte `json:"body,omitempty"`
	Size int    `json:"size"`
}

// Request returns the request of a call that has not ended, or of a dead letter. Others are not stored, and the
// error is ErrNotFound.
func (q *Queue) Request(ctx context.Context, id ID) (Request, error) {
	m, err := q.queuedMessage(ctx, id)
	if err != nil {
		return Request{}, err
	}
	if m == nil { // a call leaves the queue after its dead letter was written
		letter, err := q.cfg.Store.LoadDeadLetter(ctx, id)
		if err != nil {
			return Request{}, err
		}
		_, m = decodeDeadLetter(&letter)
		if m == nil {
			return Request{}, ErrNotFound
		}
	}
	return Request{Method: m.Method, Path: m.shownPath(), Body: m.Body[:min(len(m.Body), requestPreviewSize)], Size: len(m.Body)}, nil
}

// shownPath returns Path, but that of a callback URL without its query, which may contain a key.
func (m *Message) shownPath() string {
	if callbackDepthOf(m.Header) == 0 {
		return m.Path
	}
	path, _, _ := strings.Cut(m.Path, "?")
	return path
}
