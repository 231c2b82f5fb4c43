package handler

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
)

// What is known about one of the handler's ports, and how it compares with another.

// portKind is what a port is used for. The lowest kind is the best choice.
type portKind int

const (
	portNamed    portKind = iota // the one in PORT, or one that has been the server's before
	portRedirect                 // frontProxyPort, if it only redirects to another address
	portHTTP                     // serves HTTP
	portHTTP2                    // serves only HTTP/2
	// The following kinds are chosen only if the handler opens nothing better.
	portMaybeMetrics // serves metrics, but perhaps not only these
	portDebugTool    // serves HTTP, but is one of toolPorts
	portUnresponsive // has not responded yet
	// The following kinds are never chosen.
	portReserved // one of toolPorts, before it is examined
	portMetrics
	portDebugger
	portSupervisor
	portNotHTTP
	portProxyLoop // frontProxyPort, if it forwards to fwatchdog
)

func (k portKind) String() string {
	return [...]string{"PORT", "HTTP", "HTTP", "HTTP/2", "perhaps metrics", "HTTP", "no response", "usually a debugger or metrics", "metrics", "debugger", "process control", "not HTTP", "forwards to fwatchdog"}[k]
}

// portRank is lowest for the best port. Nothing decides between ports of one rank.
type portRank int

const (
	rankNamed portRank = iota
	rankPublic
	rankPublicHTTP2
	rankLoopbackDefault // one of defaultPorts
	rankLoopback
	rankLoopbackHTTP2
	rankLastResort // plus the kind
)

var (
	// defaultPorts are those of web frameworks.
	defaultPorts = []uint16{80, 3000, 4000, 4567, 5000, 8000, 8080, 8888, 9292}
	// toolPorts are the defaults of debuggers, metrics exporters and sockets for live reloads. They are left alone for
	// uncertainPortDelay, because some debuggers accept only one connection.
	toolPorts = []uint16{2112, 2345, 5005, 5678, 6060, 9090, 9100, 9229, 9404, 9464, 24678, 35729}
)

// handlerPort is a port on which the handler listens.
type handlerPort struct {
	address  netip.AddrPort // to connect to
	kind     portKind
	opened   time.Time
	examined time.Time     // when identifyPort was last started
	result   chan portKind // of identifyPort; nil unless it runs
	private  bool          // it listens only on loopback addresses
	random   bool          // the kernel seems to have chosen its number
	ignored  bool          // it gets no bytes, and causes no doubt
	lineage  []int         // the port's process and its ancestors; nil if unknown
	loading  time.Time     // opened, or when it was last seen to leave connections unaccepted

	// Any goroutine may set these.
	served  atomic.Bool // a caller's request has succeeded there
	written atomic.Bool // so has one that does more than read, such as a POST or a WebSocket
}

// recordResponse is called for each response, so it writes only what is new.
func (p *handlerPort) recordResponse(r *http.Request, status int) {
	if status >= http.StatusBadRequest || p.written.Load() {
		return
	}
	if !p.served.Load() {
		p.served.Store(true)
	}
	onlyReads := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
	if !onlyReads || status == http.StatusSwitchingProtocols {
		p.written.Store(true)
	}
}

func (p *handlerPort) hasDefaultNumber() bool { return slices.Contains(defaultPorts, p.address.Port()) }

func (p *handlerPort) rank() portRank {
	switch {
	case p.kind == portNamed:
		return rankNamed
	case p.kind > portHTTP2:
		return rankLastResort + portRank(p.kind)
	case p.kind == portHTTP2 && p.private:
		return rankLoopbackHTTP2
	case p.kind == portHTTP2:
		return rankPublicHTTP2
	case !p.private:
		return rankPublic
	case p.hasDefaultNumber():
		return rankLoopbackDefault
	}
	return rankLoopback
}

// compare is negative if p is more likely the application's port than o, and 0 if nothing decides.
func (p *handlerPort) compare(o *handlerPort) int {
	switch {
	case p.isProxyFor(o), o.isHelperOf(p):
		return -1
	case o.isProxyFor(p), p.isHelperOf(o):
		return 1
	}
	return cmp.Compare(p.rank(), o.rank())
}

// atBest returns a copy of a port that has not been examined, with the best kind that it can have.
func (p *handlerPort) atBest() *handlerPort {
	return &handlerPort{address: p.address, kind: min(p.kind, portHTTP), private: p.private, random: p.random, lineage: p.lineage}
}

func (p *handlerPort) hasSameProcess(o *handlerPort) bool {
	return len(p.lineage) > 0 && slices.Equal(p.lineage, o.lineage)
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

// isPrivateChildOf reports whether the server at o has started a program for itself, such as a browser, that has the port p.
// A random port above a fixed one may as well be that of a launcher.
func (p *handlerPort) isPrivateChildOf(o *handlerPort) bool {
	return p.private && p.rank() == o.rank() && p.isDescendantOf(o) && !p.opened.Before(o.opened) && (p.random || !o.random)
}

// isHelperOf reports whether p is taken for a helper of the server at o. A helper has a random port. Its server is a
// process above it that serves or still loads, or else one that serves on a fixed port.
func (p *handlerPort) isHelperOf(o *handlerPort) bool {
	switch {
	case !p.random || p.kind == portNamed || o.isDescendantOf(p):
		return false
	case p.isDescendantOf(o):
		return o.kind <= portMaybeMetrics || o.kind == portUnresponsive && time.Since(o.loading) < uncertainPortDelay
	}
	return !o.random && o.kind <= min(p.kind, portMaybeMetrics)
}
