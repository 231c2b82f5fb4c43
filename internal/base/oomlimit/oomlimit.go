// Package oomlimit has the rule by which a server that has run out of memory gets back to work. fwatchdog applies it to
// requests, and weir to the asynchronous calls of a pod.
//
// If the server got the same load again, it would be killed again, and Kubernetes would double its wait for the restart each
// time. So it gets one request at a time, and that number doubles after each round of requests, as long as twice as many would
// fit into its memory. The limit ends when it reaches the number that the server gets anyway.
//
// Suppose that a server is 20 % full before its first request, and that one request at a time takes it to 50 %. That request has
// used less than half of the free 80 %, so the server gets two. If two take it to 75 %, it stays at two. After a leak or one huge
// input, the requests use little, so it is back at its usual number after about a hundred of them.
package oomlimit

import (
	"time"

	"github.com/weir-run/weir/internal/base/order"
)

const (
	// RequestsPerRound is enough to meet the larger inputs of most loads. With long requests, that would take far more time than
	// another kill. So a round also ends after roundTime, once as many requests have ended as may run at once.
	RequestsPerRound = 20
	roundTime        = 10 * time.Second
	// KillMemory is how long a kill counts as recent. Kubernetes forgets one after that time, so a doubling that goes too far
	// then costs no long wait. The limit therefore also doubles with each such period, which ends it for a server whose
	// requests take very long, or whose memory is full of garbage.
	KillMemory = 10 * time.Minute
	// DefaultEnd is the number at which the limit ends for a server that has no other limit.
	DefaultEnd = 50
	// maxLimit is above every other limit, and keeps the doubling from overflowing.
	maxLimit = 1 << 30
)

// Restart says when the server was killed, and since when it has been running again. RunningSince is zero until then.
type Restart struct{ Killed, RunningSince time.Time }

// Peak is the most memory that requests have used, as a share of what was free without them. Cold compares it with the usage
// before the first request, and Warm with the lowest after that request.
type Peak struct {
	Known      bool
	Cold, Warm float64
}

// hasRoom reports whether twice as many requests would certainly fit.
func (p Peak) hasRoom() bool { return p.Known && 2*p.Cold < 1 }

// IsFull reports whether twice as many requests would certainly not fit.
func (p Peak) IsFull() bool { return p.Known && !p.hasRoom() && 2*p.Warm >= 1 }

// Limit is the limit after one kill. The zero value with a Restart allows one request. It is not safe for concurrent use.
type Limit struct {
	Restart
	// raisedTo is the limit since the last doubling, which was at raisedAt.
	raisedTo int
	raisedAt time.Time
	// ended counts the requests since roundBegan.
	ended      int
	roundBegan time.Time
}

// Allowed returns how many requests may run at once. It takes the doublings by time from the server's age, so that they are the
// same in each instance of weir, and after its restart.
func (l *Limit) Allowed(now time.Time) int {
	byAge := 1
	if !l.RunningSince.IsZero() {
		for age := now.Sub(l.RunningSince); age >= KillMemory && byAge < maxLimit; age -= KillMemory {
			byAge *= 2
		}
	}
	return max(byAge, l.raisedTo)
}

// HasEnded reports whether the limit has reached the number of requests that the server gets without it.
func (l *Limit) HasEnded(now time.Time, usual int) bool { return l.Allowed(now) >= usual }

// RaisedTo returns the number to which requests have raised the limit, which is at least 1.
func (l *Limit) RaisedTo() int { return max(1, l.raisedTo) }

// CountEnded counts n requests that the server has finished. It reports whether that ends a round, so that the caller should
// call DoubleIfRoom.
func (l *Limit) CountEnded(now time.Time, n int) (endsRound bool) {
	l.ended += n
	began := order.Latest(l.roundBegan, l.RunningSince)
	hasLongRequests := l.ended >= l.Allowed(now) && now.Sub(began) >= roundTime
	if l.ended < RequestsPerRound && !hasLongRequests {
		return false
	}
	l.beginRound(now)
	return true
}

func (l *Limit) beginRound(now time.Time) {
	l.roundBegan = now
	l.ended = 0
}

// DoubleIfRoom doubles the limit from that of the last round, unless twice as many would not fit.
//
// That is uncertain if the peak is unknown. It also is if the first request has kept much memory, because that may be a model, which
// all requests share, or garbage that each one needs again. Only a further kill can then show that the number is too high.
// So each step takes the longer, the longer the restart was delayed: after a wait of 80 s, the server runs one request for 80 s,
// two for 40 s, four for 20 s, and so on. A server that is killed again and again thus still works for half of the time.
func (l *Limit) DoubleIfRoom(now time.Time, from int, peak Peak) (raised bool) {
	downtime := l.RunningSince.Sub(l.Killed)
	sinceRaise := now.Sub(order.Latest(l.raisedAt, l.RunningSince))
	switch {
	case peak.IsFull():
		return false
	case peak.hasRoom(), sinceRaise >= downtime/time.Duration(from):
		return l.RaiseTo(now, 2*from)
	}
	return false
}

// RaiseTo raises the limit to n, unless it is as high already.
func (l *Limit) RaiseTo(now time.Time, n int) (raised bool) {
	if n <= l.Allowed(now) {
		return false
	}
	l.raisedTo = n
	l.raisedAt = now
	l.beginRound(now)
	return true
}
