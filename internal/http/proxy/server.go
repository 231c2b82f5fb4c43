package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A connection can be reused after a request with a body only if the server reads the
// bodies that its handlers leave. Otherwise the rest would be parsed as the next request, as
// by Python's http.server, and one client could choose the response that the next one gets.
// Other servers stop reading the connection, so that the next request hangs.
//
// A proxy cannot see what a handler has read: the kernel acknowledges the body, not the
// handler. The server is therefore recognized by its response to serverProbeRequest; see
// knownServers. The headers of ordinary responses can only speak against a server, because a
// handler that forwards the response of another server also forwards Server and Keep-Alive.
// A request without Host is no alternative, because some servers call a handler for it.

const (
	// connsBeforeServerProbe is the number of new connections, without a pause, after which the server
	// is identified. Reuse saves little if there are fewer requests.
	connsBeforeServerProbe = 8
	// Most servers log serverProbeRequest. After it was sent serverProbeBurst times within
	// serverProbeBurstWindow, connsBeforeThrottledProbe replaces connsBeforeServerProbe.
	serverProbeBurst          = 3
	serverProbeBurstWindow    = time.Minute
	connsBeforeThrottledProbe = 128
	serverProbeTimeout        = time.Second
	// unknownServerBackoff is how long a server that was not recognized is not asked again.
	unknownServerBackoff = 10 * time.Minute
	// busyServerBackoff is the same for one that has not responded, and may only be busy.
	busyServerBackoff = 10 * time.Second
	// probeFragmentDelay is the time between knownServer.fragments.
	probeFragmentDelay = 2 * time.Millisecond
	// keepAliveCheckTime is how long the first connection to a recognized server must stay open.
	keepAliveCheckTime = 10 * time.Millisecond
	// closeDetectionDelay is how long an unsteady server may take to close a connection after a response.
	closeDetectionDelay = 10 * time.Millisecond
	// closeTimeout is how long a server may take to close a connection after a request
	// with Connection: close.
	closeTimeout = time.Second
	// maxIgnoredExpects is the number of times that a server may not react to
	// Expect: 100-continue before this header is no longer sent to it.
	maxIgnoredExpects = 2
)

// serverProbeRequest is no valid request line, so a server rejects it before any handler is
// called. The space makes h11 do so without waiting for the rest of the head.
const serverProbeRequest = " weir identifies this server\r\n"

// serverProbeRequestTail completes the head with an invalid header, because waitress 2 accepts any request line.
const serverProbeRequestTail = "invalid header\r\n\r\n"

// serverSignature is what the ordinary responses of a server have in common.
type serverSignature struct {
	name  string // the Server header
	dated bool   // there is a Date header, which servers that are written by hand rarely send
}

// serverInfo is what was learned about the upstream's HTTP server.
type serverInfo struct {
	// epoch is incremented when another server may have replaced the known one.
	epoch atomic.Uint64
	// identity is only valid in its epoch.
	identity atomic.Pointer[serverIdentity]
	// keepsAlive means that the server has kept a connection open after a response.
	// Some servers, such as uWSGI with --http-socket, close each connection after a response
	// without announcing it. A POST that is sent at that moment fails, and must not be repeated.
	keepsAlive atomic.Bool
	// unsteady means that connections are only used after closeDetectionDelay; see knownServer.
	unsteady atomic.Bool
	// lastSeen is when a connection ended regularly, and nil if one has become idle since.
	lastSeen atomic.Pointer[time.Time]
	// silent is the number of times in a row that the server did not react to
	// Expect: 100-continue.
	silent atomic.Int32

	mu          sync.Mutex
	opened      int       // new connections since the last pause or serverProbeRequest
	lastOpened  time.Time // the end of the response on the last of them
	asking      bool      // identify is running
	asked       int       // how often it was started since periodStart
	periodStart time.Time
	unknown     serverSignature // is not identified before unknownEnd
	unknownEnd  time.Time
}

// serverIdentity is the result of identifyServer.
type serverIdentity struct {
	*knownServer
	epoch     uint64
	signature serverSignature
}

// currentIdentity returns the identity of the server, or nil.
func (s *serverInfo) currentIdentity() *serverIdentity {
	if id := s.identity.Load(); id != nil && id.epoch == s.epoch.Load() {
		return id
	}
	return nil
}

