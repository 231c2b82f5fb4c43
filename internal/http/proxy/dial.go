package proxy

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// lookupTimeout lets the resolver ask three name servers twice, with its default of five seconds for each.
const lookupTimeout = 30 * time.Second

// NeedsLookup reports whether the host of a TCP address is a name.
func NeedsLookup(address string) bool {
	_, err := netip.ParseAddrPort(address)
	return err != nil
}

// Dial is d.DialContext, except that d.Timeout begins when the host's name is resolved. A timeout that suits a
// connection is too short for a resolver whose first name server is silent.
func Dial(ctx context.Context, d net.Dialer, network, address string) (net.Conn, error) {
	if d.Timeout == 0 || !strings.HasPrefix(network, "tcp") || !NeedsLookup(address) {
		return d.DialContext(ctx, network, address)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(lookupTimeout, func() { cancel(os.ErrDeadlineExceeded) })
	defer timer.Stop()
	timeout := d.Timeout
	control := d.Control
	resolved := sync.OnceFunc(func() { timer.Reset(timeout) })
	d.Timeout = 0
	d.Control = func(network, address string, raw syscall.RawConn) error {
		resolved()
		if control == nil {
			return nil
		}
		return control(network, address, raw)
	}
	c, err := d.DialContext(ctx, network, address)
	if err != nil && context.Cause(ctx) == os.ErrDeadlineExceeded {
		return nil, &net.OpError{Op: "dial " + address, Err: os.ErrDeadlineExceeded}
	}
	return c, err
}
