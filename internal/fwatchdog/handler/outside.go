package handler

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/portfinder"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/http/socket"
)

// Servers show more to a caller that looks local: one from a loopback address, or, for Apache and ASP.NET, from the address
// that it has connected to. So a caller from outside reaches the handler from the container's own address, and if possible
// at another one. That needs no privilege, and also reaches a server that listens only on loopback.
//
//	the handler listens on   the connection goes
//	0.0.0.0                  from 10.0.0.2 to 127.0.0.2
//	10.0.0.2 and 127.0.0.1   from 10.0.0.2 to 10.0.0.2
//	127.0.0.1                from 10.0.0.2 to 127.0.0.1

// secondLoopback reaches a server on all addresses without selecting the site that it may have only on 127.0.0.1. Only Linux has it.
var secondLoopback = netip.AddrFrom4([4]byte{127, 0, 0, 2})

const (
	// pathTrialTimeout limits the first connection on a path, which a firewall may drop. It allows for one repeated SYN.
	pathTrialTimeout = 1500 * time.Millisecond
	// firewallMemory is how long callers then get the error without another trial.
	firewallMemory = 10 * time.Second
)

var errPathDropped = errors.New("a firewall, such as the kubelet's, drops connections to it from this machine's own address")

// noRouteError says why a caller from outside cannot reach the handler at address. failure is the error of tryPaths.
func noRouteError(address netip.AddrPort, failure error) error {
	cause := fmt.Sprintf("no other address of this machine reaches it at %s", address)
	remedy := "Let it listen on 0.0.0.0"
	switch {
	case failure == errPathDropped:
		cause, remedy = failure.Error(), remedy+", allow these connections"
	case errors.Is(failure, syscall.EADDRNOTAVAIL), errors.Is(failure, syscall.EADDRINUSE):
		cause, remedy = "this machine has no free port for another connection", "Widen net.ipv4.ip_local_port_range, let the server keep its connections open"
	case address.Addr().Is6():
		remedy = "Let it listen on 127.0.0.1 or 0.0.0.0"
	case !slices.ContainsFunc(ownAddresses(), netip.Addr.Is4):
		cause, remedy = "it listens only on IPv4, and this machine has no such address", "Let it listen on [::]"
	}
	return fmt.Errorf("%w, because %s. %s, or set upstream_loopback=true if it has no pages that are only for localhost", proxy.ErrNoOutsideRoute, cause, remedy)
}

// path has the two ends of a connection to the handler.
type path struct {
	from netip.Addr
	to   netip.AddrPort
}

func (p path) dial(ctx context.Context, d net.Dialer) (net.Conn, error) {
	socket.SetSource(&d, p.from)
	return d.DialContext(ctx, "tcp", p.to.String())
}

// outsideDialer is the proxy.OutsideDialer. It finds its path with the first caller that needs one.
type outsideDialer struct {
	// forAll is Config.AvoidLoopback.
	forAll   bool
	report   func(Event)
	reported sync.Once

	mu        sync.Mutex
	listeners []netip.AddrPort
	// found is the path that has worked for the handler at address, or zero.
	found   path
	address string
	// refusal is the error of the last search that has found no path. Until refuseUntil, no other search begins.
	refusal     error
	refuseUntil time.Time
}

// setListeners takes all addresses at which the handler is known to listen.
func (o *outsideDialer) setListeners(listeners []netip.AddrPort) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.listeners = slices.Clone(listeners)
	o.found = path{}
	o.refuseUntil = time.Time{}
}

// IsOutside is false for the checks of fwatchdog itself, which have no address.
func (o *outsideDialer) IsOutside(r *http.Request) bool {
	if o.forAll {
		return true
	}
	return r.RemoteAddr != "" && !socket.IsLocalhost(r.RemoteAddr)
}

func (o *outsideDialer) DialOutside(ctx context.Context, d net.Dialer, address string) (net.Conn, error) {
	o.mu.Lock()
	found, isCurrent := o.found, o.found.from.IsValid() && o.address == address
	refusal, refuseUntil := o.refusal, o.refuseUntil
	o.mu.Unlock()
	if time.Now().Before(refuseUntil) {
		return nil, refusal
	}
	if isCurrent {
		c, err := found.dial(ctx, d)
		// The own address may change, as with DHCP, and a server may restart itself on another.
		if !errors.Is(err, syscall.EADDRNOTAVAIL) && !errors.Is(err, syscall.ENETUNREACH) && !errors.Is(err, syscall.ECONNREFUSED) {
			return c, err
		}
	}
	return o.findPath(ctx, d, address)
}