// invalidateIdentity is called when the server has closed a connection without announcing it, and
// when no connection is left that shows that the server is still the same.
func (s *serverInfo) invalidateIdentity() {
	s.epoch.Add(1)
	s.keepsAlive.Store(false)
}

// markUnreachable is called when the server does not accept a connection.
func (s *serverInfo) markUnreachable() {
	s.invalidateIdentity()
	s.silent.Store(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened, s.unknownEnd = 0, time.Time{}
}

// suspendIdentification keeps servers with that signature from being identified for d.
func (s *serverInfo) suspendIdentification(sig serverSignature, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unknown, s.unknownEnd = sig, time.Now().Add(d)
}

// markSeen is called when a connection ends for a reason that says nothing about the server, as when
// nginx closes it after 1,000 requests. The server counts as the same if the next connection
// follows immediately (connected) and has the same signature (responded).
func (s *serverInfo) markSeen() {
	if s.currentIdentity() != nil {
		now := time.Now()
		s.lastSeen.Store(&now)
	}
}

// countConnection is called for each new connection.
func (s *serverInfo) countConnection() {
	if last := s.lastSeen.Load(); last != nil && time.Since(*last) > defaultIdleTimeout && s.lastSeen.CompareAndSwap(last, nil) {
		s.invalidateIdentity()
	}
}

// allowsReuseAfterBody reports whether a connection can be reused after a request with a body of
// that length. -1 is an unknown length.
func (s *serverInfo) allowsReuseAfterBody(length int64) bool {
	id := s.currentIdentity()
	return id != nil && (id.maxBody == unlimitedBodyLength || length <= id.maxBody && (length >= 0 || id.shortChunked))
}

// hasLongKeepAlive reports whether idle connections are kept for longKeepAliveIdleTimeout.
func (s *serverInfo) hasLongKeepAlive() bool {
	id := s.currentIdentity()
	return id != nil && id.patient
}

func (s *serverInfo) ignoresExpect() bool { return s.silent.Load() >= maxIgnoredExpects }

// updateServerIdentity is called after the response on a connection that is new or not reused. It notices a
// replaced server, and has an unknown one identified if that can save connections.
func (x *exchange) updateServerIdentity() {
	s := &x.proxy.server
	sig := serverSignature{name: x.head.Get("Server"), dated: x.head.Get("Date") != ""}
	if id := s.currentIdentity(); id != nil {
		if id.signature != sig {
			s.invalidateIdentity()
		}
		return
	}
	s.unsteady.Store(strings.Contains(sig.name, "hypercorn"))
	if !x.single && !containsAny(sig.name, longKeepAliveServers) || containsAny(sig.name, unsafeReuseServers) {
		return
	}
	if s.shouldIdentify(sig, x.start, time.Now()) {
		sig.name = strings.Clone(sig.name)
		go x.proxy.identifyServer(sig)
	}
}

// shouldIdentify counts a connection that was in use from start to end. If it returns true, the
// caller must call identify.
func (s *serverInfo) shouldIdentify(sig serverSignature, start, end time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asking || sig == s.unknown && end.Before(s.unknownEnd) {
		return false
	}
	if start.Sub(s.lastOpened) > defaultIdleTimeout {
		s.opened = 0 // the previous connection would have expired
	}
	s.opened++
	s.lastOpened = end
	if end.Sub(s.periodStart) > serverProbeBurstWindow {
		s.asked, s.periodStart = 0, end
	}
	if s.opened < connsBeforeServerProbe || s.asked >= serverProbeBurst && s.opened < connsBeforeThrottledProbe {
		return false
	}
	s.opened, s.asking = 0, true
	s.asked++
	return true
}

// serverClosesBeforeBodyIsRead returns that property of the server. It asks only once, so the answer is too weak for sharing
// a connection between clients.
func (p *Proxy) serverClosesBeforeBodyIsRead(ctx context.Context) bool {
	if id := p.server.currentIdentity(); id != nil {
		return id.closesEarly
	}
	return p.protocols.closesEarly.cachedResultOrProbe(ctx, func() protocolSupport {
		switch known, err := p.probeServerType(false); {
		case known != nil && known.closesEarly:
			return protocolSupported
		case errors.Is(err, ErrUnreachable):
			return supportUnknown
		}
		return protocolUnsupported
	}) == protocolSupported
}

// probeServerType sends serverProbeRequest on a connection of its own. dated is that of the server's signature.
func (p *Proxy) probeServerType(dated bool) (*knownServer, error) {
	// waitress parses only complete heads. A server that is written by hand might call its
	// handler for one, so it gets the end of the connection instead.
	request := serverProbeRequest
	if dated {
		request += serverProbeRequestTail
	}
	response, err := p.sendRawRequest(!dated, request)
	known := matchKnownServer(response)
	if known != nil && known.fragments != nil {
		response, err = p.sendRawRequest(false, known.fragments...)
		if matchKnownServer(response) != known {
			return nil, err
		}
	}
	return known, err
}

// identifyServer stores what recognize finds.
func (p *Proxy) identifyServer(sig serverSignature) {
	s := &p.server
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.asking = false
	}()
	s.lastSeen.Store(nil) // nothing is known that it could put in doubt
	epoch := s.epoch.Load()
	known, err := p.probeServerType(sig.dated)
	if known != nil {
		s.unsteady.Store(known.unsteady)
		s.identity.Store(&serverIdentity{known, epoch, sig})
		s.markSeen()
	} else if err == nil {
		s.suspendIdentification(sig, unknownServerBackoff)
	} else if isTimeout(err) {
		s.suspendIdentification(sig, busyServerBackoff)
	}
}

