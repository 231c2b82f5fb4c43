package call

import (
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// StreamCounter counts the endless streams: responses that only the handler can end. A drain does not wait
// for them before it sends SIGTERM. The proxy counts upgraded connections itself.
type StreamCounter struct{ all, http1 atomic.Int64 }

// Count returns the number of streams, and of those among them that have a connection of their own.
func (s *StreamCounter) Count() (all, http1 int) { return int(s.all.Load()), int(s.http1.Load()) }

func (s *StreamCounter) add(r *http.Request, n int64) {
	s.all.Add(n)
	if r.ProtoMajor == 1 {
		s.http1.Add(n)
	}
}

// isEndlessStream recognizes endless gRPC calls, and event streams that respond to GET or to MCP's listening request, whose
// clients reconnect. An event stream that responds to another POST is usually a result that arrives in parts, such as the
// answer of a language model, and may finish like any other response.
func isEndlessStream(r *http.Request, response http.Header) bool {
	types := response["Content-Type"]
	return grpccall.IsEndlessStream(r) || len(types) > 0 && isEventStream(types[0]) && (r.Method == http.MethodGet || light.IsMCPListen(r))
}

func isEventStream(contentType string) bool {
	const name = "text/event-stream"
	return len(contentType) >= len(name) && strings.EqualFold(contentType[:len(name)], name)
}

// beginStream counts the response as an endless stream until endStream.
func (c *Call) beginStream() {
	c.endless = true
	c.chain.Streams.add(c.Request, 1)
	c.markLongLived()
}

func (c *Call) endStream() {
	if c.endless {
		c.chain.Streams.add(c.Request, -1)
	}
}

// markLongLived tells the admission that the handler has begun an endless stream, or has upgraded the connection.
func (c *Call) markLongLived() {
	c.endPoll()
	c.endAwaited()
	if c.fromHandler {
		c.chain.Admission.MarkLongLived(&c.Ticket)
	}
}
