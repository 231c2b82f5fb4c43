package proxy

import (
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// checksPerTimeout is how often a connection is checked within Proxy.UnacknowledgedTimeout.
const checksPerTimeout = 6

// userTimeouts suspends TCP_USER_TIMEOUT while data waits for a machine that responds. The option is there to detect a lost
// machine, but Linux also applies it to a closed window, and thus to a healthy server that reads a long body late.
//
// The probes of a closed window are up to two minutes apart, so a machine that is lost during a long pause is detected after minutes.
type userTimeouts struct {
	mu sync.Mutex
	// conns has those that may fill their window. It is nil unless a check is scheduled.
	conns map[net.Conn]struct{}
}

// watch adjusts the option of c until it is closed. Call it before much is sent, and forget to free the memory at once.
func (u *userTimeouts) watch(c net.Conn, timeout time.Duration) {
	if timeout == 0 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.conns == nil {
		u.conns = map[net.Conn]struct{}{}
		u.scheduleCheck(timeout)
	}
	u.conns[c] = struct{}{}
}

func (u *userTimeouts) forget(c net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.conns, c)
}

func (u *userTimeouts) scheduleCheck(timeout time.Duration) {
	time.AfterFunc(timeout/checksPerTimeout, func() { u.check(timeout) })
}

func (u *userTimeouts) check(timeout time.Duration) {
	u.mu.Lock()
	conns := slices.Collect(maps.Keys(u.conns))
	if len(conns) == 0 {
		u.conns = nil
	} else {
		u.scheduleCheck(timeout)
	}
	u.mu.Unlock()
	adjust := func(fd uintptr) {
		if waitsForLivePeer(int(fd)) {
			setUserTimeout(int(fd), 0)
		} else {
			setUserTimeout(int(fd), timeout)
		}
	}
	for _, c := range conns {
		// socket.New has checked the type.
		if raw, err := c.(syscall.Conn).SyscallConn(); err != nil || raw.Control(adjust) != nil {
			u.forget(c)
		}
	}
}
