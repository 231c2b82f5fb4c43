package watchdog

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
)

// listenerAt has the address of a listener, without opening that port.
type listenerAt struct {
	net.Listener
	address string
}

func (l listenerAt) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(l.address))
}

func TestUpstreamThatIsTheWatchdog(t *testing.T) {
	check := func(listen, upstream string, refused bool) {
		t.Helper()
		w := &Watchdog{cfg: Config{Mode: ModeHTTP, UpstreamURL: "http://" + upstream},
			listener: listenerAt{address: listen + ":80"}, metricsListener: listenerAt{address: listen + ":8081"}}
		if err := w.checkUpstreamIsNotSelf(); (err != nil) != refused {
			t.Errorf("listening at %s, upstream %s: %v", listen, upstream, err)
		}
	}
	own := []string{"localhost", "LOCALHOST", "127.0.0.1", "127.1.2.3", "0.0.0.0", "[::]", "[::1]", "[::ffff:127.0.0.1]"}
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		own = append(own, strings.TrimSuffix(net.JoinHostPort(a.(*net.IPNet).IP.String(), ""), ":"))
	}
	hosts, _ := os.ReadFile("/etc/hosts")
	if name, _ := os.Hostname(); strings.Contains(string(hosts), name) { // so that no DNS server is asked
		own = append(own, name)
	}
	for _, host := range own {
		for _, port := range []string{"", ":80/base", ":8081", ":08081"} {
			check("[::]", host+port, true)
		}
		check("[::]", host+":5000", false)
	}
	check("[::]", "198.51.100.7:8081", false)
	check("127.0.0.1", "0.0.0.0:8081", true)
	check("127.0.0.1", "localhost:8081", true)
	check("127.0.0.1", "127.0.0.2:8081", false)
}

// upstream_reuse overrides what is known about the server, and the metric counts the connections.
func TestUpstreamReuse(t *testing.T) {
	t.Parallel()
	handler := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Server", "BaseHTTP/0.6") // is never trusted
	}))
	defer handler.Close()
	for _, c := range []struct {
		value, method string
		least, most   int
	}{{"auto", "POST", 50, 60}, {"on", "POST", 1, 10}, {"auto", "GET", 1, 10}, {"off", "GET", 50, 60}} {
		w := start(t, mustConfig(t, ModeHTTP, "port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR="+t.TempDir(),
			"upstream_url="+handler.URL, "upstream_reuse="+c.value))
		for range 50 {
			r, _ := http.NewRequest(c.method, w.url, strings.NewReader(map[string]string{"POST": "x"}[c.method]))
			res, err := handler.Client().Do(r)
			if err != nil || res.StatusCode != http.StatusOK {
				t.Fatal(res, err)
			}
			res.Body.Close()
		}
		_, page := get(t, w.metrics)
		_, value, _ := strings.Cut(page, "\nwatchdog_upstream_connections_total ")
		var n int
		if fmt.Sscan(value, &n); n < c.least || n > c.most {
			t.Errorf("%s, %s: %d connections, want %d to %d", c.value, c.method, n, c.least, c.most)
		}
	}
}
