// Package stream recognizes and counts the responses that may never end, so that a stop need not wait for them.
// fwatchdog and the gateway both use it, so that they agree.
package stream

import (
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// A Kind says how likely a request is to last for as long as its client stays. Each kind is more so than the one before it.
type Kind uint8

const (
	// Ordinary is any other request. That includes an event stream that answers a POST, which is usually a result that
	// arrives in parts, such as the answer of a language model.
	Ordinary Kind = iota
	// GET may be a long poll or a download, and its client can repeat it.
	GET
	// GRPC is a gRPC call whose response has begun. It is a stream, but a proxy cannot tell whether it will end.
	GRPC
	// Endless is a stream that only the server or the client can end, and whose client reconnects: a WebSocket or another
	// upgraded connection, an event stream that answers a GET or MCP's listening POST, or gRPC's health watch or reflection.
	Endless
	// EndlessOnHTTP1 is one that occupies a connection of the HTTP/1 server. An upgraded connection has left that server.
	EndlessOnHTTP1
)

// KindOf returns the kind of a request whose response has begun, or Ordinary if that is no stream.
func KindOf(r *http.Request, status int, response http.Header) Kind {
	types := response["Content-Type"]
	hasEvents := len(types) > 0 && IsEventStream(types[0])
	subscribes := hasEvents && (r.Method == http.MethodGet || light.IsMCPListen(r))
	switch {
	case subscribes && r.ProtoMajor == 1:
		return EndlessOnHTTP1
	case subscribes, status == http.StatusSwitchingProtocols, grpccall.IsEndlessStream(r):
		return Endless
	case grpccall.IsGRPC(r):
		return GRPC
	}
	return Ordinary
}

// IsEventStream reports whether a Content-Type is that of server-sent events.
func IsEventStream(contentType string) bool {
	const name = "text/event-stream"
	return len(contentType) >= len(name) && strings.EqualFold(contentType[:len(name)], name)
}

// A Counter counts the running requests that are not Ordinary. It is safe for concurrent use.
type Counter struct {
	atLeast [EndlessOnHTTP1 + 1]atomic.Int64
}

// AtLeast returns the number of requests of this kind and the later ones.
func (c *Counter) AtLeast(kind Kind) int { return int(c.atLeast[kind].Load()) }

// Set changes the kind of a request, which is kept in current. Set it to Ordinary when the request ends.
func (c *Counter) Set(current *Kind, kind Kind) {
	for ; *current < kind; *current++ {
		c.atLeast[*current+1].Add(1)
	}
	for ; *current > kind; *current-- {
		c.atLeast[*current].Add(-1)
	}
}
