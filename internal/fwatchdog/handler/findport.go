package handler

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Without upstream_url, the Supervisor finds the port on which the handler listens.

const (
	// uncertainPortDelay is how long a port that may not be the handler's main port is passed over.
	uncertainPortDelay = 3 * time.Second
	// envPortWaitTimeout is how long other ports are passed over if the command names the one in PORT.
	envPortWaitTimeout = 8 * time.Second
	// unacceptingPortDelay is how long after the start a port that accepts no connections is passed over. It may be that of a
	// server that still loads, so this is less than the default of weir run's --start-timeout.
	unacceptingPortDelay = 25 * time.Second
	// portIdentifyTimeout is how long the responses of new ports are awaited before the choice.
	portIdentifyTimeout = 100 * time.Millisecond
	// portWatchDuration is how long after the choice a better port is still looked for.
	portWatchDuration = 2 * time.Minute
	// maxRescanInterval is the longest pause between scans after the choice.
	maxRescanInterval = 5 * time.Second
	// The pause after a scan is portScanPauseFactor times as long as the scan, so that a slow start
	// costs little CPU, but at most maxScanPause.
	portScanPauseFactor = 10
	maxScanPause        = 250 * time.Millisecond
	// maxPorts limits how many ports of the handler are examined.
	maxPorts = 64
	// frontProxyPort is where images have a proxy before their application, often with a password.
	frontProxyPort = 80
)

// portFinder chooses one of the handler's ports. One goroutine at a time may use it.
type portFinder struct {
	offered    uint16                              // the value of PORT
	given      uint16                              // the same, or the choice of the last start
	named      bool                                // the command has that value
	only       bool                                // no other port may be chosen
	scan       func() []netip.AddrPort             // where the handler listens
	owners     func() map[uint16][]int             // the lineage of each port
	stated     []string                            // the numbers in the command and its environment
	use        func(netip.AddrPort) netip.AddrPort // sends requests to that port, and returns at which address
	report     func(Event)
	dials      *proxy.DialCounter // also counts the connections of identify
	began      time.Time          // the start
	fixedUntil time.Time          // if the last start has chosen a fixed port, random ones are passed over until then

	listeners []netip.AddrPort // of the last scan
	used      netip.AddrPort   // the last result of use
	ports     map[uint16]*handlerPort
	side      []uint16     // the ports that have been open beside the chosen one, also in the last start
	chosen    *handlerPort // nil before the choice; may be closed
	lost      uint16       // the first fixed port that was replaced because it had closed; it is chosen again if it returns
	watched   time.Time    // the beginning of portWatchDuration
	nextScan  time.Time
	logged    int  // the number of ports in the last PortChosen; -1 after a new choice
	warned    bool // a PortAmbiguous has been reported for the choice

	front   atomic.Pointer[frontProxy]  // nil unless the chosen port is one; any goroutine may read it
	current atomic.Pointer[handlerPort] // chosen, for any goroutine
}

// preparePortFinder sets l.finder, and returns the handler's PORT and its environment. Call it before the handler starts.
func (s *Supervisor) preparePortFinder(l *launchedProcess) (port uint16, environ []string, err error) {
	port, err = s.portForHandler()
	if err != nil {
		return 0, nil, fmt.Errorf("free port for the handler: %w", err)
	}
	scanner := proctable.NewListenerScanner(port)
	l.finder = &portFinder{
		offered: port,
		given:   cmp.Or(s.history.port, port), // to examine the port of the last start again could take seconds
		only:    s.cfg.OnlyPort != 0,
		named:   slices.Contains(strings.FieldsFunc(strings.Join(s.cfg.Command[1:], " "), notDigit), strconv.Itoa(int(port))),
		scan:    func() []netip.AddrPort { return scanner.Scan(l.Pid(), s.cfg.OwnsProcess) },
		owners:  func() map[uint16][]int { return proctable.AncestorsByPort(l.Pid(), s.cfg.OwnsProcess) },
		stated:  append(strings.FieldsFunc(strings.Join(slices.Concat(s.cfg.Command, s.cfg.Environ), " "), notDigit), strconv.Itoa(int(port))),
		use: func(known netip.AddrPort) netip.AddrPort {
			s.outside.setListeners(l.finder.listeners)
			s.cfg.Proxy.SetAddress(known.String())
			return known
		},
		report: s.cfg.OnEvent,
		dials:  &s.cfg.Proxy.Dials,
		began:  time.Now(),
		side:   slices.Clone(s.history.others),
	}
	s.finder.Store(l.finder)
	if s.history.fixed {
		l.finder.fixedUntil = time.Now().Add(s.history.longest + uncertainPortDelay + unacceptingPortDelay)
	}
	environ = slices.DeleteFunc(slices.Clone(s.cfg.Environ), func(v string) bool { return strings.HasPrefix(v, "PORT=") })
	return port, append(environ, "PORT="+strconv.Itoa(int(port))), nil
}

