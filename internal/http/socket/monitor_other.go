//go:build unix && !linux

package socket

import (
	"sync"
	"syscall"
	"time"
)

// checkInterval is how long it takes at most to detect a disconnect.
const checkInterval = 100 * time.Millisecond

// monitor checks all connections regularly. A disconnect is detected only after all data was read.
var monitor struct {
	mu       sync.Mutex
	watchers map[Watcher]*Conn
	running  bool
}

// StartGoroutines does nothing: there is none.
func StartGoroutines() {}

// Watch calls w.Disconnected when the peer has closed the connection. It reports whether Unwatch
// must be called. Resets are not reported separately, and not if onlyResets is true.
func (s *Conn) Watch(w Watcher, onlyResets bool) bool {
	if onlyResets {
		return false
	}
	m := &monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.watchers == nil {
		m.watchers = map[Watcher]*Conn{}
	}
	m.watchers[w] = s
	if !m.running {
		m.running = true
		time.AfterFunc(checkInterval, checkAll)
	}
	return true
}

// Unwatch ends Watch.
func (s *Conn) Unwatch(w Watcher) {
	monitor.mu.Lock()
	defer monitor.mu.Unlock()
	delete(monitor.watchers, w)
}

func checkAll() {
	m := &monitor
	var gone []Watcher
	m.mu.Lock()
	for w, conn := range m.watchers {
		if conn.ClosedByPeer() {
			gone = append(gone, w)
			delete(m.watchers, w)
		}
	}
	m.running = len(m.watchers) > 0
	if m.running {
		time.AfterFunc(checkInterval, checkAll)
	}
	m.mu.Unlock()
	for _, w := range gone {
		w.Disconnected()
	}
}

// ClosedByPeer reports whether the peer has closed the connection, or its side of it.
func (s *Conn) ClosedByPeer() bool {
	closed := false
	err := s.Raw.Control(func(fd uintptr) {
		n, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		closed = n == 0 && err == nil || err != nil && err != syscall.EAGAIN && err != syscall.EINTR
	})
	return closed || err != nil
}
