package portfinder

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/activity"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/http/proxy"
)

// The processes of a fakeHandler, each with its ancestors.
var top, child, sibling = []int{2, 1}, []int{3, 2, 1}, []int{4, 1}

const (
	givenPort = 62000
	refused   = 1 // in place of a port that gets the requests
)

type fakePort struct {
	number  uint16
	kind    portKind
	lineage []int
	private bool
}

func public(number uint16, lineage []int) fakePort {
	return fakePort{number: number, kind: portHTTP, lineage: lineage}
}

func private(number uint16, lineage []int) fakePort {
	return fakePort{number: number, kind: portHTTP, lineage: lineage, private: true}
}

func (p fakePort) as(kind portKind) fakePort {
	p.kind = kind
	return p
}

// fakeHandler has a Finder that works as under a Supervisor. It needs a synctest bubble.
type fakeHandler struct {
	finder   *Finder
	refusals chan struct{}
	used     atomic.Uint32

	mu       sync.Mutex
	ports    []fakePort
	examined []uint16
	scans    int
}

func newFakeHandler(ctx context.Context) *fakeHandler {
	h := &fakeHandler{refusals: make(chan struct{}, 1)}
	h.finder = New(Config{
		Command: []string{"server"}, Port: givenPort, Listeners: h.scan, Lineages: h.owners,
		Use:      func(address netip.AddrPort, _ []netip.AddrPort) { h.used.Store(uint32(address.Port())) },
		OnChosen: func(netip.AddrPort, string) {}, OnAmbiguous: func([]netip.AddrPort) {},
	})
	h.finder.identify = h.identify
	h.finder.hasBacklog = func(uint16) bool { return false }
	go func() {
		for ctx.Err() == nil && !h.finder.Update(ctx) {
			time.Sleep(50 * time.Millisecond)
		}
		if ctx.Err() == nil {
			h.finder.Watch(ctx, h.refusals)
		}
	}()
	return h
}

func (h *fakeHandler) listen(ports ...fakePort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ports = ports
}

func (h *fakeHandler) scan() (found []netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.scans++
	for _, p := range h.ports {
		found = append(found, netip.AddrPortFrom(proctable.Loopback4, p.number))
		if !p.private {
			found = append(found, netip.AddrPortFrom(netip.IPv6Unspecified(), p.number))
		}
	}
	return found
}

func (h *fakeHandler) owners() map[uint16][]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	lineages := map[uint16][]int{}
	for _, p := range h.ports {
		lineages[p.number] = p.lineage
	}
	return lineages
}

func (h *fakeHandler) identify(ctx context.Context, address netip.AddrPort, _ *proxy.DialCounter) portKind {
	h.mu.Lock()
	h.examined = append(h.examined, address.Port())
	kind := h.ports[slices.IndexFunc(h.ports, func(p fakePort) bool { return p.number == address.Port() })].kind
	h.mu.Unlock()
	if kind == portUnresponsive {
		<-ctx.Done()
	}
	return kind
}

// target returns the port that gets the requests, refused, or 0 while they wait.
func (h *fakeHandler) target() uint16 {
	if h.finder.IsAmbiguous() {
		return refused
	}
	return uint16(h.used.Load())
}

func (h *fakeHandler) hasExamined(port uint16) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Contains(h.examined, port)
}

// withFakeHandler runs a subtest, and ends the handler's goroutines afterwards.
func withFakeHandler(t *testing.T, name string, test func(*testing.T, *fakeHandler)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			test(t, newFakeHandler(ctx))
			cancel()
			time.Sleep(time.Second)
		})
	})
}

// randomPorts returns two ports that the kernel could have chosen.
func randomPorts(t *testing.T) (first, second uint16) {
	if !activity.IsEphemeral(50000) || !activity.IsEphemeral(50001) {
		t.Skip("needs the usual ephemeral ports")
	}
	return 50000, 50001
}

