package portfinder

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/proxy"
)

const (
	// identifyTimeout is how long the responses of new ports are awaited before the choice.
	identifyTimeout = 100 * time.Millisecond
	// minExaminePause is the shortest pause before a port that has not spoken HTTP is asked again.
	minExaminePause = 50 * time.Millisecond
	// The pause after a scan is scanPauseFactor times as long as the scan, so that a slow start
	// costs little CPU, but at most maxScanPause.
	scanPauseFactor = 10
	maxScanPause    = 250 * time.Millisecond
	// After the choice, the pause grows from minWatchPause to maxWatchPause.
	minWatchPause = 2 * time.Millisecond
	maxWatchPause = 5 * time.Second
	// maxPorts limits how many ports of the handler are examined.
	maxPorts = 64
)

// Config describes one start of a handler. Its functions are required.
type Config struct {
	Command, Environ []string
	Port             uint16        // the value of PORT
	Only             bool          // no other port may be chosen
	Last             Memory        // of the earlier starts
	LongestStart     time.Duration // among those
	Dials            *proxy.DialCounter

	Listeners   func() []netip.AddrPort                                  // where the handler listens
	Lineages    func() map[uint16][]int                                  // the process of each port, and its ancestors
	Use         func(address netip.AddrPort, listeners []netip.AddrPort) // sends requests to address
	OnChosen    func(address netip.AddrPort, others string)              // is repeated when other ports open
	OnAmbiguous func(rivals []netip.AddrPort)
}

// Memory is what one start passes to the next, because to examine the ports again could take seconds.
type Memory struct {
	Port   uint16   // the chosen port, if that was not the one in PORT
	fixed  bool     // the chosen port was not a random one
	others []uint16 // the fixed ports that were open beside it
}

// Finder follows the ports of one start. Any goroutine may call IsAmbiguous, RecordResponse and BypassAddress,
// and one at a time the other methods.
type Finder struct {
	cfg        Config
	identify   func(context.Context, netip.AddrPort, *proxy.DialCounter) portKind
	hasBacklog func(uint16) bool

	listeners []netip.AddrPort // of the last scan
	ports     []*port
	scanned   time.Time
	nextScan  time.Time
	watched   time.Time // the beginning of portWatchDuration
	choice    choice
	logged    int // the number of ports at the last OnChosen; 0 after a new choice

	front           atomic.Pointer[frontProxy] // nil unless the chosen port is one
	ambiguous       atomic.Bool
	served, written atomic.Bool // for the chosen port
}

// New is called just before the handler starts.
func New(cfg Config) *Finder {
	numbers := func(words ...string) []string {
		return strings.FieldsFunc(strings.Join(words, " "), func(r rune) bool { return r < '0' || r > '9' })
	}
	offered := strconv.Itoa(int(cfg.Port))
	stated := append(numbers(slices.Concat(cfg.Command, cfg.Environ)...), offered)
	return &Finder{cfg: cfg, identify: identify, hasBacklog: HasBacklog, choice: choice{
		began: time.Now(),
		given: cmp.Or(cfg.Last.Port, cfg.Port),
		named: slices.Contains(numbers(cfg.Command[1:]...), offered),
		only:  cfg.Only,
		side:  cfg.Last.others,
		isRandom: func(number uint16) bool {
			return activity.IsEphemeral(number) && !slices.Contains(defaultPorts, number) && !slices.Contains(stated, strconv.Itoa(int(number)))
		},
	}}
}

// Update updates the choice, and reports whether there is one.
func (f *Finder) Update(ctx context.Context) (found bool) {
	if start := time.Now(); !start.Before(f.nextScan) {
		f.scan()
		f.nextScan = time.Now().Add(min(scanPauseFactor*time.Since(start), maxScanPause))
	}
	if f.examine(ctx) {
		f.scan() // servers often open their ports one right after the other
		f.examine(ctx)
	}
	f.apply(choose(f.choice, f.facts(), time.Now()))
	return f.choice.chosen != nil
}

// Watch updates the choice until ctx is done. The pauses grow, because scans take CPU that a new pod may lack, and begin anew
// after a refused connection. Only the given port needs no scans after portWatchDuration: beside another one, a port that is
// first seen after the chosen one has closed would pass for its successor.
func (f *Finder) Watch(ctx context.Context, refusals <-chan struct{}) {
	for f.watched = cmp.Or(f.watched, time.Now()); ; {
		chosen := f.choice.chosen
		age := time.Since(f.watched)
		pause := min(age+minWatchPause, max(maxScanPause, age/scanPauseFactor), maxWatchPause)
		if left := rivalPeriod - time.Since(chosen.opened); left > 0 {
			pause = min(pause, left) // this scan tells rivals from later ports
		}
		select {
		case <-ctx.Done():
			return
		case <-refusals:
			f.watched = time.Now()
		case <-time.After(pause):
		}
		if time.Since(f.watched) < portWatchDuration || chosen.number() != f.choice.given || chosen.random {
			f.Update(ctx)
		}
	}
}

// scan makes f.ports the ports that are open now.
func (f *Finder) scan() {
	f.listeners = slices.DeleteFunc(f.cfg.Listeners(), f.isRuledOut)
	slices.SortFunc(f.listeners, netip.AddrPort.Compare) // of several addresses with one port, IPv4 comes first
	now := time.Now()
	var open []*port
	for _, l := range f.listeners {
		p := findPort(open, l.Port())
		if p == nil {
			if len(open) >= maxPorts && l.Port() != f.choice.given {
				continue
			}
			p = f.portAt(l, now)
			open = append(open, p)
		}
		p.private = p.private && l.Addr().Unmap().IsLoopback()
	}
	isNew := func(p *port) bool { return !slices.Contains(f.ports, p) }
	onlyGiven := len(open) == 1 && open[0].number() == f.choice.given // the usual start does not pay for the lineages
	if slices.ContainsFunc(open, isNew) && !onlyGiven {
		lineages := f.cfg.Lineages()
		for _, p := range open {
			p.lineage = lineages[p.number()]
		}
	}
	f.ports = open
	f.scanned = now
}