func notDigit(r rune) bool { return r < '0' || r > '9' }

// isEphemeral reports whether a port is in the kernel's ephemeral range, and nothing shows that somebody has asked for it.
func (f *portFinder) isEphemeral(port uint16) bool {
	return activity.IsEphemeral(port) && !slices.Contains(wellKnownPorts, port) && !slices.Contains(f.stated, strconv.Itoa(int(port)))
}

// chosenPortClosed reports whether the chosen port has closed.
func (f *portFinder) chosenPortClosed() bool {
	return f.chosen != nil && f.ports[f.chosen.address.Port()] != f.chosen
}

// updateChoice updates the choice, and reports whether there is one.
func (f *portFinder) updateChoice(ctx context.Context) (found bool) {
	if start := time.Now(); !start.Before(f.nextScan) {
		f.update()
		f.nextScan = time.Now().Add(min(portScanPauseFactor*time.Since(start), maxScanPause))
	}
	if f.classifyPorts(ctx) {
		f.update() // servers often open their ports one right after the other
		f.classifyPorts(ctx)
	}
	f.choose()
	return f.chosen != nil
}

// watch calls find for portWatchDuration after the choice and after each refused connection, because a handler may open its
// main port after another one. It goes on while the choice may be a helper's port. The pauses grow, because scans
// take CPU that a new pod may lack.
func (f *portFinder) watch(ctx context.Context, refusals <-chan struct{}) {
	for f.watched = cmp.Or(f.watched, time.Now()); ; {
		age := time.Since(f.watched)
		select {
		case <-ctx.Done():
			return
		case <-refusals:
			f.watched = time.Now()
		case <-time.After(min(age+minProbeInterval, max(maxScanPause, age/portScanPauseFactor), maxRescanInterval)):
		}
		if time.Since(f.watched) < portWatchDuration || f.chosen.random {
			f.updateChoice(ctx)
		} else if f.chosen.kind != portFromEnv {
			f.update()
			f.recordSecondaryPorts() // one that is first seen after the chosen port has closed would pass for its successor
		}
	}
}

// update makes f.ports the ports that are open now.
func (f *portFinder) update() {
	listeners := slices.DeleteFunc(f.scan(), func(a netip.AddrPort) bool {
		return f.chosen == nil && a.Port() != f.given && (slices.Contains(f.side, a.Port()) || time.Now().Before(f.fixedUntil) && f.isEphemeral(a.Port()))
	})
	// Of several addresses with one port, IPv4 comes first.
	slices.SortFunc(listeners, netip.AddrPort.Compare)
	open, added := map[uint16]*handlerPort{}, false
	for _, l := range listeners {
		port := l.Port()
		if open[port] == nil && len(open) >= maxPorts && port != f.given {
			continue
		}
		p := cmp.Or(open[port], f.ports[port])
		if p == nil {
			p, added = &handlerPort{address: connectAddress(l), kind: portUnresponsive, opened: time.Now(), loading: time.Now(), random: f.isEphemeral(port), private: true}, true
			if port == f.given {
				p.kind = portFromEnv
			} else if f.chosen != nil && f.chosen.address == p.address && f.chosen.kind <= portDebugTool {
				p = f.chosen
			} else if slices.Contains(toolPorts, port) {
				p.kind = portReserved
			}
		}
		open[port], p.private = p, p.private && l.Addr().Unmap().IsLoopback()
	}
	f.ports, f.listeners = open, listeners
	if added && (len(open) > 1 || open[f.given] == nil) { // the usual start, with PORT alone, does not pay for this
		lineages := f.owners()
		for port, p := range open {
			p.lineage = lineages[port]
		}
	}
}

// classifyPorts finds out the kinds of new ports, and reports whether it has waited for any. Ports
// that respond later get their kind in a later call. Beside PORT, only wellKnownPorts are examined.
func (f *portFinder) classifyPorts(ctx context.Context) (waited bool) {
	for _, p := range f.ports {
		undecided := f.chosen == nil || f.chosen.random && f.chosenPortClosed()
		due := p.examined.IsZero() && (p.kind != portReserved || undecided && time.Since(p.opened) >= uncertainPortDelay)
		// A server may close connections while it starts.
		wanted := undecided || f.chosen.random && f.chosen.isDescendantOf(p) && time.Since(p.opened) < portWatchDuration
		again := p.kind == portNotHTTP && wanted && time.Since(p.examined) >= min(time.Since(p.opened)/2+maxProbeInterval, uncertainPortDelay)
		matters := f.ports[f.given] == nil || !f.only && p.kind != portFromEnv && slices.Contains(wellKnownPorts, p.address.Port())
		if p.result == nil && matters && (due || again) {
			p.examined, p.result, waited = time.Now(), make(chan portKind, 1), true
			go func(result chan<- portKind) { result <- identifyPort(ctx, p.address, f.dials) }(p.result)
		}
	}
	deadline := time.Now().Add(portIdentifyTimeout)
	for _, p := range f.ports {
		if p.result == nil || !waited && len(p.result) == 0 {
			continue
		}
		select {
		case p.kind = <-p.result:
			p.result = nil
		case <-time.After(max(time.Until(deadline), time.Millisecond)):
		}
	}
	return waited
}

