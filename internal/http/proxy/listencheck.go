package proxy

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// listenCheckTimeout is how long CheckListening waits. A local upstream responds much earlier.
const listenCheckTimeout = 200 * time.Millisecond

// CheckListening opens a connection to the upstream and closes it. It returns an error if that is
// refused, but not if it takes long, because then the upstream may only be busy.
func (p *Proxy) CheckListening(ctx context.Context) error {
	network, address := p.Address()
	c, err := p.Checks.dial(ctx, network, address)
	var timeout net.Error
	switch {
	case err == nil:
		return c.Close()
	case errors.As(err, &timeout) && timeout.Timeout(), errors.Is(err, syscall.EAGAIN): // EAGAIN: a Unix socket
		return nil
	}
	return err
}

// maxRecentChecks is more than probes cause within five seconds, which is how often a handler's connections are read.
const maxRecentChecks = 256

// RecentChecks remembers the source ports of the last checks. Nothing else tells a check that the server has greeted from a
// client that only listens.
type RecentChecks struct {
	dialing sync.RWMutex // is read-locked from before a connection exists until its port is recorded
	mu      sync.Mutex
	ports   []uint16
}

func (r *RecentChecks) dial(ctx context.Context, network, address string) (net.Conn, error) {
	r.dialing.RLock()
	defer r.dialing.RUnlock()
	c, err := (&net.Dialer{Timeout: listenCheckTimeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if from, ok := c.LocalAddr().(*net.TCPAddr); ok {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ports = append(r.ports[max(0, len(r.ports)+1-maxRecentChecks):], uint16(from.Port))
	}
	return c, nil
}

// CameFrom reports whether a recent check had this source port. It waits for the checks that are connecting.
func (r *RecentChecks) CameFrom(port uint16) bool {
	r.dialing.Lock()
	defer r.dialing.Unlock()
	return slices.Contains(r.ports, port)
}