// isRuledOut reports whether the last start shows that l must not be the first choice.
func (f *Finder) isRuledOut(l netip.AddrPort) bool {
	c := &f.choice
	if c.chosen != nil || l.Port() == c.given {
		return false
	}
	awaitsFixed := f.cfg.Last.fixed && time.Since(c.began) < f.cfg.LongestStart+uncertainPortDelay+unacceptingPortDelay
	isHelper := awaitsFixed && c.isRandom(l.Port())
	return isHelper || slices.Contains(f.cfg.Last.others, l.Port())
}

// portAt returns the port of the last scan, or the chosen one if that has opened again, as after a reload, or else a new one.
func (f *Finder) portAt(l netip.AddrPort, now time.Time) *port {
	if p := findPort(f.ports, l.Port()); p != nil {
		return p
	}
	c := &f.choice
	p := &port{address: ConnectAddress(l), kind: portUnresponsive, private: true, random: c.isRandom(l.Port()), lastAbsent: f.scanned, opened: now, loading: now}
	switch {
	case c.chosen != nil && c.chosen.address == p.address && c.chosen.kind <= portUnresponsive:
		return c.chosen
	case l.Port() == c.given, l.Port() == c.lost:
		p.kind = portNamed
	case slices.Contains(toolPorts, l.Port()):
		p.kind = portReserved
	}
	return p
}

// facts returns the open ports, after it has noted what callers have done at the chosen one.
func (f *Finder) facts() []*port {
	if p := f.choice.chosen; p != nil {
		p.served = f.served.Load()
		p.written = f.written.Load()
	}
	return f.ports
}

// examine finds out the kinds of new ports, and reports whether it has waited for any. Ports
// that respond later get their kind in a later call.
func (f *Finder) examine(ctx context.Context) (waited bool) {
	c := f.choice.with(f.facts(), time.Now())
	for _, p := range f.ports {
		mayLoad := p.kind == portUnresponsive && !c.ignored[p] && c.now.Sub(p.opened) < portWatchDuration
		p.backlog = mayLoad && f.hasBacklog(p.number())
		if p.backlog {
			p.loading = c.now
		}
		if c.needsExamination(p) {
			waited = true
			p.examined = c.now
			p.result = make(chan portKind, 1)
			go func(result chan<- portKind) { result <- f.identify(ctx, p.address, f.cfg.Dials) }(p.result)
		}
	}
	deadline := time.Now().Add(identifyTimeout)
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

// apply acts on a choice. A refusal begins before the address changes, and ends after that.
func (f *Finder) apply(c choice) {
	if c.rivals != nil && !f.ambiguous.Swap(true) {
		f.cfg.OnAmbiguous(c.rivals)
	}
	if c.chosen != f.choice.chosen {
		f.cfg.Use(c.chosen.address, f.listeners)
		f.served.Store(c.chosen.served)
		f.written.Store(c.chosen.written)
		f.logged = 0
	}
	f.ambiguous.Store(c.rivals != nil)
	f.choice = c
	if !c.isOpen() {
		return
	}
	f.front.Store(newFrontProxy(c.chosen, findPort(c.open, f.cfg.Port)))
	if len(c.open) > f.logged && c.rivals == nil {
		f.logged = len(c.open)
		f.cfg.OnChosen(c.chosen.address, f.DescribeOthers())
	}
}

// IsAmbiguous reports whether requests must be refused.
func (f *Finder) IsAmbiguous() bool { return f.ambiguous.Load() }

// RecordResponse is called for each response, so it writes only what is new.
func (f *Finder) RecordResponse(r *http.Request, status int) {
	if status >= http.StatusBadRequest || f.written.Load() {
		return
	}
	if !f.served.Load() {
		f.served.Store(true)
	}
	onlyReads := r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions
	if !onlyReads || status == http.StatusSwitchingProtocols {
		f.written.Store(true)
	}
}

// DescribeOthers lists the open ports for the log, except the chosen one.
func (f *Finder) DescribeOthers() string {
	var all []string
	for _, p := range f.choice.open {
		switch {
		case p == f.choice.chosen:
		case p.kind == portUnresponsive && p.examined.IsZero():
			all = append(all, p.address.String())
		default:
			all = append(all, fmt.Sprintf("%s (%s)", p.address, p.kind))
		}
	}
	return strings.Join(all, ", ")
}

// Memory returns Config.Last for the next start. It is unchanged if the server's port may be another than the chosen one.
func (f *Finder) Memory() Memory {
	c := &f.choice
	if !c.isOpen() || c.rivals != nil {
		return f.cfg.Last
	}
	mayBeServer := func(p *port) bool { return p.result != nil || c.chosen.isDescendantOf(p) }
	if c.chosen.random && slices.ContainsFunc(c.open, mayBeServer) {
		return f.cfg.Last
	}
	m := Memory{Port: f.cfg.Last.Port, fixed: !c.chosen.random, others: slices.DeleteFunc(slices.Clone(c.side), c.isRandom)}
	if c.chosen.number() != c.given {
		m.Port = c.chosen.number()
	}
	return m
}

// HasBacklog reports whether connections to a port wait to be accepted. It is false where the kernel does not tell.
func HasBacklog(port uint16) (found bool) {
	_ = new(sockdiag.Client).EachTCP(true, func(l *sockdiag.TCPSocket) { found = found || l.Local.Port() == port && l.Unread > 0 })
	return found
}
