package socket

import (
	"os"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// disconnectMonitor is one epoll instance for all connections, for which one goroutine waits.
type disconnectMonitor struct {
	file *os.File // the epoll instance
	raw  syscall.RawConn

	mu       sync.Mutex
	watchers map[int32]watchedConn // by file descriptor
	watches  int32                 // number of calls of WatchDisconnect
}

// watchedConn is a watched connection. Its number distinguishes it from another connection that had the
// same descriptor.
type watchedConn struct {
	DisconnectWatcher
	number int32
}

// startDisconnectMonitor returns nil if the process has no file descriptor left. Then nothing is watched.
var startDisconnectMonitor = sync.OnceValue(func() *disconnectMonitor {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil
	}
	_ = unix.SetNonblock(fd, true) // lets Go's own poller wait for it
	m := &disconnectMonitor{file: os.NewFile(uintptr(fd), "epoll"), watchers: map[int32]watchedConn{}}
	m.raw, err = m.file.SyscallConn()
	if err != nil {
		return nil
	}
	go m.run()
	return m
})

// StartBackgroundGoroutines starts the goroutines of this package, which never end. They otherwise start when they are
// needed, which tests that count goroutines do not expect.
func StartBackgroundGoroutines() {
	startDisconnectMonitor()
	_, _ = startLoops() // ListenHTTP tries again
}

// WatchDisconnect calls w.Disconnected when the peer has closed the connection or, if only resets count, when
// it has reset it. It reports whether UnwatchDisconnect must be called. A connection can be watched once at a
// time.
func (s *Conn) WatchDisconnect(w DisconnectWatcher, onlyResets bool) (watching bool) {
	m := startDisconnectMonitor()
	if m == nil {
		return false
	}
	event := unix.EpollEvent{Events: unix.EPOLLONESHOT} // resets are always reported
	if !onlyResets {
		event.Events |= unix.EPOLLRDHUP
	}
	added := false
	_ = s.Raw.Control(func(fd uintptr) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.watches++
		m.watchers[int32(fd)] = watchedConn{w, m.watches}
		event.Fd, event.Pad = int32(fd), m.watches
		added = m.control(unix.EPOLL_CTL_ADD, fd, &event) == nil
	})
	return added
}

// UnwatchDisconnect ends WatchDisconnect.
func (s *Conn) UnwatchDisconnect(w DisconnectWatcher) {
	m := startDisconnectMonitor()
	err := s.Raw.Control(func(fd uintptr) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.watchers[int32(fd)].DisconnectWatcher == w {
			delete(m.watchers, int32(fd))
			_ = m.control(unix.EPOLL_CTL_DEL, fd, nil)
		}
	})
	if err == nil {
		return
	}
	// The connection is closed, so that the kernel has removed it, and its number may belong
	// to another connection already.
	m.mu.Lock()
	defer m.mu.Unlock()
	for fd, other := range m.watchers {
		if other.DisconnectWatcher == w {
			delete(m.watchers, fd)
		}
	}
}

func (m *disconnectMonitor) control(op int, fd uintptr, event *unix.EpollEvent) error {
	var err error
	if e := m.raw.Control(func(epoll uintptr) { err = unix.EpollCtl(int(epoll), op, int(fd), event) }); e != nil {
		return e
	}
	return err
}

func (m *disconnectMonitor) run() {
	events := make([]unix.EpollEvent, 64)
	for {
		n := 0
		err := m.raw.Read(func(fd uintptr) bool {
			n, _ = unix.EpollWait(int(fd), events, 0)
			return n > 0
		})
		if err != nil {
			return
		}
		for _, event := range events[:n] {
			m.mu.Lock()
			w := m.watchers[event.Fd]
			m.mu.Unlock()
			if w.DisconnectWatcher != nil && w.number == event.Pad {
				w.Disconnected()
			}
		}
	}
}

// ClosedByPeer reports whether the peer has closed the connection, or its side of it.
func (s *Conn) ClosedByPeer() bool {
	poll := []unix.PollFd{{Events: unix.POLLRDHUP}}
	err := s.Raw.Control(func(fd uintptr) {
		poll[0].Fd = int32(fd)
		for {
			if _, err := unix.Poll(poll, 0); err != unix.EINTR {
				return
			}
		}
	})
	return err != nil || poll[0].Revents != 0
}
