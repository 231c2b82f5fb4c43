package handler

import (
	"net/netip"
	"slices"
	"time"
)

// Which of the handler's ports gets the requests.
//
// It is the one that compares better than all others; if there is no such port, requests are refused. A port that has served
// a caller stays: later ports get no bytes, and a rival in its first rivalPeriod causes a refusal. Only a port that may be
// a backend or a status page can still give way; see givesWayTo.

// rivalPeriod is how long after the chosen port has opened a new one counts as its rival. Only the time tells
// the application that a supervisor starts on PORT from a program that a notebook's user starts there later.
const rivalPeriod = 30 * time.Second

// choose sends requests to the best port, or refuses them. A refusal ends only when a better port is chosen. If it
// ended when one of the rivals closes, a crash of the application would send its callers to the admin page.
func (f *portFinder) choose() {
	best, chosen := f.bestPorts(), f.chosen
	switch {
	case len(best) == 0:
	case len(best) > 1 && best[0].kind == portUnresponsive: // their responses will decide
	case chosen == nil || f.isSuccessor(best[0]):
		f.switchTo(best)
	case slices.Contains(best, chosen):
		f.refuseIfSeveral(best)
	case best[0].compare(chosen) >= 0: // while the server is down, no other port stands in
	case chosen.givesWayTo(best[0]):
		f.switchTo(best)
	default:
		f.refuseIfSeveral(append(best, chosen))
	}
}

// bestPorts returns the ports that may be chosen now and have no better one.
func (f *portFinder) bestPorts() []*handlerPort {
	open := slices.DeleteFunc(f.portsBestFirst(), func(p *handlerPort) bool { return p.ignored })
	best := slices.DeleteFunc(slices.Clone(open), func(p *handlerPort) bool {
		isBehind := func(o *handlerPort) bool { return p.isHelperOf(o) || p.isPrivateChildOf(o) || o.isProxyFor(p) }
		return slices.ContainsFunc(open, isBehind) || !f.mayChoose(p)
	})
	if slices.ContainsFunc(best, f.isSuccessor) {
		best = slices.DeleteFunc(best, func(p *handlerPort) bool { return !f.isSuccessor(p) })
	}
	if i := slices.IndexFunc(best, func(p *handlerPort) bool { return p.rank() > best[0].rank() }); i >= 0 {
		return best[:i]
	}
	return best
}

// mayChoose is false for a port that is of no use, or while a better one is expected.
func (f *portFinder) mayChoose(p *handlerPort) bool {
	age := time.Since(p.opened)
	switch {
	case p.kind == portNamed:
		return true
	case p.kind > portUnresponsive:
		return false
	case p.kind >= portMaybeMetrics && age < uncertainPortDelay:
		return false
	case f.named && f.ports[f.given] == nil && age < envPortWaitTimeout:
		return false
	case p.kind == portUnresponsive && f.chosen == nil && time.Since(f.began) < unacceptingPortDelay:
		return !hasBacklog(p.address.Port()) // a request would only wait behind that of identifyPort, and miss a port that opens later
	}
	return true
}

// switchTo chooses the first of best. If there are several, it gets only the checks whether the handler runs.
func (f *portFinder) switchTo(best []*handlerPort) {
	if f.chosenPortClosed() && !f.chosen.random && f.lost == 0 {
		f.lost = f.chosen.address.Port()
	}
	f.chosen = best[0]
	f.logged = -1
	f.refuseIfSeveral(best)
	f.used = f.use(f.chosen.address)
	f.current.Store(f.chosen)
	f.ambiguous.Store(len(best) > 1)
}

func (f *portFinder) refuseIfSeveral(rivals []*handlerPort) {
	if len(rivals) == 1 || f.ambiguous.Swap(true) {
		return
	}
	var event PortAmbiguous
	for _, p := range rivals {
		event.Addresses = append(event.Addresses, p.address)
	}
	slices.SortFunc(event.Addresses, netip.AddrPort.Compare)
	f.report(event)
}

// isSuccessor reports whether p has opened in place of the chosen port, as when a development server restarts on another one.
func (f *portFinder) isSuccessor(p *handlerPort) bool {
	if !f.chosenPortClosed() || slices.Contains(f.side, p.address.Port()) {
		return false
	}
	if f.chosen.address.Port() == f.given {
		return p.kind == portNamed
	}
	return !p.isHelperOf(f.chosen) || !p.isDescendantOf(f.chosen)
}

// givesWayTo reports whether requests may move from p to the better port o. A backend or a status page may answer the first
// requests while the application still starts. Such a port is on loopback or for metrics, and has only been read.
func (p *handlerPort) givesWayTo(o *handlerPort) bool {
	unusual := p.rank() > rankLoopbackDefault
	switch {
	case !p.served.Load():
		return true
	case p.written.Load():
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

// ignores reports whether the new port o is left alone, if it has opened that long after the chosen port p.
func (p *handlerPort) ignores(o *handlerPort, after time.Duration) bool {
	order := o.atBest().compare(p)
	isOwn := o.hasSameProcess(p) || o.isDescendantOf(p)
	switch {
	case order > 0 && p.kind != portUnresponsive:
		return true
	case order < 0 && p.givesWayTo(o):
		isServerOfHelper := p.random && p.isDescendantOf(o) // it may load a model first
		return after >= portWatchDuration && !isServerOfHelper
	case after >= rivalPeriod:
		return true
	case o.kind == portNamed:
		return isOwn && p.written.Load() && p.rank() == rankLoopbackDefault // a notebook, not a supervisor
	case isOwn && p.written.Load(): // a caller may have asked for the port
		return true
	case order == 0 && o.random:
		return true
	case after < uncertainPortDelay: // servers open their ports one right after the other
		return false
	case order == 0 && o.private:
		return true
	}
	return o.hasSameProcess(p) && p.served.Load() && p.rank() <= rankLoopbackDefault
}
