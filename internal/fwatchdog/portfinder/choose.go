// Package portfinder finds the port on which a handler serves its application, or refuses to guess.
//
// A [Finder] collects the facts: which ports are open since when, in which process, and what each responds (identify.go).
// The pure function choose decides:
//
//  1. A port that opens after the choice is ignored, unless it may still belong to the program's start.
//  2. Of the others, the best gets the requests: a proxy on port 80, then PORT, a public port, and one on loopback (port.go).
//  3. If several are equally good, requests are refused.
//  4. A port that has served a caller stays until a new one opens in its place. Only a backend or a status page gives way.
package portfinder

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

const (
	// uncertainPortDelay is how long a port that may not be the handler's main port is passed over.
	uncertainPortDelay = 3 * time.Second
	// envPortWaitTimeout is how long other ports are passed over if the command names the one in PORT.
	envPortWaitTimeout = 8 * time.Second
	// unacceptingPortDelay is how long after the start a port that accepts no connections is passed over. It may be that of a
	// server that still loads, so this is less than the default of weir run's --start-timeout.
	unacceptingPortDelay = 25 * time.Second
	// rivalPeriod is how long after the chosen port has opened a new one counts as its rival. Only the time tells
	// the application that a supervisor starts on PORT from a program that a notebook's user starts there later.
	rivalPeriod = 30 * time.Second
	// portWatchDuration is how long the chosen port may give way to a better one.
	portWatchDuration = 2 * time.Minute
)

// choice is a result of choose, and all that the next call knows of the past.
type choice struct {
	// These describe the start, and never change.
	began    time.Time
	given    uint16            // the value of PORT, or the choice of the last start
	named    bool              // the command has the value of PORT
	only     bool              // all other ports are ignored
	isRandom func(uint16) bool // see port.random

	now     time.Time
	open    []*port          // the best first
	ignored map[*port]bool   // has all open ports; an ignored one gets no bytes, and causes no doubt
	chosen  *port            // nil before the first choice; may be closed
	rivals  []netip.AddrPort // nil unless requests are refused
	side    []uint16         // the ports that have been open beside the chosen one, also in the last start
	lost    uint16           // the first fixed port that was replaced because it had closed; it counts as named if it returns
}

// choose returns the choice among the ports that are open now. It changes none of its arguments.
func choose(previous choice, open []*port, now time.Time) choice {
	c := previous.with(open, now)
	switch best := c.bestPorts(); {
	case len(best) == 0:
	case len(best) > 1 && best[0].kind == portUnresponsive: // their responses will decide
	case c.chosen == nil || c.isSuccessor(best[0]):
		c.switchTo(best)
	case slices.Contains(best, c.chosen):
		c.refuseIfSeveral(best)
	case best[0].compare(c.chosen, now) >= 0: // while the server is down, no other port stands in
	case c.chosen.givesWayTo(best[0]):
		c.switchTo(best)
	default:
		c.refuseIfSeveral(append(best, c.chosen))
	}
	if c.isOpen() {
		c.side = c.sidePorts()
	}
	return c
}

// with returns c with the ports that are open now, and says which of them are ignored.
func (c choice) with(open []*port, now time.Time) choice {
	before := c.ignored
	c.now = now
	c.open = slices.SortedFunc(slices.Values(open), func(a, b *port) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.number(), b.number()))
	})
	c.ignored = map[*port]bool{}
	for _, p := range open {
		ignored, seen := before[p]
		if !seen {
			ignored = c.ignoresNew(p)
		}
		c.ignored[p] = ignored && !c.isSuccessor(p)
	}
	return c
}

// isOpen and isClosed are about the chosen port. Both are false before the first choice.
func (c *choice) isOpen() bool   { return slices.Contains(c.open, c.chosen) }
func (c *choice) isClosed() bool { return c.chosen != nil && !c.isOpen() }

// ignoresNew reports whether the new port o is left alone.
func (c *choice) ignoresNew(o *port) bool {
	p := c.chosen
	if c.only {
		return o.kind != portNamed
	}
	if p == nil || p == o {
		return false
	}
	after := o.lastAbsent.Sub(p.opened)
	order := o.atBest().compare(p, c.now)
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
		return isOwn && p.written && p.rank() == rankLoopbackDefault // a notebook, not a supervisor
	case isOwn && p.written: // a caller may have asked for the port
		return true
	case order == 0 && o.random:
		return true
	case after < uncertainPortDelay: // servers open their ports one right after the other
		return false
	case order == 0 && o.private:
		return true
	}
	return o.hasSameProcess(p) && p.served && p.rank() <= rankLoopbackDefault
}

