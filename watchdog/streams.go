package watchdog

import (
	"net/http"
	"sync/atomic"

	"github.com/weir-run/weir/internal/http/grpccall"
)

// endlessStreams counts the responses that only the handler can end. A drain does not wait
// for them before it sends SIGTERM. The proxy counts upgraded connections itself.
type endlessStreams struct {
	all   atomic.Int64
	http1 atomic.Int64 // each has a connection of its own
}

func (s *endlessStreams) add(r *http.Request, n int64) {
	s.all.Add(n)
	if r.ProtoMajor == 1 {
		s.http1.Add(n)
	}
}

// streamMark is the part of a response that endlessStreams needs. It is zero outside of invoke.
type streamMark struct {
	streams *endlessStreams
	request *http.Request
	endless bool
}

// markEndless counts the response as an endless stream until invoke returns. Like the methods of
// a ResponseWriter, it must not be called concurrently.
func (m *streamMark) markEndless() {
	if m.streams != nil && !m.endless {
		m.endless = true
		m.streams.add(m.request, 1)
	}
}

// markSubscription marks an event stream that responds to GET, as those of EventSource do,
// whose clients reconnect, and endless gRPC calls. One that responds to POST is usually a result that arrives in parts,
// such as the answer of a language model, and may finish like any other response.
func (m *streamMark) markSubscription(h http.Header) {
	if m.streams == nil {
		return
	}
	if grpccall.Endless(m.request) {
		m.markEndless()
	}
	if m.request.Method != http.MethodGet {
		return
	}
	if v := h["Content-Type"]; len(v) > 0 && isEventStream(v[0]) {
		m.markEndless()
	}
}

func (m *streamMark) unmark() {
	if m.endless {
		m.streams.add(m.request, -1)
	}
	*m = streamMark{}
}

// noteEndless is called when the handler has begun an endless stream, or has upgraded the connection.
func (w *response) noteEndless() {
	if w.fromHandler {
		w.clock.w.admission.MarkLasting(&w.ticket)
	}
}