// findPath returns the first connection that works. If only one from loopback would, the error wraps proxy.ErrNoOutsideRoute.
func (o *outsideDialer) findPath(ctx context.Context, d net.Dialer, address string) (net.Conn, error) {
	known, err := netip.ParseAddrPort(address)
	if err != nil || !known.Addr().IsLoopback() {
		return d.DialContext(ctx, "tcp", address)
	}
	paths := o.candidates(known)
	c, failure := o.tryPaths(ctx, d, paths, address)
	if c != nil || isTimeout(failure) {
		return c, failure
	}
	local, err := d.DialContext(ctx, "tcp", address)
	if err != nil && !errors.Is(err, syscall.EADDRNOTAVAIL) {
		return nil, err
	}
	if err == nil {
		if o.forAll && len(ownAddresses()) == 0 { // without a network, all callers are local
			o.reported.Do(func() { o.report(LoopbackUsed{}) })
			return local, nil
		}
		_ = local.Close()
	}
	if failure != errPathDropped { // the port may have opened just now
		c, failure = o.tryPaths(ctx, d, paths, address)
		if c != nil || isTimeout(failure) {
			return c, failure
		}
	}
	return nil, o.refuse(known, failure)
}

// refuse reports that the handler cannot be reached from outside, unless that is known, and returns the error.
func (o *outsideDialer) refuse(address netip.AddrPort, failure error) error {
	err := noRouteError(address, failure)
	o.mu.Lock()
	defer o.mu.Unlock()
	repeats := o.refusal != nil && o.refusal.Error() == err.Error()
	if !repeats || o.found.from.IsValid() {
		o.report(OutsideRoute{Err: err, Repeats: repeats})
	}
	o.refusal, o.found = err, path{}
	if failure == errPathDropped {
		o.refuseUntil = time.Now().Add(firewallMemory)
	}
	return err
}

// tryPaths returns the first connection, or the most telling error. That is a timeout if the handler may only be busy, or
// the request has run out of time. It is nil without paths.
func (o *outsideDialer) tryPaths(ctx context.Context, d net.Dialer, paths []path, address string) (_ net.Conn, failure error) {
	d.Timeout = pathTrialTimeout
	var silent []netip.AddrPort
	for _, p := range paths {
		if slices.Contains(silent, p.to) { // a machine with containers has many addresses
			continue
		}
		began, wasBusy := time.Now(), portfinder.HasBacklog(p.to.Port())
		c, err := p.dial(ctx, d)
		switch {
		case err == nil:
			o.mu.Lock()
			defer o.mu.Unlock()
			if !o.found.from.IsValid() {
				o.report(OutsideRoute{})
			}
			o.found = p
			o.address = address
			return c, nil
		case !isTimeout(err):
			if failure == nil || errors.Is(failure, syscall.ECONNREFUSED) {
				failure = err
			}
		case wasBusy, portfinder.HasBacklog(p.to.Port()), time.Since(began) < pathTrialTimeout: // a full backlog also drops connections
			return nil, err
		default:
			silent, failure = append(silent, p.to), errPathDropped
		}
	}
	return nil, failure
}

func isTimeout(err error) bool {
	cause, ok := errors.AsType[net.Error](err)
	return ok && cause.Timeout()
}

// candidates returns the paths to the handler at the loopback address known, the best first.
func (o *outsideDialer) candidates(known netip.AddrPort) (paths []path) {
	o.mu.Lock()
	listeners := o.listeners
	o.mu.Unlock()
	for _, own := range ownAddresses() {
		// With forAll, the destination is no loopback address either, because some servers refuse public host names there.
		var destinations []netip.Addr
		if runtime.GOOS == "linux" && !o.forAll {
			destinations = append(destinations, secondLoopback)
		}
		destinations = append(destinations, own, known.Addr(), proctable.Loopback4)
		for _, addr := range destinations {
			p := path{from: own, to: netip.AddrPortFrom(addr, known.Port())}
			if addr.Is4() != own.Is4() || slices.Contains(paths, p) {
				continue
			}
			if p.to == known || mayReach(p.to, listeners) {
				paths = append(paths, p)
			}
		}
	}
	return paths
}

// ownAddresses returns those of the container or machine that are not loopback, IPv4 first.
func ownAddresses() (own []netip.Addr) {
	addresses, _ := net.InterfaceAddrs() // without any, callers from outside get an error
	for _, a := range addresses {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil {
			continue
		}
		isLinkLocal4 := prefix.Addr().Is4() && prefix.Addr().IsLinkLocalUnicast() // the only kind on Cloud Run
		if prefix.Addr().IsGlobalUnicast() || isLinkLocal4 {
			own = append(own, prefix.Addr())
		}
	}
	slices.SortStableFunc(own, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return own
}

// mayReach reports whether one of the listeners may get a connection to an address, and no other program can.
func mayReach(to netip.AddrPort, listeners []netip.AddrPort) bool {
	covers := func(l netip.AddrPort) bool {
		addr := l.Addr().Unmap()
		return l.Port() == to.Port() && (addr == to.Addr() || addr.IsUnspecified() && (addr.Is6() || to.Addr().Is4()))
	}
	isForeign := func(l proctable.Listener) bool { return covers(l.Address) && !slices.Contains(listeners, l.Address) }
	return slices.ContainsFunc(listeners, covers) && !slices.ContainsFunc(proctable.TCPListeners(to.Port()), isForeign)
}
