package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/grpccall"
)

const (
	// protocolProbeTimeout is how long an upstream may take to show which protocol it speaks.
	protocolProbeTimeout = 2 * time.Second
	// http2Preface is the beginning of a connection, with empty SETTINGS.
	http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
)

// protocolSupport is what an upstream has shown about a protocol.
type protocolSupport int32

const (
	supportUnknown protocolSupport = iota
	protocolSupported
	protocolUnsupported
)

// protocolProbe is asked on a connection of its own until there is an answer. Concurrent requests
// share that connection.
type protocolProbe struct {
	known atomic.Int32 // an answer

	mu      sync.Mutex
	pending chan struct{} // closed when the upstream has been asked
}

func (q *protocolProbe) result() protocolSupport { return protocolSupport(q.known.Load()) }

func (q *protocolProbe) cachedResultOrProbe(ctx context.Context, ask func() protocolSupport) protocolSupport {
	if a := q.result(); a != supportUnknown {
		return a
	}
	q.mu.Lock()
	if q.pending == nil {
		q.pending = make(chan struct{})
		go func() {
			q.known.Store(int32(ask()))
			q.mu.Lock()
			defer q.mu.Unlock()
			close(q.pending)
			q.pending = nil
		}()
	}
	pending := q.pending
	q.mu.Unlock()
	select {
	case <-pending:
	case <-ctx.Done():
	}
	return q.result()
}

// protocolProbes is what was learned about the upstream's HTTP.
type protocolProbes struct{ http2, onlyHTTP2, closesEarly protocolProbe }

// reset is called when another server may have replaced the known one.
func (p *protocolProbes) reset() {
	p.http2.known.Store(int32(supportUnknown))
	p.onlyHTTP2.known.Store(int32(supportUnknown))
	p.closesEarly.known.Store(int32(supportUnknown))
}

// usesHTTP2 reports whether r is sent with HTTP/2: if the upstream speaks nothing else, or if both
// it and the client speak HTTP/2. gRPC needs HTTP/2, so a call also uses it in case of doubt.
func (p *Proxy) usesHTTP2(r *http.Request) bool {
	if p.protocols.onlyHTTP2.result() == protocolSupported {
		return true
	}
	if r.ProtoMajor != 2 {
		return false
	}
	a := p.protocols.http2.cachedResultOrProbe(r.Context(), p.probeHTTP2)
	return a == protocolSupported || a == supportUnknown && grpccall.IsGRPC(r)
}

// failedBecauseHTTP2Only reports whether a request with HTTP/1.1 has failed with err because the upstream
// speaks only HTTP/2. Then no handler has received it.
func (p *Proxy) failedBecauseHTTP2Only(ctx context.Context, err error) bool {
	return errors.Is(err, ErrBadResponse) && p.protocols.onlyHTTP2.cachedResultOrProbe(ctx, p.probeOnlyHTTP2) == protocolSupported
}

// probeHTTP2 sends the preface. Servers of HTTP/2 respond with their SETTINGS, and others with an error.
func (p *Proxy) probeHTTP2() protocolSupport {
	response, _ := p.fetchResponsePrefix(http2Preface)
	switch {
	case len(response) == 0:
		return supportUnknown
	case isSettingsFrame(response):
		return protocolSupported
	}
	return protocolUnsupported
}

// probeOnlyHTTP2 first sends serverProbeRequest, which servers of HTTP/1.1 reject with a status and
// without calling a handler.
func (p *Proxy) probeOnlyHTTP2() protocolSupport {
	response, err := p.fetchResponsePrefix(serverProbeRequest)
	switch {
	case len(response) > 0 && !isSettingsFrame(response):
		return protocolUnsupported
	case errors.Is(err, ErrUnreachable), isTimeout(err):
		return supportUnknown
	}
	return p.probeHTTP2()
}

// fetchResponsePrefix sends request on a new connection, and returns as much of the response as the
// header of a frame has.
func (p *Proxy) fetchResponsePrefix(request string) ([]byte, error) {
	deadline := time.Now().Add(protocolProbeTimeout)
	c, err := p.dial(context.Background(), deadline)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	_ = c.SetDeadline(deadline)
	_, _ = io.WriteString(c, request)
	var header [9]byte
	n, err := io.ReadFull(c, header[:])
	return header[:n], err
}

// isSettingsFrame reports whether b is the header of a SETTINGS frame.
func isSettingsFrame(b []byte) bool { return len(b) == 9 && b[0] == 0 && b[3] == 4 }
