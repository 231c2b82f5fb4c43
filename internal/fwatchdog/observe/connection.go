package observe

import (
	"net/netip"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/sockdiag"
)

// endpoint is a peer and the port of the pod to which it connects.
type endpoint struct {
	peer netip.Addr
	port uint16
}

// connection is what is known about an open inbound connection. Its times are on the classifier's clock.
type connection struct {
	endpoint
	judged sockdiag.Counters // up to here, its traffic is accounted for
	dump   uint32            // the last one that had it
	// counts: it has had activity. halfClosed: the peer has sent its FIN. finished: the application has.
	counts, halfClosed, finished bool
	// mayBeProbe: it may still turn out to be a probe. probe: it has.
	mayBeProbe, probe bool

	firstSeen  time.Duration
	active     time.Duration // its last activity
	pingSince  time.Duration // since when half of a ping waits for the other half, or 0
	waitsUntil time.Duration // until then it is a request in flight
	// asked is when its peer sent the data that waits, and limit how long that is in flight if the protocol is HTTP.
	asked, limit time.Duration
	// certain: that data is a request. large: it is more than a heartbeat.
	certain, large bool
}

const (
	forever = time.Duration(1<<63 - 1)
	// pingAckTimeout is how long the acknowledgment of a ping may take. Without one, it was data.
	pingAckTimeout = 2 * time.Second
	// autoReplyWindow and the round-trip time are how soon a client's library replies to the server by itself.
	autoReplyWindow = 100 * time.Millisecond
	// With HTTP, data that follows the server's at once may be the next request, or the end of a handshake or an
	// HTTP/2 acknowledgment, to which no response will come. It is in flight for longResponseWait, or for shortResponseWait if
	// the segments are as small as HTTP/2's control frames.
	shortResponseWait, longResponseWait = 5 * time.Second, 10 * time.Minute
	smallSegmentBytes                   = 56
	// maxHeartbeatBytes is more than the ping or pong of a WebSocket has, and less than an HTTP message.
	maxHeartbeatBytes = 64
	// handshakeSegments are those that a socket has received when it is accepted.
	handshakeSegments = 2
	// http2PrefaceSize is the least that a client sends before a ping: the preface and an empty SETTINGS frame.
	http2PrefaceSize = 24 + 9
)

// usualHTTPPorts are HTTP without a rule that says so. The last one is gRPC's.
var usualHTTPPorts = []uint16{80, 443, 8080, 8443, 50051}

// tlsRecordOverheads are what TLS adds to a frame: nothing, TLS 1.3, and TLS 1.2 with AES-GCM or ChaCha20.
var tlsRecordOverheads = []uint64{0, 22, 29, 21}

// looksLikeHTTP2Pings reports whether the traffic d can be HTTP/2 pings, at most one from each side, and whether all have
// their acknowledgment.
func (c *connection) looksLikeHTTP2Pings(d sockdiag.Counters) (are, complete bool) {
	if c.judged.In < http2PrefaceSize || c.judged.Out == 0 {
		return false, false
	}
	for _, overhead := range tlsRecordOverheads {
		size := 17 + overhead
		if max(d.DataIn, d.DataOut) <= 2 && uint64(d.DataIn)*size == d.In && uint64(d.DataOut)*size == d.Out {
			return true, d.In == d.Out
		}
	}
	return false, false
}

// isOnlyHTTP2Handshake reports whether all traffic of a connection fits the start of HTTP/2 without TLS. Each side sends
// up to six settings, an acknowledgment, and perhaps a WINDOW_UPDATE.
func isOnlyHTTP2Handshake(s *sockdiag.TCPSocket) bool {
	settings := func(n uint64) bool { return n <= 6*6 && n%6 == 0 } // a difference below 0 is a large number
	fits := func(n uint64) bool { return settings(n) || settings(n-13) }
	return fits(s.In-http2PrefaceSize-9) && fits(s.Out-9-9)
}

// peerSentLast reports whether the new traffic d ends with data from the peer, or may do so.
func peerSentLast(s *sockdiag.TCPSocket, d sockdiag.Counters, waited, http bool) bool {
	switch {
	case d.DataIn == 0 || s.SinceIn > s.SinceOut:
		return false
	case s.SinceIn < s.SinceOut || d.DataOut == 0 || s.Unread > 0:
		return true
	// Both were within one step of the kernel's clock, so the order must follow from something else.
	case s.Unacked > 0, s.SinceAck < s.SinceIn: // a later request would have acknowledged the response
		return false
	}
	acks := d.AllIn - d.DataIn
	if d == s.Counters {
		acks -= min(acks, handshakeSegments)
	}
	// A client that has begun to acknowledge with its requests would have delayed a last acknowledgment.
	return waited || d.DataIn > d.DataOut || acks == 0 || !http && acks < d.DataIn
}

// httpResponseWaitLimit returns how long the peer's data in d is in flight without a response, if the protocol is HTTP.
func httpResponseWaitLimit(s *sockdiag.TCPSocket, d sockdiag.Counters, waited bool) time.Duration {
	pause := s.SinceOut - s.SinceIn
	prompt := pause <= autoReplyWindow+2*s.RTT
	// SETTINGS acknowledgments have 9 bytes, WINDOW_UPDATE and RST_STREAM 13, and pings 17.
	oneFrame := s.In-d.In >= http2PrefaceSize && d.DataIn == 1 && (slices.Contains(tlsRecordOverheads, d.In-9) || d.In == 13 || d.In == 13+22)
	switch {
	case s.DataOut == 0 || s.Unread > 0:
		return forever
	case oneFrame, d.DataOut == 0 && prompt && d.In <= 17+13:
		return shortResponseWait
	case d.DataOut > 0 && d.In < smallSegmentBytes*uint64(d.DataIn) && (d.DataOut > 1 || d.Out < smallSegmentBytes) && pause <= 10*autoReplyWindow:
		return shortResponseWait
	case pause == 0 && waited && d.DataOut > d.DataIn && d.AllIn > d.DataIn: // more likely, two responses
		return shortResponseWait
	case prompt:
		return longResponseWait
	}
	return forever
}

// recordPeerData records that the new traffic d ends with data from the peer. That waits until the server sends something.
func (c *connection) recordPeerData(s *sockdiag.TCPSocket, d sockdiag.Counters, waited bool) {
	c.asked, c.waitsUntil, c.limit = c.active, forever, httpResponseWaitLimit(s, d, waited)
	c.certain, c.large = s.DataOut == 0 || s.Unread > 0, d.In > maxHeartbeatBytes*uint64(d.DataIn)
}

// markHTTP is called when the protocol is known to be HTTP. Data that may be no request, and so may never get a response,
// then counts as in flight only for c.limit.
func (c *connection) markHTTP() {
	if c.limit != forever {
		c.waitsUntil = min(c.waitsUntil, c.asked+c.limit)
	}
}

// estimateRequestCount estimates the requests in the traffic d. Each needs a segment in both directions, but only one
// of the two usually has several.
func estimateRequestCount(d sockdiag.Counters) float64 {
	return float64(min(d.DataIn, max(1, d.DataOut)))
}
