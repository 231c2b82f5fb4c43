package portlock

import "sync"

// ListenerVerifier checks who listens at an address, fast enough for each connection. It is safe for concurrent use.
type ListenerVerifier struct {
	Address Address

	mu      sync.Mutex
	cleared string // a view without a neighbor
	// exclusive means that nobody can listen beside those sockets, so that one look after the connection suffices.
	exclusive bool
}

// Check returns ErrTaken if a connection can reach a process of another replica. Call it before the connection is
// opened, and holds afterwards: if that returns false, the server has changed. It reads processes only for a new server.
func (w *ListenerVerifier) Check() (holds func() bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a := w.Address
	if !w.exclusive {
		if view := a.listenerFingerprint(tcpListeners); view != w.cleared {
			if otherReplicaOwnsAny(a.listeners()) {
				return nil, ErrTaken
			}
			w.cleared = view
			w.exclusive = view != "" && !a.allowsReusePort() && view == a.listenerFingerprint(firstListener)
		}
	}
	cleared, find := w.cleared, tcpListeners
	if w.exclusive {
		find = firstListener
	}
	return func() bool {
		if a.listenerFingerprint(find) == cleared {
			return true
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.exclusive = false
		return false
	}, nil
}
