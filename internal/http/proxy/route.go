package proxy

import (
	"context"
	"net"
	"net/http"
)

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
	// diverted is the result of Proxy.Divert.
	diverted string
}

func (p *Proxy) routeOf(w http.ResponseWriter, r *http.Request) route {
	if p.Divert != nil {
		if address := p.Divert(w, r); address != "" {
			return route{diverted: address}
		}
	}
	return route{outside: p.Outside != nil && p.Outside.IsOutside(r)}
}

func (p *Proxy) dialRoute(ctx context.Context, d net.Dialer, via route) (net.Conn, error) {
	network, address := p.Address()
	switch {
	case via.diverted != "":
		address = via.diverted
	case via.outside:
		return p.Outside.DialOutside(ctx, d, address)
	}
	return Dial(ctx, d, network, address)
}
