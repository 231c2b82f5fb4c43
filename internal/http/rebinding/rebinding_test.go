package rebinding

import (
	"net/http"
	"testing"
)

func TestIsForeignHost(t *testing.T) {
	const browser = "127.0.0.1:5000"
	for _, c := range []struct {
		host, peer, port string
		want             bool
	}{
		{"pages.example.com:8080", browser, "8080", true},
		{"Pages.Example.COM.:8080", "[::1]:5000", "8080", true},
		{"pages.example.com:8080", "[::ffff:127.0.0.1]:5000", "8080", true},
		{"pages.example.com", browser, "80", true},
		{"localhost.example.com:8080", browser, "8080", true},
		{"127.0.0.1.example.com:8080", browser, "8080", true},
		{"1.0.2.ip6.arpa:8080", browser, "8080", true},

		{"shop.example.com", browser, "8080", false},      // a proxy
		{"shop.example.com:9000", browser, "8080", false}, // a tunnel
		{"shop.example.com:8080", "192.0.2.1:5000", "8080", false},
		{"localhost:8080", browser, "8080", false},
		{"shop.LOCALHOST.:8080", browser, "8080", false},
		{"host.docker.internal:8080", browser, "8080", false},
		{"laptop.local:8080", browser, "8080", false},
		{"127.0.0.1:8080", browser, "8080", false},
		{"[::ffff:127.0.0.1]:8080", browser, "8080", false},
		{"[::1]", browser, "80", false},
		{"", browser, "80", false},
	} {
		r := &http.Request{Host: c.host, RemoteAddr: c.peer}
		if got := IsForeignHost(r, c.port); got != c.want {
			t.Errorf("%q from %s at port %s: got %v, want %v", c.host, c.peer, c.port, got, c.want)
		}
	}
}

func TestOrdinaryHostsCostNoAllocation(t *testing.T) {
	for _, host := range []string{"127.0.0.1:8080", "localhost:8080", "shop.localhost:8080", "shop.example.com"} {
		r := &http.Request{Host: host, RemoteAddr: "127.0.0.1:5000"}
		if n := testing.AllocsPerRun(10, func() { IsForeignHost(r, "8080") }); n > 0 {
			t.Errorf("%s: %v allocations", host, n)
		}
	}
}
