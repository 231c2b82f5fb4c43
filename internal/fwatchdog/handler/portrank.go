package handler

import (
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
)

// What is known about one of the handler's ports, and how it compares with the others.
//
// A proxy on port 80 comes first, then PORT, then HTTP on all addresses, and then HTTP on loopback.
//
// The ranking is final. Different programs open the same ports in the same order, so a rule that suits one more of them breaks
// another. Where fwatchdog has to guess, PortAmbiguous tells the user how to name the port.

// portKind is what a port is used for. The lowest kind is the best choice.
type portKind int

const (
	portFromEnv      portKind = iota // the one in PORT
	portRedirect                     // frontProxyPort, if it only redirects to another address
	portWellKnown                    // serves HTTP, and is one of wellKnownPorts
	portHTTP                         // serves HTTP
	portHTTP2                        // serves only HTTP/2
	portMaybeMetrics                 // serves metrics, but perhaps not only these
	portDebugTool                    // serves HTTP, but is one of toolPorts
	portUnresponsive                 // has not responded yet
	// The following kinds are never chosen.
	portReserved // one of toolPorts, before it is examined
	portMetrics
	portDebugger
	portNotHTTP
	portProxyLoop // frontProxyPort, if it forwards to fwatchdog
)

func (k portKind) String() string {
	return [...]string{"PORT", "HTTP", "HTTP", "HTTP", "HTTP/2", "perhaps metrics", "HTTP", "no response", "usually a debugger or metrics", "metrics", "debugger", "not HTTP", "forwards to fwatchdog"}[k]
}

var (
	// wellKnownPorts are the defaults of web frameworks.
	wellKnownPorts = []uint16{80, 3000, 4000, 4567, 5000, 8000, 8080, 8888, 9292}
	// toolPorts are the defaults of debuggers, metrics exporters and sockets for live reloads. They are left alone for
	// uncertainPortDelay, because some debuggers accept only one connection.
	toolPorts = []uint16{2112, 2345, 5005, 5678, 6060, 9090, 9100, 9229, 9404, 9464, 24678, 35729}
)

// handlerPort is a port on which the handler listens.
type handlerPort struct {
	address  netip.AddrPort // to connect to
	kind     portKind
	opened   time.Time
	examined time.Time     // when identify was last started
	result   chan portKind // of identify; nil unless it runs
	private  bool          // it listens only on loopback addresses
	random   bool          // the kernel seems to have chosen its number
	lineage  []int         // the port's process and its ancestors; nil if unknown
	loading  time.Time     // opened, or when it was last seen to leave connections unaccepted
	served   atomic.Bool   // a client's request has succeeded there; any goroutine may set it
}

func (p *handlerPort) hasSameProcess(o *handlerPort) bool {
	return len(p.lineage) > 0 && slices.Equal(p.lineage, o.lineage)
}

// isProvenAgainst reports whether p stays although o ranks higher. Against another process, success proves nothing: a backend
// or a supervisor's page may answer the first request, while the application still starts. So may a private admin
// page, which must not stay public once a framework's default port is open.
func (p *handlerPort) isProvenAgainst(o *handlerPort) bool {
	if p.private && p.kind != portWellKnown && !o.private && o.kind == portWellKnown {
		return false
	}
	return p.served.Load() && p.kind <= portHTTP2 && o.kind != portFromEnv && p.hasSameProcess(o)
}

// rank is lowest for the best port. An application on loopback follows the others, but precedes metrics and tools.
func (p *handlerPort) rank() portKind {
	switch {
	case p.kind == portFromEnv:
		return portFromEnv
	case p.private || p.kind > portHTTP2:
		return max(p.kind, portWellKnown) + portHTTP2
	}
	return max(p.kind, portWellKnown)
}

// isProxyFor reports whether p is taken for a proxy before o. It may be silent, because it waits for o.
func (p *handlerPort) isProxyFor(o *handlerPort) bool {
	return p.address.Port() == frontProxyPort && o.address.Port() != frontProxyPort && p.kind <= portUnresponsive && p.kind != portRedirect &&
		(!p.private || o.private) && !slices.Equal(p.lineage, o.lineage)
}

// isDescendantOf reports whether the process of p descends from that of o.
func (p *handlerPort) isDescendantOf(o *handlerPort) bool {
	return len(p.lineage) > 0 && len(o.lineage) > 0 && slices.Contains(p.lineage[1:], o.lineage[0])
}

// isHelperOf reports whether p is taken for a helper of the server at o. A helper has a random port. Its server is a
// process above it that serves or still loads, or else one that serves on a fixed port.
func (p *handlerPort) isHelperOf(o *handlerPort) bool {
	switch {
	case !p.random || p.kind == portFromEnv || o.isDescendantOf(p):
		return false
	case p.isDescendantOf(o):
		return o.kind <= portMaybeMetrics || o.kind == portUnresponsive && time.Since(o.loading) < uncertainPortDelay
	}
	return !o.random && o.kind <= min(p.kind, portMaybeMetrics)
}
