package handler

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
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
			if f.watch(t.Context()); scans < want[0] || scans > want[1] {
				t.Errorf("%d scans after a port of kind %d, want %d to %d", scans, kind, want[0], want[1])
			}
		})
	}
}
