package handler

import (
	"cmp"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestIdentify(t *testing.T) {
	t.Parallel()
	respond := func(body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }
	}
	raw := func(bytes string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			c, _, _ := http.NewResponseController(w).Hijack()
			io.WriteString(c, bytes)
			c.Close()
		}
	}
	metrics := respond("# TYPE up gauge\nup 1\n")
	for name, c := range map[string]struct {
		metrics, root http.HandlerFunc
		want          portKind
	}{
		"application":              {http.NotFound, func(http.ResponseWriter, *http.Request) { t.Error("request for /") }, portHTTP},
		"application with metrics": {metrics, respond("hello"), portHTTP},
		"metrics or API":           {metrics, http.NotFound, portDoubtful},
		"exporter":                 {metrics, metrics, portMetrics},
		"gRPC":                     {raw("\x00\x00\x00\x04\x00\x00\x00\x00\x00"), http.NotFound, portHTTP2},
		"Redis":                    {raw("-ERR unknown command\r\n"), http.NotFound, portNotHTTP},
		"closes":                   {raw(""), http.NotFound, portNotHTTP},
	} {
		mux := http.NewServeMux()
		mux.Handle("/metrics", c.metrics)
		mux.Handle("/", c.root)
		s := httptest.NewServer(mux)
		if got := identify(t.Context(), s.Listener.Addr().(*net.TCPAddr).AddrPort(), new(proxy.Dials)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		s.Close()
	}
}

func TestChoosePort(t *testing.T) {
	var used string
	f := &portFinder{ports: map[uint16]*handlerPort{}, use: func(address string) { used = address }, report: func(Event) {}, dials: new(proxy.Dials)}
	open := func(port uint16, kind portKind, age time.Duration) {
		f.ports[port] = &handlerPort{address: netip.AddrPortFrom(proctable.Loopback4, port), kind: kind, opened: time.Now().Add(-age)}
	}
	want := func(why, address string) {
		t.Helper()
		if f.choose(); used != address {
			t.Errorf("%s: %q, want %q", why, used, address)
		}
	}
	open(1, portDebugger, time.Hour)
	open(2, portDoubtful, -time.Hour)
	want("a debugger is never chosen, a doubtful port not at once", "")
	open(2, portDoubtful, doubtDelay)
	want("nothing better has appeared", "127.0.0.1:2")
	open(5, portHTTP, 0)
	open(6, portHTTP, 0)
	want("a better port", "127.0.0.1:5")
	delete(f.ports, 5)
	want("requests do not go to a side port while the main one is closed", "127.0.0.1:5")
	open(7, portHTTP, 0)
	want("a new port replaces the closed one", "127.0.0.1:7")
	open(3, portHTTP, 0)
	want("an equal port changes nothing", "127.0.0.1:7")
	open(9, portGiven, 0)
	want("PORT is the best", "127.0.0.1:9")
}

