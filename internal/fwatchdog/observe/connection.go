package observe

import (
	"net/netip"
	"slices"
	"time"
)

// endpoint is a peer and the port of the pod to which it connects.
type endpoint struct {
	peer netip.Addr
	port uint16
}

// connection is what is known about an open inbound connection. Its times are on the classifier's clock.
type connection struct {
	endpoint
	judged counters // up to here, its traffic is accounted for
	dump   uint32   // the last one that had it
	// counts: it has had activity. halfClosed: the peer has sent its FIN. finished: the application has.
	counts, halfClosed, finished bool
	// held: it may still turn out to be a probe. probe: it has.
	held, probe bool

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
	// pingTime is how long the acknowledgment of a ping may take. Without one, it was data.
	pingTime = 2 * time.Second
	// replyTime and the round-trip time are how soon a client's library replies to the server by itself.
	replyTime = 100 * time.Millisecond
	// With HTTP, data that follows the server's at once may be the next request, or the end of a handshake or an
	// HTTP/2 acknowledgment, to which no response will come. It is in flight for longDoubt, or for shortDoubt if
	// the segments are as small as HTTP/2's control frames.
	shortDoubt, longDoubt = 5 * time.Second, 10 * time.Minute
	smallSegment          = 56
	// maxHeartbeat is more than the ping or pong of a WebSocket has, and less than an HTTP message.
	maxHeartbeat = 64
	// handshakeSegments are those that a socket has received when it is accepted.
	handshakeSegments = 2
	// http2Preface is the least that a client sends before a ping: the preface and an empty SETTINGS frame.
	http2Preface = 24 + 9
)

// usualHTTPPorts are HTTP without a rule that says so. The last one is gRPC's.
var usualHTTPPorts = []uint16{80, 443, 8080, 8443, 50051}

// recordOverheads are what TLS adds to a frame: nothing, TLS 1.3, and TLS 1.2 with AES-GCM or ChaCha20.
var recordOverheads = []uint64{0, 22, 29, 21}

// pings reports whether the traffic d can be HTTP/2 pings, at most one from each side, and whether all have
// their acknowledgment.
func (c *connection) pings(d counters) (are, complete bool) {
	if c.judged.in < http2Preface || c.judged.out == 0 {
		return false, false
	}
	for _, overhead := range recordOverheads {
		size := 17 + overhead
		if max(d.dataIn, d.dataOut) <= 2 && uint64(d.dataIn)*size == d.in && uint64(d.dataOut)*size == d.out {
			return true, d.in == d.out
		}
	}
	return false, false
}

// onlyHandshake reports whether all traffic of a connection fits the start of HTTP/2 without TLS. Each side sends
// up to six settings, an acknowledgment, and perhaps a WINDOW_UPDATE.
func onlyHandshake(s *socket) bool {
	settings := func(n uint64) bool { return n <= 6*6 && n%6 == 0 } // a difference below 0 is a large number
	fits := func(n uint64) bool { return settings(n) || settings(n-13) }
	return fits(s.in-http2Preface-9) && fits(s.out-9-9)
}

// peerSentLast reports whether the new traffic d ends with data from the peer, or may do so.
func peerSentLast(s *socket, d counters, waited, http bool) bool {
	switch {
	case d.dataIn == 0 || s.sinceIn > s.sinceOut:
		return false
	case s.sinceIn < s.sinceOut || d.dataOut == 0 || s.unread > 0:
		return true
	// Both were within one step of the kernel's clock, so the order must follow from something else.
	case s.unacked > 0, s.sinceAck < s.sinceIn: // a later request would have acknowledged the response
		return false
	}
	acks := d.allIn - d.dataIn
	if d == s.counters {
		acks -= min(acks, handshakeSegments)
	}
	// A client that has begun to acknowledge with its requests would have delayed a last acknowledgment.
	return waited || d.dataIn > d.dataOut || acks == 0 || !http && acks < d.dataIn
}

// httpLimit returns how long the peer's data in d is in flight without a response, if the protocol is HTTP.
func httpLimit(s *socket, d counters, waited bool) time.Duration {
	pause := s.sinceOut - s.sinceIn
	prompt := pause <= replyTime+2*s.rtt
	// SETTINGS acknowledgments have 9 bytes, WINDOW_UPDATE and RST_STREAM 13, and pings 17.
	oneFrame := s.in-d.in >= http2Preface && d.dataIn == 1 && (slices.Contains(recordOverheads, d.in-9) || d.in == 13 || d.in == 13+22)
	switch {
	case s.dataOut == 0 || s.unread > 0:
		return forever
	case oneFrame, d.dataOut == 0 && prompt && d.in <= 17+13:
		return shortDoubt
	case d.dataOut > 0 && d.in < smallSegment*uint64(d.dataIn) && (d.dataOut > 1 || d.out < smallSegment) && pause <= 10*replyTime:
		return shortDoubt
	case pause == 0 && waited && d.dataOut > d.dataIn && d.allIn > d.dataIn: // more likely, two responses
		return shortDoubt
	case prompt:
		return longDoubt
	}
	return forever
}

// ask records that the new traffic d ends with data from the peer. That waits until the server sends something.
func (c *connection) ask(s *socket, d counters, waited bool) {
	c.asked, c.waitsUntil, c.limit = c.active, forever, httpLimit(s, d, waited)
	c.certain, c.large = s.dataOut == 0 || s.unread > 0, d.in > maxHeartbeat*uint64(d.dataIn)
}

// speaksHTTP limits a wait that may be for nothing.
func (c *connection) speaksHTTP() {
	if c.limit != forever {
		c.waitsUntil = min(c.waitsUntil, c.asked+c.limit)
	}
}

// requestsIn estimates the requests in the traffic d. Each needs a segment in both directions, but only one
// of the two usually has several.
func requestsIn(d counters) float64 {
	return float64(min(d.dataIn, max(1, d.dataOut)))
}
