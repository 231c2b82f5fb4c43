package portfinder

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// portKind is what a port is used for. The lowest kind is the best choice.
type portKind int

const (
	portNamed    portKind = iota // the one in PORT, or one that has been the server's before
	portRedirect                 // FrontProxyPort, if it only redirects to another address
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
	portProxyLoop // FrontProxyPort, if it forwards to fwatchdog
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

// port has the facts about a port on which the handler listens. Only the Finder writes them.
type port struct {
	address    netip.AddrPort // to connect to
	kind       portKind
	private    bool          // it listens only on loopback addresses
	random     bool          // the kernel seems to have chosen its number
	lineage    []int         // the port's process and its ancestors; nil if unknown
	lastAbsent time.Time     // the last scan before it opened
	opened     time.Time     // the first scan that had it
	examined   time.Time     // when identify was last started
	result     chan portKind // of identify; nil unless it runs
	backlog    bool          // it leaves connections unaccepted
	loading    time.Time     // opened, or when it last had a backlog
	served     bool          // a caller's request has succeeded there
	written    bool          // so has one that does more than read, such as a POST or a WebSocket
}

// findPort returns nil if none of the ports has that number.
func findPort(ports []*port, number uint16) *port {
	if i := slices.IndexFunc(ports, func(p *port) bool { return p.number() == number }); i >= 0 {
		return ports[i]
	}
	return nil
}

func (p *port) number() uint16 { return p.address.Port() }

func (p *port) hasDefaultNumber() bool { return slices.Contains(defaultPorts, p.number()) }

func (p *port) rank() portRank {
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
func (p *port) compare(o *port, now time.Time) int {
	switch {
	case p.isProxyFor(o), o.isHelperOf(p, now):
		return -1
	case o.isProxyFor(p), p.isHelperOf(o, now):
		return 1
	}
	return cmp.Compare(p.rank(), o.rank())
}

// atBest returns a copy of a new port with the best kind that it can have, whatever it responds.
func (p port) atBest() *port {
	if p.kind != portNamed {
		p.kind = portHTTP
	}
	return &p
}

func (p *port) hasSameProcess(o *port) bool {
	return len(p.lineage) > 0 && slices.Equal(p.lineage, o.lineage)
}

// isProxyFor reports whether p is taken for a proxy before o. It may be silent, because it waits for o.
func (p *port) isProxyFor(o *port) bool {
	mayForward := p.number() == FrontProxyPort && p.kind <= portUnresponsive && p.kind != portRedirect
	isFurtherIn := p.private && !o.private
	return mayForward && o.number() != FrontProxyPort && !isFurtherIn && !slices.Equal(p.lineage, o.lineage)
}

// isDescendantOf reports whether the process of p descends from that of o.
func (p *port) isDescendantOf(o *port) bool {
	return len(p.lineage) > 0 && len(o.lineage) > 0 && slices.Contains(p.lineage[1:], o.lineage[0])
}

// isBehind reports whether the server at o has p for itself: as a helper, a backend, or a program such as a browser.
func (p *port) isBehind(o *port, now time.Time) bool {
	mayBeLauncher := o.random && !p.random
	isPrivateChild := p.private && p.rank() == o.rank() && p.isDescendantOf(o) && !p.opened.Before(o.opened) && !mayBeLauncher
	return isPrivateChild || p.isHelperOf(o, now) || o.isProxyFor(p)
}

// isHelperOf reports whether p is taken for a helper of the server at o. A helper has a random port. Its server is a
// process above it that serves or still loads, or else one that serves on a fixed port.
func (p *port) isHelperOf(o *port, now time.Time) bool {
	switch {
	case !p.random || p.kind == portNamed || o.isDescendantOf(p):
		return false
	case p.isDescendantOf(o):
		loads := o.kind == portUnresponsive && now.Sub(o.loading) < uncertainPortDelay
		return loads || o.kind <= portMaybeMetrics
	}
	return !o.random && o.kind <= min(p.kind, portMaybeMetrics)
}

// givesWayTo reports whether requests may move from p to the better port o. A backend or a status page may answer the first
// requests while the application still starts. Such a port is on loopback or for metrics, and has only been read.
func (p *port) givesWayTo(o *port) bool {
	unusual := p.rank() > rankLoopbackDefault
	switch {
	case !p.served:
		return true
	case p.written:
		return false
	case !p.private && !unusual:
		return false
	case o.isDescendantOf(p): // a tool that the server has started, unless p is the page of a supervisor
		return unusual
	case o.kind == portNamed:
		return true
	case o.hasSameProcess(p) && !p.random: // a server may have a public port for WebSockets
		return unusual && !o.private && o.hasDefaultNumber()
	}
	return true
}
