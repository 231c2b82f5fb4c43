package queue

import (
	"context"
	"strings"

	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// requestPreviewSize is how much of a body a RequestPreview has: enough to tell which record of a dataset it is.
const requestPreviewSize = 1 << 10

// RequestPreview is the beginning of a call's request, as GET /system/async-calls/ID returns it. Those who only know the ID
// must not get it.
type RequestPreview struct {
	Method string `json:"method"`
	Path   string `json:"path"`
	// Body is base64 in JSON. Size is that of the complete body.
	Body []byte `json:"body,omitempty"`
	Size int    `json:"size"`
	// Stderr is Call.Stderr.
	Stderr string `json:"stderr,omitempty"`
}

// RequestPreview returns the request of a call that has not ended, or of a dead letter. Others are not stored, and the
// error is ErrNotFound.
func (in *Inspector) RequestPreview(ctx context.Context, id storage.ID) (RequestPreview, error) {
	m, err := in.queuedMessage(ctx, id)
	if err != nil {
		return RequestPreview{}, err
	}
	if m == nil { // a call leaves the queue after its dead letter was written
		letter, err := in.store.LoadDeadLetter(ctx, id)
		if err != nil {
			return RequestPreview{}, err
		}
		_, m = decodeDeadLetter(&letter)
		if m == nil {
			return RequestPreview{}, storage.ErrNotFound
		}
	}
	preview := RequestPreview{Method: m.Method, Path: shownPath(m), Body: m.Body[:min(len(m.Body), requestPreviewSize)], Size: len(m.Body)}
	if rec, err := in.findRecord(ctx, id); err == nil {
		preview.Stderr = rec.LastStderr
	}
	return preview, nil
}

// shownPath returns Path, but that of a callback URL without its query, which may contain a key.
func shownPath(m *storage.Message) string {
	if m.Lane() == storage.CallbackLane {
		return callback.WithoutSecrets(m.Path)
	}
	if storage.CallbackDepthOf(m.Header) == 0 {
		return m.Path
	}
	path, _, _ := strings.Cut(m.Path, "?")
	return path
}
