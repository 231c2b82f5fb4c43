package socket

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// While connections arrive in a flood, the kernel keeps each until its request has arrived
// (TCP_DEFER_ACCEPT), so that it needs no poller. That gains about 8 % of the requests/s. It is not done
// all the time, because closing the listener resets such connections, and so a shutdown has to wait for them.
const (
	floodConnections, floodWindow = 100, 100 * time.Millisecond
	// floodCooldown is how long after a flood connections are still deferred.
	floodCooldown = time.Second
)

type deferAcceptState struct {
	count   int // connections since counted
	counted time.Time

	mu          sync.Mutex
	calm        *time.Timer
	deferring   bool
	until       time.Time // when deferring has ended
	interrupted bool
}

func (l *listener) countConnection() {
	l.count++
	if l.count < floodConnections {
		return
	}
	before := l.counted
	l.count, l.counted = 0, time.Now()
	if l.counted.Sub(before) > floodWindow {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.setDeferAccept(!l.interrupted)
	if l.calm != nil {
		l.calm.Stop()
	}
	l.calm = time.AfterFunc(floodCooldown, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.setDeferAccept(false)
	})
}

// setDeferAccept is called with mu held.
func (l *listener) setDeferAccept(on bool) {
	if l.deferring == on {
		return
	}
	seconds := 1 // then the kernel passes on a silent connection too
	l.deferring = on
	if !on {
		seconds, l.until = 0, time.Now()
	}
	_ = (*eventLoopRawConn)(l.stream).Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, seconds) })
}

// Interrupt makes Accept fail as soon as all deferred connections have had grace to send their requests.
func (l *listener) Interrupt(grace time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.interrupted = true
	l.setDeferAccept(false)
	deadline := time.Unix(1, 0)
	if !l.until.IsZero() {
		deadline = l.until.Add(grace)
	}
	_ = l.stream.SetReadDeadline(deadline)
}
