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
)

// Without upstream_url, the Supervisor finds the ports on which the handler listens. portchoice.go decides between them.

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
	// portWatchDuration is how long the chosen port may give way to a better one.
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
	only       bool                                // all other ports are ignored
	scan       func() []netip.AddrPort             // where the handler listens
	owners     func() map[uint16][]int             // the lineage of each port
	stated     []string                            // the numbers in the command and its environment
	use        func(netip.AddrPort) netip.AddrPort // sends requests to that port, and returns at which address
	report     func(Event)
	identify   func(context.Context, netip.AddrPort) portKind
	began      time.Time // the start
	fixedUntil time.Time // if the last start has chosen a fixed port, random ones are passed over until then

	listeners []netip.AddrPort // of the last scan
	scanned   time.Time        // its time
	used      netip.AddrPort   // the last result of use
	ports     map[uint16]*handlerPort
	side      []uint16     // the ports that have been open beside the chosen one, also in the last start
	chosen    *handlerPort // nil before the choice; may be closed
	lost      uint16       // the first fixed port that was replaced because it had closed; it counts as named if it returns
	watched   time.Time    // the beginning of portWatchDuration
	nextScan  time.Time
	logged    int // the number of ports in the last PortChosen; -1 after a new choice

	// Any goroutine may read these.
	front     atomic.Pointer[frontProxy]  // nil unless the chosen port is one
	current   atomic.Pointer[handlerPort] // chosen
	ambiguous atomic.Bool                 // requests are refused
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
		report:   s.cfg.OnEvent,
		identify: func(ctx context.Context, a netip.AddrPort) portKind { return identifyPort(ctx, a, &s.cfg.Proxy.Dials) },
		began:    time.Now(),
		side:     slices.Clone(s.history.others),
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
	return activity.IsEphemeral(port) && !slices.Contains(defaultPorts, port) && !slices.Contains(f.stated, strconv.Itoa(int(port)))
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
	if f.chosen == nil || f.chosenPortClosed() {
		return f.chosen != nil
	}
	f.front.Store(newFrontProxy(f.chosen, f.ports[f.offered]))
	f.recordSecondaryPorts()
	if len(f.ports) > f.logged && !f.ambiguous.Load() {
		f.logged = len(f.ports)
		f.report(PortChosen{Address: f.used, Others: f.describePorts(f.chosen.address.Port())})
	}
	return true
}

// watch updates the choice until ctx is done. The pauses grow, because scans take CPU that a new pod may lack, and begin anew
// after a refused connection. Only the given port needs no scans after portWatchDuration: beside another one, a port that is
// first seen after the chosen one has closed would pass for its successor.
func (f *portFinder) watch(ctx context.Context, refusals <-chan struct{}) {
	for f.watched = cmp.Or(f.watched, time.Now()); ; {
		age := time.Since(f.watched)
		pause := min(age+minProbeInterval, max(maxScanPause, age/portScanPauseFactor), maxRescanInterval)
		if left := rivalPeriod - time.Since(f.chosen.opened); left > 0 {
			pause = min(pause, left) // this scan tells rivals from later ports
		}
		select {
		case <-ctx.Done():
			return
		case <-refusals:
			f.watched = time.Now()
		case <-time.After(pause):
		}
		if time.Since(f.watched) < portWatchDuration || f.chosen.address.Port() != f.given || f.chosen.random {
			f.updateChoice(ctx)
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
	now := time.Now()
	open := map[uint16]*handlerPort{}
	var added []*handlerPort
	for _, l := range listeners {
		port := l.Port()
		if open[port] == nil && len(open) >= maxPorts && port != f.given {
			continue
		}
		p := cmp.Or(open[port], f.ports[port])
		if p == nil {
			p = f.newPort(l, now)
			added = append(added, p)
		}
		p.private = p.private && l.Addr().Unmap().IsLoopback()
		open[port] = p
	}
	f.ports = open
	f.listeners = listeners
	onlyGiven := len(open) == 1 && open[f.given] != nil // the usual start does not pay for the lineages
	if len(added) > 0 && !onlyGiven {
		lineages := f.owners()
		for port, p := range open {
			p.lineage = lineages[port]
		}
	}
	for _, p := range added {
		if f.only {
			p.ignored = p.kind != portNamed
		} else if f.chosen != nil && p != f.chosen {
			p.ignored = f.chosen.ignores(p, f.scanned.Sub(f.chosen.opened))
		}
	}
	for _, p := range open {
		p.ignored = p.ignored && !f.isSuccessor(p)
	}
	f.scanned = now
}

// newPort returns the chosen port if that has opened again, as after a reload.
func (f *portFinder) newPort(l netip.AddrPort, now time.Time) *handlerPort {
	port := l.Port()
	p := &handlerPort{address: connectAddress(l), kind: portUnresponsive, opened: now, loading: now, random: f.isEphemeral(port), private: true}
	switch {
	case f.chosen != nil && f.chosen.address == p.address && f.chosen.kind <= portUnresponsive:
		return f.chosen
	case port == f.given, port == f.lost:
		p.kind = portNamed
	case slices.Contains(toolPorts, port):
		p.kind = portReserved
	}
	return p
}

// needsExamination reports whether p is to get a request now. Beside PORT, only a proxy before it can matter.
func (f *portFinder) needsExamination(p *handlerPort) bool {
	given := f.ports[f.given]
	helperEnded := f.chosenPortClosed() && f.chosen.random
	undecided := f.chosen == nil || helperEnded
	age := time.Since(p.opened)
	switch {
	case p.ignored, p.kind == portNamed, p.result != nil:
		return false
	case given != nil && !given.ignored && p.address.Port() != frontProxyPort:
		return false
	case p.kind == portReserved:
		return undecided && age >= uncertainPortDelay
	case p.kind == portNotHTTP: // a server may close connections while it starts
		mayBeServer := !undecided && f.chosen.random && f.chosen.isDescendantOf(p) && age < portWatchDuration
		due := time.Since(p.examined) >= min(age/2+maxProbeInterval, uncertainPortDelay)
		wanted := undecided || mayBeServer
		return wanted && due
	}
	return p.examined.IsZero()
}

// classifyPorts finds out the kinds of new ports, and reports whether it has waited for any. Ports
// that respond later get their kind in a later call.
func (f *portFinder) classifyPorts(ctx context.Context) (waited bool) {
	for _, p := range f.ports {
		if p.kind == portUnresponsive && !p.ignored && len(f.ports) > 1 && time.Since(p.opened) < portWatchDuration && hasBacklog(p.address.Port()) {
			p.loading = time.Now()
		}
		if f.needsExamination(p) {
			waited = true
			p.examined = time.Now()
			p.result = make(chan portKind, 1)
			go func(result chan<- portKind) { result <- f.identify(ctx, p.address) }(p.result)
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

// recordSecondaryPorts adds to f.side. A server on a random port may open the next one just before it closes the last.
func (f *portFinder) recordSecondaryPorts() {
	f.side = slices.DeleteFunc(f.side, func(port uint16) bool {
		return port == f.chosen.address.Port() || f.ports[port] == nil && f.isEphemeral(port)
	})
	for port, p := range f.ports {
		if p != f.chosen && !slices.Contains(f.side, port) && (!p.random || !f.chosen.random || time.Since(p.opened) >= uncertainPortDelay) {
			f.side = append(f.side, port)
		}
	}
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