func TestChoiceWithoutCallers(t *testing.T) {
	type ports = []fakePort
	type step struct {
		open ports
		want uint16 // when uncertainPortDelay has passed
	}
	r1, r2 := randomPorts(t)
	server, side, helper := public(7000, top), private(9001, top), private(r1, child)
	given, front := public(givenPort, top), public(FrontProxyPort, sibling)
	for name, steps := range map[string][]step{
		"two public ports":               {{ports{server, public(8404, top)}, refused}},
		"a default number is no proof":   {{ports{server, public(8000, top)}, refused}},
		"two loopback ports":             {{ports{private(7000, top), side}, refused}},
		"default number on loopback":     {{ports{private(8000, top), private(5173, child)}, 8000}},
		"loopback child of a server":     {{ports{private(7000, top), private(6000, child)}, 7000}, {ports{private(6000, child)}, 7000}},
		"random port of a launcher":      {{ports{private(r1, top), private(8787, child)}, refused}},
		"crash of one of two":            {{ports{server, public(8404, top)}, refused}, {ports{public(8404, top)}, refused}, {ports{server}, refused}},
		"PORT after two others":          {{ports{server, public(8404, top)}, refused}, {ports{server, public(8404, top), given}, givenPort}},
		"private PORT":                   {{ports{private(givenPort, top), server}, givenPort}},
		"public beside private":          {{ports{server, private(3000, top)}, 7000}},
		"public after private":           {{ports{side}, 9001}, {ports{side, server}, 7000}, {ports{side}, 7000}},
		"gRPC beside HTTP":               {{ports{server, public(6000, top).as(portHTTP2)}, 7000}},
		"ports that are not HTTP":        {{ports{server, public(6000, top).as(portNotHTTP), public(6001, top).as(portUnresponsive)}, 7000}},
		"private beside tools":           {{ports{side, public(6000, top).as(portMaybeMetrics), public(9090, top).as(portDebugTool), public(6001, top).as(portMetrics)}, 9001}},
		"metrics as the last resort":     {{ports{public(6000, top).as(portMaybeMetrics), public(6001, top).as(portDebugger)}, 6000}, {ports{public(6000, top), side}, 9001}},
		"two silent ports":               {{ports{server.as(portUnresponsive), public(6000, top).as(portUnresponsive)}, 0}},
		"supervisord":                    {{ports{side.as(portSupervisor)}, 0}, {ports{side, private(7000, child)}, 7000}},
		"helper beside the server":       {{ports{private(r1, sibling)}, r1}, {ports{private(r1, sibling), server}, 7000}},
		"helper in a long reload":        {{ports{server}, 7000}, {ports{server, helper}, 7000}, {ports{helper}, 7000}},
		"private beside a public helper": {{ports{side, public(r1, sibling)}, 9001}, {ports{public(r1, sibling)}, 9001}},
		"silent port of a launcher":      {{ports{server.as(portUnresponsive), helper}, r1}},
		"metrics of a launcher":          {{ports{server.as(portMetrics), helper}, r1}},
		"side port in a reload":          {{ports{server, side}, 7000}, {ports{side}, 7000}, {ports{server, side}, 7000}},
		"side port that restarts first":  {{ports{server, side}, 7000}, {nil, 7000}, {ports{side}, 7000}},
		"new port while PORT is closed":  {{ports{given}, givenPort}, {ports{server}, givenPort}},
		"move to a random port":          {{ports{server}, 7000}, {ports{public(r1, top)}, r1}},
		"move to another port and back":  {{ports{server}, 7000}, {ports{public(7001, top)}, 7001}, {ports{server, public(7001, top)}, 7000}, {ports{public(7002, top)}, 7002}},
		"restart on a random port":       {{ports{public(r1, top)}, r1}, {ports{public(r2, sibling)}, r2}, {ports{public(r1, top)}, r1}},
		"front in a reload":              {{ports{front, given}, 80}, {ports{given}, 80}, {ports{front, given}, 80}},
		"front after PORT":               {{ports{given}, givenPort}, {ports{front, given}, 80}},
		"front that waits for PORT":      {{ports{front.as(portUnresponsive), given}, 80}},
		"front with hidden descriptors":  {{ports{public(FrontProxyPort, nil), given}, 80}},
		"port 80 of the same process":    {{ports{public(FrontProxyPort, top), given}, givenPort}},
		"port 80 that redirects":         {{ports{front.as(portRedirect), given}, givenPort}},
		"port 80 that leads back":        {{ports{front.as(portProxyLoop)}, 0}, {ports{front, server}, 7000}},
		"port 80 only before the server": {{ports{front}, 80}, {ports{given}, givenPort}},
	} {
		withFakeHandler(t, name, func(t *testing.T, h *fakeHandler) {
			for i, s := range steps {
				h.listen(s.open...)
				time.Sleep(uncertainPortDelay + time.Second)
				if got := h.target(); got != s.want {
					t.Errorf("step %d: port %d, want %d", i, got, s.want)
				}
			}
		})
	}
}

