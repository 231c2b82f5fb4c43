package httpserver

import (
	"net/http"

	"github.com/weir-run/weir/internal/base/wait"
)

// maxRecycledFields keeps the maps of unusually long headers out of the pool.
const maxRecycledFields = 64

// AllowRequestReuse lets the Server use the memory of the request that w responds to for another one. The
// caller promises that nothing uses w, the http.Request, its URL or body, or the maps and slices of either header
// after the handler has returned. Strings and the context stay valid.
//
// Recycle does nothing and returns false if w does not come from a Server, or if somebody has waited for
// the context of the request. That may be a goroutine that still runs, such as one of net/http's client, so
// the caller must not reuse its own memory either.
func AllowRequestReuse(w http.ResponseWriter) (allowed bool) {
	r := unwrapResponse(w)
	if r == nil || r.conn.hijacked || r.ctx.hasWaiters() {
		return false
	}
	r.recyclable = true
	return true
}

// newResponse returns the response for the next request of c.
func (c *conn) newResponse() *response {
	w, _ := c.server.recycled.Get().(*response)
	if w == nil {
		w = &response{header: make(http.Header, 8)}
	}
	w.conn, w.length, w.ctx, w.start = c, -1, newRequestContext(c), wait.MonotonicNow()
	return w
}

// recycle is called after a complete response.
func (w *response) recycle() {
	if !w.recyclable || max(cap(w.head.values), len(w.header)) > maxRecycledFields || cap(w.lines.text) > bodyBufferSize {
		return
	}
	server, in, values, out := w.conn.server, w.head.header, w.head.values, w.header
	clear(in)
	clear(values)
	clear(out)
	*w = response{head: requestHead{header: in, values: values[:0]}, header: out, lines: RawHeader{text: w.lines.text[:0]}}
	server.recycled.Put(w)
}
