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
}

const (
	forever = time.Duration(1<<63 - 1)
	// pingTime is how long the acknowledgment of a ping may take. Without one, it was data.
	pingTime = 2 * time.Second
	// replyTime and the round-trip time are how soon a client's library replies to the server by itself.
	replyTime = 100 * time.Millisecond
	// Data that follows the server's at once may be the next request, or the end of a handshake or an HTTP/2
	// acknowledgment, to which no response will come. It is in flight for longDoubt, or for shortDoubt if
	// the segments are as small as HTTP/2's control frames.
	shortDoubt, longDoubt = 5 * time.Second, 10 * time.Minute
	smallSegment          = 56
	// http2Preface is the least that a client sends before a ping: the preface and an empty SETTINGS frame.
	http2Preface = 24 + 9
)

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

// waitTime returns how long a connection with the new traffic d is a request in flight, if nothing else happens.
func waitTime(s *socket, d counters, waited bool) time.Duration {
	if s.dataIn == 0 || d.dataIn == 0 || s.sinceIn > s.sinceOut {
		return 0
	}
	if s.dataOut == 0 || s.unread > 0 {
		return forever
	}
	if s.sinceIn == s.sinceOut && d.dataOut > 0 {
		// Both were within one step of the kernel's clock, so the order must follow from something else.
		switch {
		case s.unacked > 0, s.sinceAck < s.sinceIn: // a later request would have acknowledged the response
			return 0
		case d.allIn == d.dataIn: // it has done that
		case d.dataIn > d.dataOut, waited && d.dataIn == d.dataOut:
		case waited:
			return shortDoubt
		default:
			return 0
		}
	}
	// SETTINGS acknowledgments have 9 bytes, WINDOW_UPDATE and RST_STREAM 13.
	if s.in-d.in >= http2Preface && d.dataIn == 1 && (slices.Contains(recordOverheads, d.in-9) || d.in == 13 || d.in == 13+22) {
		return shortDoubt
	}
	switch {
	case d.dataOut == 0 && s.sinceOut-s.sinceIn <= replyTime+2*s.rtt && d.in <= 17+13: // the replies to an earlier poll's data
		return shortDoubt
	case d.dataOut > 0 && d.in < smallSegment*uint64(d.dataIn) && (d.dataOut > 1 || d.out < smallSegment) && s.sinceOut-s.sinceIn <= 10*replyTime:
		return shortDoubt
	case s.sinceOut-s.sinceIn <= replyTime+2*s.rtt:
		return longDoubt
	}
	return forever
}

// requestsIn estimates the requests in the traffic d. Each needs a segment in both directions, but only one
// of the two usually has several.
func requestsIn(d counters) float64 {
	return float64(min(d.dataIn, max(1, d.dataOut)))
}
