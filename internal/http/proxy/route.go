package proxy

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/weir-run/weir/internal/http/socket"
)

// sourceCheckInterval spares most requests the system calls of dropOutsideIfSourceLost.
const sourceCheckInterval = 100 * time.Millisecond

// ErrNoOutsideRoute is in the error of an OutsideDialer if the upstream listens, but only for local callers. Unlike after
// ErrUnreachable, another attempt does not help.
var ErrNoOutsideRoute = errors.New("the server would take this caller for localhost")

// OutsideDialer opens the connections for callers whom the upstream must not take for localhost. These connections
// carry no other requests, and the others carry none of theirs.
type OutsideDialer interface {
	// IsOutside reports whether a request of Serve needs such a connection.
	IsOutside(*http.Request) bool
	// DialOutside connects with the settings of d to the upstream, which is at address for all other callers.
	DialOutside(ctx context.Context, d net.Dialer, address string) (net.Conn, error)
}

// route is the way that a connection takes to the upstream. The zero value leads to its usual address.
type route struct {
	// outside selects Proxy.Outside.
	outside bool
	// divertedAddress is the result of Proxy.Divert.
	divertedAddress string
}

// source is the address that the outside connections come from.
type source struct {
	addr    netip.Addr
	checked time.Time // zero before the first check
}

func (p *Proxy) routeOf(w http.ResponseWriter, r *http.Request) route {
	if p.Divert != nil {
		if address := p.Divert(w, r); address != "" {
			return route{divertedAddress: address}
		}
	}
	if p.Outside == nil || !p.Outside.IsOutside(r) {
		return route{}
	}
	p.dropOutsideIfSourceLost()
	return route{outside: true}
}

// dropOutsideIfSourceLost gives up the outside connections if the machine has lost their source address, as a laptop does in
// another network. The kernel reports no error for them, so a request would wait until TCP gives up.
func (p *Proxy) dropOutsideIfSourceLost() {
	s := p.source.Load()
	if s == nil || time.Since(s.checked) < sourceCheckInterval {
		return
	}
	if socket.IsLostSource(s.addr) {
		p.replaceSource(nil)
	} else {
		p.source.CompareAndSwap(s, &source{addr: s.addr, checked: time.Now()})
	}
}

// recordSource takes a new outside connection.
func (p *Proxy) recordSource(c net.Conn) {
	local, isTCP := c.LocalAddr().(*net.TCPAddr)
	if s := p.source.Load(); isTCP && (s == nil || s.addr != local.AddrPort().Addr()) {
		p.replaceSource(&source{addr: local.AddrPort().Addr()})
	}
}

// replaceSource closes the idle connections of the last source. s may be nil.
func (p *Proxy) replaceSource(s *source) {
	if old := p.source.Swap(s); old != nil && (s == nil || s.addr != old.addr) {
		p.pool.closeIdle()
		closeIdleConnections(p.outsideHTTP2.Swap(nil))
	}
}

func (p *Proxy) dialRoute(ctx context.Context, d net.Dialer, via route) (net.Conn, error) {
	network, address := p.Address()
	switch {
	case via.divertedAddress != "":
		address = via.divertedAddress
	case via.outside:
		c, err := p.Outside.DialOutside(ctx, d, address)
		if err == nil {
			p.recordSource(c)
		}
		return c, err
	}
	return Dial(ctx, d, network, address)
}