// isSuccessor reports whether p has opened in place of the chosen port, as when a development server restarts on another one.
func (c *choice) isSuccessor(p *port) bool {
	if !c.isClosed() || slices.Contains(c.side, p.number()) {
		return false
	}
	if c.chosen.number() == c.given {
		return p.kind == portNamed
	}
	return !p.isHelperOf(c.chosen, c.now) || !p.isDescendantOf(c.chosen)
}

// bestPorts returns the ports that may be chosen now and have no better one.
func (c *choice) bestPorts() []*port {
	best := slices.DeleteFunc(slices.Clone(c.open), func(p *port) bool {
		isBehind := func(o *port) bool { return !c.ignored[o] && p.isBehind(o, c.now) }
		return c.ignored[p] || slices.ContainsFunc(c.open, isBehind) || !c.mayChoose(p)
	})
	if slices.ContainsFunc(best, c.isSuccessor) {
		best = slices.DeleteFunc(best, func(p *port) bool { return !c.isSuccessor(p) })
	}
	return slices.DeleteFunc(best, func(p *port) bool { return p.rank() > best[0].rank() })
}

// mayChoose is false for a port that is of no use, or while a better one is expected.
func (c *choice) mayChoose(p *port) bool {
	age := c.now.Sub(p.opened)
	switch {
	case p.kind == portNamed:
		return true
	case p.kind > portUnresponsive:
		return false
	case p.kind >= portMaybeMetrics && age < uncertainPortDelay:
		return false
	case c.named && findPort(c.open, c.given) == nil && age < envPortWaitTimeout:
		return false
	case c.chosen == nil && c.now.Sub(c.began) < unacceptingPortDelay:
		return p.kind != portUnresponsive || !p.backlog // a request would only wait there, and miss a port that opens later
	}
	return true
}

// switchTo chooses the first of best. If there are several, it gets only the checks whether the handler runs.
func (c *choice) switchTo(best []*port) {
	if c.isClosed() && !c.chosen.random && c.lost == 0 {
		c.lost = c.chosen.number()
	}
	c.chosen = best[0]
	c.rivals = nil
	c.refuseIfSeveral(best)
}

// refuseIfSeveral begins a refusal, which only switchTo ends. If it ended when one of the rivals closes, a crash of
// the application would send its callers to the admin page.
func (c *choice) refuseIfSeveral(rivals []*port) {
	if len(rivals) > 1 && c.rivals == nil {
		for _, p := range rivals {
			c.rivals = append(c.rivals, p.address)
		}
		slices.SortFunc(c.rivals, netip.AddrPort.Compare)
	}
}

// sidePorts returns c.side with the ports that are open now, and without the random ones that have closed.
func (c *choice) sidePorts() []uint16 {
	side := slices.DeleteFunc(slices.Clone(c.side), func(number uint16) bool {
		isGone := findPort(c.open, number) == nil && c.isRandom(number)
		return isGone || number == c.chosen.number()
	})
	for _, p := range c.open {
		// A server on a random port may open the next one just before it closes the last.
		mayBeNext := p.random && c.chosen.random && c.now.Sub(p.opened) < uncertainPortDelay
		if p != c.chosen && !mayBeNext && !slices.Contains(side, p.number()) {
			side = append(side, p.number())
		}
	}
	return side
}

// needsExamination reports whether p is to get a request now. Beside PORT, only a proxy before it can matter.
func (c *choice) needsExamination(p *port) bool {
	given := findPort(c.open, c.given)
	helperEnded := c.isClosed() && c.chosen.random
	undecided := c.chosen == nil || helperEnded
	age := c.now.Sub(p.opened)
	switch {
	case c.ignored[p], p.kind == portNamed, p.result != nil:
		return false
	case given != nil && !c.ignored[given] && p.number() != FrontProxyPort:
		return false
	case p.kind == portReserved:
		return undecided && age >= uncertainPortDelay
	case p.kind == portNotHTTP: // a server may close connections while it starts
		mayBeServer := !undecided && c.chosen.random && c.chosen.isDescendantOf(p) && age < portWatchDuration
		due := c.now.Sub(p.examined) >= min(age/2+minExaminePause, uncertainPortDelay)
		wanted := undecided || mayBeServer
		return wanted && due
	}
	return p.examined.IsZero()
}
