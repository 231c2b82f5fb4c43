package portfinder

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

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
	puma := func(status, body string) http.HandlerFunc {
		return raw("HTTP/1.1 " + status + "\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: 18\r\n\r\n" + body)
	}
	unsupported := puma("404 Not Found", "Unsupported action")
	metrics := respond("# TYPE up gauge\nup 1\n")
	for name, c := range map[string]struct {
		metrics, root http.HandlerFunc
		want          portKind
	}{
		"application":                   {http.NotFound, func(http.ResponseWriter, *http.Request) { t.Error("request for /") }, portHTTP},
		"application with metrics":      {metrics, respond("hello"), portHTTP},
		"exporter with a home page":     {metrics, respond(`<a href="/metrics">Metrics</a>`), portMaybeMetrics},
		"metrics or API":                {metrics, http.NotFound, portMaybeMetrics},
		"exporter":                      {metrics, metrics, portMetrics},
		"gRPC":                          {raw("\x00\x00\x00\x04\x00\x00\x00\x00\x00"), http.NotFound, portHTTP2},
		"Redis":                         {raw("-ERR unknown command\r\n"), http.NotFound, portNotHTTP},
		"HTTPS":                         {raw("HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"), http.NotFound, portNotHTTP},
		"unknown host":                  {raw("HTTP/1.1 400 Bad Request\r\n\r\n"), http.NotFound, portHTTP},
		"supervisord":                   {raw("HTTP/1.1 404 Not Found\r\nServer: Medusa/1.12\r\n\r\n"), http.NotFound, portSupervisor},
		"puma's control port":           {unsupported, respond(`{"started_at":"2027-01-09T02:40:21Z","backlog":0}`), portSupervisor},
		"application with puma's words": {unsupported, unsupported, portHTTP},
		"application with a token":      {puma("403 Forbidden", "Invalid auth token"), http.NotFound, portHTTP},
		"closes":                        {raw(""), http.NotFound, portNotHTTP},
	} {
		mux := http.NewServeMux()
		mux.Handle("/metrics", c.metrics)
		mux.Handle("/", c.root)
		s := httptest.NewServer(mux)
		address := s.Listener.Addr().(*net.TCPAddr).AddrPort()
		if c.want == portHTTP && slices.Contains(toolPorts, address.Port()) { // the kernel can choose one
			c.want = portDebugTool
		}
		if got := identify(t.Context(), address, new(proxy.DialCounter)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		s.Close()
	}
}

func TestIdentifyRelay(t *testing.T) {
	for header, want := range map[string]portKind{
		"x-watchdog-max-inflight: 0":                     portProxyLoop,
		"Location: https://localhost/_/ready":            portRedirect,
		"Location: http://localhost:3000/_/ready":        portRedirect,
		"location: https://example.com":                  portRedirect,
		"Location: http://localhost/":                    0,
		"Location: /login?next=/_/ready":                 0,
		"Location: https://example.com/login":            0,
		"Location: https://auth.example.com/?r=/_/ready": 0,
		"WWW-Authenticate: Basic":                        0,
	} {
		if got, ok := identifyRedirectOrLoop([]byte("HTTP/1.1 302 Found\r\n" + header + "\r\n\r\n")); ok != (want != 0) || ok && got != want {
			t.Errorf("%s: kind %d (%t), want %d", header, got, ok, want)
		}
	}
}

func TestPortThatAcceptsNothingIsPassedOver(t *testing.T) {
	t.Parallel()
	if err := new(sockdiag.Client).EachTCP(true, func(*sockdiag.TCPSocket) {}); err != nil {
		t.Skip("needs tcp_diag: ", err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	address := l.Addr().(*net.TCPAddr).AddrPort()
	go identify(t.Context(), address, new(proxy.DialCounter))
	chosen := func(age time.Duration) bool {
		began := time.Now().Add(-age)
		p := &port{address: address, kind: portUnresponsive, opened: began, backlog: HasBacklog(address.Port())}
		return choose(choice{began: began}, []*port{p}, time.Now()).chosen != nil
	}
	programtest.Eventually(t, "the port is passed over", func() bool { return !chosen(uncertainPortDelay) })
	if !chosen(unacceptingPortDelay) {
		t.Error("a server that loads for long is not chosen")
	}
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if !chosen(uncertainPortDelay) {
		t.Error("a server that only leaves /metrics unanswered is not chosen")
	}
}