// IsIdentifyingServer reports whether p is asking the server what it is, on connections of its own.
func (p *Proxy) IsIdentifyingServer() bool {
	p.server.mu.Lock()
	defer p.server.mu.Unlock()
	return p.server.asking
}

// sendRawRequest sends the parts of a request on a new connection, and returns the response. That is empty
// if it begins before the last part. The error says why there was none.
func (p *Proxy) sendRawRequest(closeWrite bool, parts ...string) (rawResponse string, _ error) {
	deadline := time.Now().Add(serverProbeTimeout)
	c, err := p.dial(context.Background(), deadline)
	if err != nil {
		return "", err
	}
	defer c.Close()
	for i, part := range parts {
		if i > 0 && !c.staysIdleFor(probeFragmentDelay) {
			return "", nil
		}
		c.SetDeadline(deadline)
		io.WriteString(c, part)
	}
	if closeWrite {
		c.closeWrite()
	}
	response, err := io.ReadAll(io.LimitReader(c, 4<<10))
	if len(response) == 0 && isTimeout(err) {
		return "", err
	}
	return string(response), nil
}

// staysIdleFor waits for d, and reports whether the upstream has neither sent data nor closed c.
func (c *conn) staysIdleFor(d time.Duration) bool {
	c.SetDeadline(time.Now().Add(d))
	_, err := c.Read(make([]byte, 1))
	return isTimeout(err)
}

// serverKeepsConnOpen reports whether a recognized server keeps the connection open after this response.
// With an idle timeout of 0, some close it without announcing it.
func (x *exchange) serverKeepsConnOpen(c *conn) bool {
	s := &x.proxy.server
	id := s.currentIdentity()
	if id != nil && id.closesAfterError && x.head.status == http.StatusInternalServerError {
		s.markSeen()
		return false
	}
	if id == nil || s.keepsAlive.Load() {
		return true
	}
	if !c.staysIdleFor(keepAliveCheckTime) {
		s.invalidateIdentity()
		s.suspendIdentification(id.signature, unknownServerBackoff)
		return false
	}
	s.keepsAlive.Store(true)
	return true
}

// closeAfterUpstreamCloses closes a connection after the upstream has closed it. The side that closes first
// cannot use the port for a minute, and this side would run out of ports at 500 requests per
// second to another machine. A reset would avoid the wait, but a handler may still be reading.
func (p *Proxy) closeAfterUpstreamCloses(c *conn) {
	if c.Readable() {
		c.Close()
		return
	}
	go func() {
		defer c.Close()
		c.SetDeadline(time.Now().Add(closeTimeout))
		var b [1]byte
		c.Read(b[:])
	}()
}