// choose uses the best port. It changes an earlier choice only as replaces says.
func (f *portFinder) choose() {
	all := f.portsBestFirst()
	for _, p := range all {
		if p.kind == portUnresponsive && len(all) > 1 && time.Since(p.opened) < portWatchDuration && hasBacklog(p.address.Port()) {
			p.loading = time.Now()
		}
	}
	for _, p := range all {
		if slices.ContainsFunc(all, func(o *handlerPort) bool { return p.isHelperOf(o) || !f.only && o.isProxyFor(p) }) {
			continue
		}
		if p.kind > portUnresponsive || p.kind >= portMaybeMetrics && time.Since(p.opened) < uncertainPortDelay {
			continue
		}
		if p.kind != portFromEnv && (f.only || f.named && f.ports[f.given] == nil && time.Since(p.opened) < envPortWaitTimeout) {
			continue
		}
		if p.kind == portUnresponsive && f.chosen == nil && time.Since(f.began) < unacceptingPortDelay && hasBacklog(p.address.Port()) {
			continue // a request would only wait behind that of identify, and miss a port that opens later
		}
		if f.chosen == nil || f.shouldSwitchTo(p) {
			if f.chosenPortClosed() && !f.chosen.random {
				f.lost = cmp.Or(f.lost, f.chosen.address.Port())
			}
			f.chosen, f.logged, f.warned = p, -1, false
			f.used = f.use(p.address)
			f.current.Store(p)
			break
		}
	}
	if f.chosen == nil || f.chosenPortClosed() {
		return
	}
	f.front.Store(newFrontProxy(f.chosen, f.ports[f.offered]))
	f.recordSecondaryPorts()
	if len(f.ports) > f.logged {
		f.logged = len(f.ports)
		f.report(PortChosen{f.used, f.describePorts(f.chosen.address.Port())})
	}
	for _, p := range all {
		if !f.warned && p != f.chosen && (p.kind <= portHTTP2 || p.kind == portProxyLoop) && p.kind != portRedirect && !p.isHelperOf(f.chosen) {
			f.warned = true
			f.report(PortAmbiguous{f.used, p.address})
		}
	}
}

// recordSecondaryPorts adds to f.side. A server on a random port may open the next one just before it closes the last.
func (f *portFinder) recordSecondaryPorts() {
	f.side = slices.DeleteFunc(f.side, func(port uint16) bool {
		return port == f.chosen.address.Port() || f.ports[port] == nil && f.isEphemeral(port)
	})
	for port, p := range f.ports {
		if !f.chosenPortClosed() && p != f.chosen && !slices.Contains(f.side, port) && (!p.random || !f.chosen.random || time.Since(p.opened) >= uncertainPortDelay) {
			f.side = append(f.side, port)
		}
	}
}

// shouldSwitchTo reports whether p is better than the chosen port, or has opened in its place. While a server is down, no
// request goes to its side ports, to its helpers or to what it protects.
func (f *portFinder) shouldSwitchTo(p *handlerPort) bool {
	side := slices.Contains(f.side, p.address.Port())
	switch {
	case side && f.chosen.isProxyFor(p), p.isHelperOf(f.chosen) && (side || p.isDescendantOf(f.chosen)):
		return false
	case f.chosenPortClosed() && !side && (f.chosen.kind != portFromEnv || p.kind == portFromEnv):
		return true
	}
	return p.rank() < f.chosen.rank() && !f.chosen.isProvenAgainst(p) || p.isProxyFor(f.chosen) || f.chosen.isHelperOf(p) ||
		p != f.chosen && p.address.Port() == f.lost && p.rank() == f.chosen.rank()
}

// hasBacklog reports whether connections to a port wait to be accepted. It is false where the kernel does not tell.
func hasBacklog(port uint16) (found bool) {
	_ = new(sockdiag.Client).EachTCP(true, func(l *sockdiag.TCPSocket) { found = found || l.Local.Port() == port && l.Unread > 0 })
	return found
}

// portsBestFirst returns the open ports, the best first.
func (f *portFinder) portsBestFirst() []*handlerPort {
	return slices.SortedFunc(maps.Values(f.ports), func(a, b *handlerPort) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(a.address.Port(), b.address.Port()))
	})
}

// describePorts lists the open ports for the log, without the port except.
func (f *portFinder) describePorts(except uint16) string {
	var all []string
	for _, p := range f.portsBestFirst() {
		switch {
		case p.address.Port() == except:
		case p.kind == portUnresponsive && p.examined.IsZero():
			all = append(all, p.address.String())
		default:
			all = append(all, fmt.Sprintf("%s (%s)", p.address, p.kind))
		}
	}
	return strings.Join(all, ", ")
}
