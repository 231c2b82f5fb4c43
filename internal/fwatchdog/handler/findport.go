package handler

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Without upstream_url, the Supervisor finds the port on which the handler listens.

const (
	// doubtDelay is how long a port that may not be the handler's main port is passed over.
	doubtDelay = 3 * time.Second
	// namedDelay is how long other ports are passed over if the command names the one in PORT.
	namedDelay = 8 * time.Second
	// acceptDelay is how long after the start a port that accepts no connections is passed over. It may be that of a
	// server that still loads, so this is less than the default of weir run's --start-timeout.
	acceptDelay = 25 * time.Second
	// identifyWait is how long the responses of new ports are awaited before the choice.
	identifyWait = 100 * time.Millisecond
	// watchTime is how long after the choice a better port is still looked for.
	watchTime = 2 * time.Minute
	// The pause after a scan is scanPauseFactor times as long as the scan, so that a slow start
	// costs little CPU, but at most maxScanPause.
	scanPauseFactor = 10
	maxScanPause    = 250 * time.Millisecond
	// maxPorts limits how many ports of the handler are examined.
	maxPorts = 64
)

// portKind is what a port is used for. The lowest kind is the best choice.
type portKind int

const (
	portGiven    portKind = iota // the one in PORT
	portUsual                    // serves HTTP, and is one of usualPorts
	portHTTP                     // serves HTTP
	portHTTP2                    // serves only HTTP/2
	portDoubtful                 // serves metrics, but perhaps not only these
	portTool                     // serves HTTP, but is one of toolPorts
	portSilent                   // has not responded yet
	// The following kinds are never chosen.
	portReserved // one of toolPorts, before it is examined
	portMetrics
	portDebugger
	portNotHTTP
)

func (k portKind) String() string {
	return [...]string{"PORT", "HTTP", "HTTP", "HTTP/2", "perhaps metrics", "HTTP", "no response", "usually a debugger or metrics", "metrics", "debugger", "not HTTP"}[k]
}

var (
	// usualPorts are the defaults of web frameworks.
	usualPorts = []uint16{80, 3000, 4000, 4567, 5000, 8000, 8080, 8888, 9292}
	// toolPorts are the defaults of debuggers and metrics exporters. They are left alone for
	// doubtDelay, because some debuggers accept only one connection.
	toolPorts = []uint16{2112, 2345, 5005, 5678, 6060, 9090, 9100, 9229, 9404, 9464}
)

// handlerPort is a port on which the handler listens.
type handlerPort struct {
	address   netip.AddrPort // to connect to
	kind      portKind
	opened    time.Time
	examined  time.Time     // when identify was last started
	result    chan portKind // of identify; nil unless it runs
	preceding bool          // it was open when the current choice was made
}

// portFinder chooses one of the handler's ports. One goroutine at a time may use it.
type portFinder struct {
	given  uint16                  // the value of PORT
	named  bool                    // the command has that value
	only   bool                    // no other port may be chosen
	scan   func() []netip.AddrPort // where the handler listens
	use    func(address string)
	report func(Event)
	dials  *proxy.Dials // also counts the connections of identify
	began  time.Time    // the start
	// The ports that the last start has not chosen are passed over until sideUntil: if one opens
	// first, it must not get the waiting requests.
	side      []uint16
	sideUntil time.Time

	ports    map[uint16]*handlerPort
	chosen   *handlerPort // nil before the choice; may be closed
	nextScan time.Time
	logged   int // the number of ports in the last Choice; -1 after a new choice
}

// prepareFinder sets l.finder, and returns the handler's PORT and its environment. Call it before the handler starts.
func (s *Supervisor) prepareFinder(l *launch) (port uint16, environ []string, err error) {
	if port, err = s.portForHandler(); err != nil {
		return 0, nil, fmt.Errorf("free port for the handler: %w", err)
	}
	scanner := proctable.NewScanner(port)
	l.finder = &portFinder{
		given:  cmp.Or(s.history.port, port), // to examine the port of the last start again could take seconds
		only:   s.cfg.OnlyPort != 0,
		named:  slices.Contains(strings.FieldsFunc(strings.Join(s.cfg.Command[1:], " "), notDigit), strconv.Itoa(int(port))),
		scan:   func() []netip.AddrPort { return scanner.Scan(l.Pid(), s.cfg.OwnsProcess) },
		use:    s.cfg.Proxy.SetAddress,
		report: s.cfg.OnEvent,
		dials:  &s.cfg.Proxy.Dials,
		began:  time.Now(),
		side:   s.history.others, sideUntil: time.Now().Add(doubtDelay + s.history.longest),
	}
	environ = slices.DeleteFunc(slices.Clone(s.cfg.Environ), func(v string) bool { return strings.HasPrefix(v, "PORT=") })
	return port, append(environ, "PORT="+strconv.Itoa(int(port))), nil
}

func notDigit(r rune) bool { return r < '0' || r > '9' }

// find updates the choice, and reports whether there is one.
func (f *portFinder) find(ctx context.Context) bool {
	if start := time.Now(); !start.Before(f.nextScan) {
		f.update()
		f.nextScan = time.Now().Add(min(scanPauseFactor*time.Since(start), maxScanPause))
	}
	if f.ports[f.given] == nil && f.examine(ctx) {
		f.update() // servers often open their ports one right after the other
		if f.ports[f.given] == nil {
			f.examine(ctx)
		}
	}
	f.choose()
	return f.chosen != nil
}

