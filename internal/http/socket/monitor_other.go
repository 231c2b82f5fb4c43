//go:build unix && !linux

package socket

import (
	"sync"
	"syscall"
	"time"
)

// disconnectCheckInterval is how long it takes at most to detect a disconnect.
const disconnectCheckInterval = 100 * time.Millisecond

// disconnectMonitor checks all connections regularly. A disconnect is detected only after all data was read.
var disconnectMonitor struct {
	mu       sync.Mutex
	watchers map[DisconnectWatcher]*Conn
	running  bool
}

// StartBackgroundGoroutines does nothing: there is none.
func StartBackgroundGoroutines() {}

// WatchDisconnect calls w.Disconnected when the peer has closed the connection. It reports whether UnwatchDisconnect
// must be called. Resets are not reported separately, and not if onlyResets is true.
func (s *Conn) WatchDisconnect(w DisconnectWatcher, onlyResets bool) (watching bool) {
	if onlyResets {
		return false
	}
	m := &disconnectMonitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.watchers == nil {
		m.watchers = map[DisconnectWatcher]*Conn{}
	}
	m.watchers[w] = s
	if !m.running {
		m.running = true
		time.AfterFunc(disconnectCheckInterval, checkDisconnects)
	}
	return true
}

// UnwatchDisconnect ends WatchDisconnect.
func (s *Conn) UnwatchDisconnect(w DisconnectWatcher) {
	disconnectMonitor.mu.Lock()
	defer disconnectMonitor.mu.Unlock()
	delete(disconnectMonitor.watchers, w)
}

func checkDisconnects() {
	m := &disconnectMonitor
	var gone []DisconnectWatcher
	m.mu.Lock()
	for w, conn := range m.watchers {
		if conn.ClosedByPeer() {
			gone = append(gone, w)
			delete(m.watchers, w)
		}
	}
	m.running = len(m.watchers) > 0
	if m.running {
		time.AfterFunc(disconnectCheckInterval, checkDisconnects)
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
