// Package portlock keeps the replicas on one machine from mistaking each other's servers for their own, whichever weir
// has started them. Two mechanisms are needed for this:
//
//   - A replica locks its server's address (AddressLock). This works before the server listens, and also if the listener
//     belongs to none of the replica's processes, as with docker run.
//   - On Linux, a replica checks which process listens at the address (ListenerVerifier). A neighbor that chooses its own
//     port can lock it only after it has begun to listen.
//
// All replicas may use a server that already listens and belongs to none of them. The package also reserves ports for
// servers without a fixed one.
//
// For a fixed address, the check is repeated for each new connection, because a neighbor can replace a Unix socket, or
// take a port while the server restarts.
package portlock

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
)

// ErrTaken means that an address belongs to another replica.
var ErrTaken = errors.New("in use by another function or replica")

// AddressLock has the addresses of the server that this process's descendants run. The zero value has none. It is safe for
// concurrent use.
type AddressLock struct {
	mu      sync.Mutex
	locks   map[endpoint]io.Closer
	outside bool // the server was there before
}

// CheckAvailable returns ErrTaken if a replica has the address. It makes no connection, so it wakes nobody.
func CheckAvailable(a Address) error {
	if slices.ContainsFunc(a, isLocked) {
		return ErrTaken
	}
	if otherReplicaOwnsAny(a.listeners()) {
		return ErrTaken
	}
	return nil
}

// Reserve is Lock for a server that is about to start.
func (c *AddressLock) Reserve(ctx context.Context, a Address) error {
	if err := CheckAvailable(a); err != nil {
		return err
	}
	outside := a.acceptsConnections(ctx)
	c.mu.Lock()
	c.outside = outside
	c.mu.Unlock()
	return c.Lock(a)
}

// Lock locks an address, or returns ErrTaken. If the system has no lock to give, the server runs without one.
func (c *AddressLock) Lock(a Address) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.outside {
		if slices.ContainsFunc(a, isLocked) {
			return ErrTaken
		}
		return nil
	}
	if c.locks == nil {
		c.locks = map[endpoint]io.Closer{}
	}
	for _, e := range a {
		if c.locks[e] != nil {
			continue
		}
		held, err := lock(e.lockName())
		if err == ErrTaken {
			return err
		}
		if err == nil {
			c.locks[e] = held
		}
	}
	return nil
}

// Release gives up all addresses, as does the end of this process.
func (c *AddressLock) Release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, held := range c.locks {
		_ = held.Close()
	}
	c.locks = nil
	c.outside = false
}