// watch calls find for watchTime, because a handler may open its main port after another one.
func (f *portFinder) watch(ctx context.Context) {
	began := time.Now()
	for pause := minProbeInterval; time.Since(began) < watchTime && wait.For(ctx, pause) == nil; {
		f.find(ctx)
		switch pause *= 2; f.chosen.kind {
		case portGiven: // further ports only matter for the log
		case portUsual: // rarely wrong, and scans take CPU that a new pod may lack
			pause = min(pause, max(maxScanPause, time.Since(began)/scanPauseFactor))
		default:
			pause = min(pause, maxScanPause)
		}
	}
}

// update makes f.ports the ports that are open now.
func (f *portFinder) update() {
	listeners := f.scan()
	if f.chosen == nil && time.Now().Before(f.sideUntil) {
		listeners = slices.DeleteFunc(listeners, func(a netip.AddrPort) bool { return a.Port() != f.given && slices.Contains(f.side, a.Port()) })
	}
	// Of several addresses with one port, IPv4 comes first.
	slices.SortFunc(listeners, netip.AddrPort.Compare)
	open := map[uint16]*handlerPort{}
	for _, l := range listeners {
		port := l.Port()
		if open[port] != nil || len(open) >= maxPorts && port != f.given {
			continue
		}
		if open[port] = f.ports[port]; open[port] != nil {
			continue
		}
		p := &handlerPort{address: connectAddress(l), kind: portSilent, opened: time.Now()}
		if port == f.given {
			p.kind = portGiven
		} else if slices.Contains(toolPorts, port) {
			p.kind = portReserved
		}
		open[port] = p
	}
	f.ports = open
}

// connectAddress returns the address to connect to if a server listens at l.
func connectAddress(l netip.AddrPort) netip.AddrPort {
	addr := l.Addr().Unmap()
	if addr.IsUnspecified() {
		// A socket at :: need not accept IPv4, but many containers have no ::1.
		if addr.Is6() && hasLoopback6() {
			addr = netip.IPv6Loopback()
		} else {
			addr = proctable.Loopback4
		}
	}
	return netip.AddrPortFrom(addr, l.Port())
}

func hasLoopback6() bool {
	c, err := net.ListenPacket("udp6", "[::1]:0")
	return err == nil && c.Close() == nil
}

// examine finds out the kinds of new ports, and reports whether it has waited for any. Ports
// that respond later get their kind in a later call.
func (f *portFinder) examine(ctx context.Context) (waited bool) {
	for _, p := range f.ports {
		due := p.examined.IsZero() && (p.kind != portReserved || f.chosen == nil && time.Since(p.opened) >= doubtDelay)
		// A server may close connections while it starts.
		again := p.kind == portNotHTTP && f.chosen == nil && time.Since(p.examined) >= min(time.Since(p.opened)/2+maxProbeInterval, doubtDelay)
		if p.result == nil && (due || again) {
			p.examined, p.result, waited = time.Now(), make(chan portKind, 1), true
			go func(result chan<- portKind) { result <- identify(ctx, p.address, f.dials) }(p.result)
		}
	}
	deadline := time.Now().Add(identifyWait)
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

// choose uses the best port. It changes an earlier choice only for a better kind, or for a port
// that was opened in place of the chosen one.
func (f *portFinder) choose() {
	closed := f.chosen != nil && f.ports[f.chosen.address.Port()] != f.chosen
	for _, p := range f.sorted() {
		if p.kind > portSilent || p.kind >= portDoubtful && time.Since(p.opened) < doubtDelay {
			continue
		}
		if p.kind != portGiven && (f.only || f.named && time.Since(p.opened) < namedDelay) {
			continue
		}
		if p.kind == portSilent && f.chosen == nil && time.Since(f.began) < acceptDelay && hasBacklog(p.address.Port()) {
			continue // a request would only wait behind that of identify, and miss a port that opens later
		}
		if f.chosen == nil || p.kind < f.chosen.kind || closed && !p.preceding {
			f.chosen, f.logged = p, -1
			for _, other := range f.ports {
				other.preceding = true
			}
			f.use(p.address.String())
			break
		}
	}
	if f.chosen == nil || len(f.ports) <= f.logged {
		return
	}
	f.logged = len(f.ports)
	f.report(Choice{f.chosen.address, f.describe(f.chosen.address.Port())})
}

// hasBacklog reports whether connections to a port wait to be accepted. It is false where the kernel does not tell.
func hasBacklog(port uint16) (found bool) {
	_ = new(sockdiag.Client).EachTCP(true, func(l *sockdiag.TCP) { found = found || l.Local.Port() == port && l.Unread > 0 })
	return found
}

// sorted returns the open ports, the best first.
func (f *portFinder) sorted() []*handlerPort {
	return slices.SortedFunc(maps.Values(f.ports), func(a, b *handlerPort) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.address.Port(), b.address.Port()))
	})
}

// describe lists the open ports for the log, without the port except.
func (f *portFinder) describe(except uint16) string {
	var all []string
	for _, p := range f.sorted() {
		switch {
		case p.address.Port() == except:
		case p.kind == portSilent && p.examined.IsZero():
			all = append(all, p.address.String())
		default:
			all = append(all, fmt.Sprintf("%s (%s)", p.address, p.kind))
		}
	}
	return strings.Join(all, ", ")
}