func TestChooseBesideHelpers(t *testing.T) {
	// A port with the number 100 or more is random. Its lineage has its process first.
	type port struct {
		number  uint16
		kind    portKind
		lineage []int
	}
	type step struct {
		open []port
		want uint16 // at once
		then uint16 // after doubtDelay
	}
	top, child, sibling := []int{2, 1}, []int{3, 2, 1}, []int{4, 1}
	server, helper, side := port{10, portHTTP, top}, port{100, portHTTP, child}, port{20, portHTTP, top}
	for name, steps := range map[string][]step{
		"helper of a gRPC server":   {{[]port{{10, portHTTP2, top}}, 10, 10}, {[]port{{10, portHTTP2, top}, helper}, 10, 10}},
		"helper beside the server":  {{[]port{{100, portHTTP, sibling}}, 100, 100}, {[]port{{100, portHTTP, sibling}, server}, 10, 10}},
		"helper in a long reload":   {{[]port{server}, 10, 10}, {[]port{server, helper}, 10, 10}, {[]port{helper}, 10, 10}},
		"side port in a reload":     {{[]port{server, side}, 10, 10}, {[]port{side}, 10, 20}, {[]port{server, side}, 10, 10}},
		"move to a random port":     {{[]port{server}, 10, 10}, {[]port{{100, portHTTP, top}}, 100, 100}},
		"child with a fixed port":   {{[]port{{100, portHTTP, top}}, 100, 100}, {[]port{{100, portHTTP, top}, {10, portHTTP, child}}, 100, 100}},
		"silent port of a sibling":  {{[]port{{10, portSilent, sibling}, helper}, 100, 100}},
		"silent port of a launcher": {{[]port{{10, portSilent, top}, helper}, 0, 100}},
		"metrics of a launcher":     {{[]port{{10, portMetrics, top}, helper}, 100, 100}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var used uint16
			f := &portFinder{use: func(a string) { used = netip.MustParseAddrPort(a).Port() }, report: func(Event) {}}
			for i, s := range steps {
				open := map[uint16]*handlerPort{}
				for _, p := range s.open {
					open[p.number] = cmp.Or(f.ports[p.number], &handlerPort{
						address: netip.AddrPortFrom(proctable.Loopback4, p.number), kind: p.kind,
						random: p.number >= 100, lineage: p.lineage, opened: time.Now(), loading: time.Now(),
					})
				}
				f.ports = open
				for _, want := range []uint16{s.want, s.then} {
					if f.choose(); used != want {
						t.Errorf("%s, step %d: port %d, want %d", name, i, used, want)
					}
					time.Sleep(doubtDelay)
				}
			}
		})
	}
}

func TestRefusalLongAfterTheStartChoosesAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var port, used atomic.Value
		port.Store(netip.MustParseAddrPort("127.0.0.1:10"))
		f := &portFinder{given: 10, use: func(a string) { used.Store(a) }, report: func(Event) {}}
		f.scan = func() []netip.AddrPort {
			f.given = port.Load().(netip.AddrPort).Port() // so that it is not examined
			return []netip.AddrPort{port.Load().(netip.AddrPort)}
		}
		f.find(t.Context())
		s := New(Config{})
		s.launch = &launch{finder: f}
		go s.watchPort(t.Context())
		time.Sleep(time.Hour)
		port.Store(netip.MustParseAddrPort("127.0.0.1:20"))
		s.NoteRefusal()
		if time.Sleep(maxScanPause); used.Load() != "127.0.0.1:20" {
			t.Errorf("requests go to %s", used.Load())
		}
	})
}

func TestPortThatAcceptsNothingIsPassedOver(t *testing.T) {
	t.Parallel()
	if err := new(sockdiag.Client).EachTCP(true, func(*sockdiag.TCP) {}); err != nil {
		t.Skip("needs tcp_diag: ", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	address := l.Addr().(*net.TCPAddr).AddrPort()
	go identify(t.Context(), address, new(proxy.Dials))
	chosen := func(age time.Duration) bool {
		f := &portFinder{began: time.Now().Add(-age), use: func(string) {}, report: func(Event) {}}
		f.ports = map[uint16]*handlerPort{address.Port(): {address: address, kind: portSilent, opened: f.began}}
		f.choose()
		return f.chosen != nil
	}
	programtest.Eventually(t, "the port is passed over", func() bool { return !chosen(doubtDelay) })
	if !chosen(acceptDelay) {
		t.Error("a server that loads for long is not chosen")
	}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if !chosen(doubtDelay) {
		t.Error("a server that only leaves /metrics unanswered is not chosen")
	}
}

func TestScansSlowDownAfterAUsualPort(t *testing.T) {
	for kind, want := range map[portKind][2]int{portGiven: {5, 20}, portUsual: {40, 70}, portHTTP: {470, 500}} {
		synctest.Test(t, func(t *testing.T) {
			p, scans := &handlerPort{address: netip.AddrPortFrom(proctable.Loopback4, 3000), kind: kind, examined: time.Now()}, 0
			f := &portFinder{chosen: p, ports: map[uint16]*handlerPort{3000: p}, logged: 1}
			f.scan = func() []netip.AddrPort { scans++; return []netip.AddrPort{p.address} }
			if f.watch(t.Context(), nil); scans < want[0] || scans > want[1] {
				t.Errorf("%d scans after a port of kind %d, want %d to %d", scans, kind, want[0], want[1])
			}
		})
	}
}