func TestPortThatOpensAfterARequest(t *testing.T) {
	const get, post, websocket, notFound, s = "GET", "POST", "WebSocket", "404", time.Second
	random, _ := randomPorts(t)
	for name, c := range map[string]struct {
		first   fakePort
		request string
		after   time.Duration
		second  fakePort
		want    uint16 // if that is the first port, the second gets no bytes
	}{
		"cell of a notebook":               {private(8888, top), post, s, public(givenPort, child), 8888},
		"cell at an unusual port":          {private(8889, top), post, 10 * s, public(givenPort, child), refused},
		"late cell at an unusual port":     {private(8889, top), websocket, 31 * s, public(givenPort, child), 8889},
		"late cell of a public notebook":   {public(8888, top), get, 31 * s, public(givenPort, child), 8888},
		"cell that has detached":           {private(8888, top), post, 10 * s, public(givenPort, sibling), refused},
		"cell on port 80":                  {private(8888, top), post, 10 * s, public(FrontProxyPort, child), 8888},
		"kernel of a notebook":             {private(8888, top), get, s, private(random, child), 8888},
		"child of a page on a usual port":  {private(8000, top), get, 10 * s, public(givenPort, child), refused},
		"tool of a page on a usual port":   {private(5000, top), get, 40 * s, public(4040, child), 5000},
		"input after a POST":               {private(1880, top), post, s, public(7070, top), 1880},
		"input after the start":            {public(1880, top), get, 4 * s, public(7070, top), 1880},
		"input beside a usual port":        {private(8000, top), get, 4 * s, public(7070, top), 8000},
		"input of a server without a page": {public(1880, top), notFound, 31 * s, public(7070, top), 1880},
		"loopback helper":                  {private(5173, top), get, 4 * s, private(7070, sibling), 5173},
		"loopback admin page":              {public(7000, top), get, s, private(8000, top), 7000},
		"second port of the start":         {public(8404, top), get, s, public(9000, top), refused},
		"public supervisor, PORT":          {public(9001, top), post, 29*s + s/2, public(givenPort, child), refused},
		"public supervisor, fixed port":    {public(9001, top), get, 20 * s, public(8000, child), refused},
		"private supervisor":               {private(9001, top), get, time.Minute, private(givenPort, child), givenPort},
		"private supervisor, much later":   {private(9001, top), get, time.Hour, private(givenPort, child), 9001},
		"private admin page, usual port":   {private(9001, top), get, 4 * s, public(3000, top), 3000},
		"private admin page, unusual port": {private(9001, top), get, 4 * s, public(7000, top), refused},
		"backend":                          {private(8000, top), get, time.Minute, public(3000, sibling), 3000},
		"health port without a page":       {public(8081, top), notFound, time.Minute, public(givenPort, top), givenPort},
		"exporter with a home page":        {public(9113, sibling).as(portMaybeMetrics), get, time.Minute, public(7000, top), 7000},
		"helper of a server that loads":    {private(random, child), get, time.Hour, public(11434, top), 11434},
	} {
		withFakeHandler(t, name, func(t *testing.T, h *fakeHandler) {
			h.listen(c.first)
			second := time.After(c.after)
			for h.target() == 0 {
				time.Sleep(time.Millisecond)
			}
			switch c.request {
			case websocket:
				h.finder.RecordResponse(&http.Request{Method: get}, http.StatusSwitchingProtocols)
			case notFound:
				h.finder.RecordResponse(&http.Request{Method: post}, http.StatusNotFound)
			default:
				h.finder.RecordResponse(&http.Request{Method: c.request}, http.StatusOK)
			}
			<-second
			h.listen(c.first, c.second)
			time.Sleep(time.Minute)
			if got := h.target(); got != c.want {
				t.Errorf("port %d, want %d", got, c.want)
			}
			if c.want == c.first.number && h.hasExamined(c.second.number) {
				t.Error("the later port has got bytes")
			}
		})
	}
}

func TestOnlyANewPortSucceedsOneThatClosesMuchLater(t *testing.T) {
	old, other := public(7000, top), public(7001, top)
	for name, c := range map[string]struct {
		before []fakePort
		want   uint16
	}{"new": {[]fakePort{old}, 7001}, "side port": {[]fakePort{old, other}, 7000}} {
		withFakeHandler(t, name, func(t *testing.T, h *fakeHandler) {
			h.listen(old)
			time.Sleep(time.Hour)
			h.listen(c.before...)
			time.Sleep(time.Hour)
			h.listen(other)
			h.refusals <- struct{}{}
			time.Sleep(time.Second)
			if got := h.target(); got != c.want {
				t.Errorf("port %d, want %d", got, c.want)
			}
		})
	}
}

func TestRestartOnARandomPortMayOverlap(t *testing.T) {
	old, next := randomPorts(t)
	withFakeHandler(t, "siblings", func(t *testing.T, h *fakeHandler) {
		for _, open := range [][]fakePort{{public(old, top)}, {public(old, top), public(next, sibling)}, {public(next, sibling)}} {
			h.listen(open...)
			time.Sleep(time.Second)
		}
		if got := h.target(); got != next {
			t.Errorf("port %d, want %d", got, next)
		}
	})
}

func TestScansSlowDown(t *testing.T) {
	for name, c := range map[string]struct {
		port     uint16
		min, max int
	}{"PORT": {givenPort, 40, 70}, "fixed": {3000, 140, 170}} {
		withFakeHandler(t, name, func(t *testing.T, h *fakeHandler) {
			h.listen(public(c.port, top))
			time.Sleep(10 * time.Minute)
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.scans < c.min || h.scans > c.max {
				t.Errorf("%d scans, want %d to %d", h.scans, c.min, c.max)
			}
		})
	}
}
