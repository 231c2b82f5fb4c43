package callback

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func newTestClient(t testing.TB, cfg Config) *Client {
	t.Helper()
	c, err := NewClient(cfg, fleet.New(fleet.Config{}))
	if err != nil {
		t.Fatal(err)
	}
	c.guard.local = func() ([]net.Addr, error) {
		return []net.Addr{
			&net.IPNet{IP: net.ParseIP("10.9.8.7"), Mask: net.CIDRMask(24, 32)},
			&net.IPNet{IP: net.ParseIP("2001:db8::7"), Mask: net.CIDRMask(64, 128)},
		}, nil
	}
	return c
}

func TestCheckCallback(t *testing.T) {
	c := newTestClient(t, Config{
		Allow: []string{"127.0.0.2", "169.254.9.0/24", "metadata.example", "[fd00:ec2::23]", "::ffff:127.1.0.0/112", "192.168.1.1"},
		Own:   []string{"weir", "Weir.apps.SVC", "127.0.0.1:8080", "[::1]:8080"}, Namespace: "apps",
	})
	for _, row := range []struct{ url, want string }{
		{"http://receiver.example/hook?a=b%20c#d", ""},
		{"https://receiver.example:8443", ""},
		{"HTTPS://RECEIVER.example./", ""},
		{"http://10.1.2.3:9/", ""},
		{"http://192.168.4.5/", ""},
		{"http://172.16.0.1/", ""},
		{"http://100.64.0.1/", ""},
		{"http://[fd12:3456::1]/", ""},
		{"http://[2001:db8::8]/", ""},
		{"http://receiver_1.apps/", ""},
		{"http://xn--bcher-kva.example/", ""},
		{"http://receiver.example:/", ""},

		{"http://127.0.0.2/", ""},
		{"http://169.254.9.255/", ""},
		{"http://metadata.example/", ""},
		{"http://[fd00:ec2::23]/", ""},
		{"http://127.1.255.3/", ""},
		{"http://169.254.8.255/", "link-local"},
		{"http://[fd00:ec2::24]/", "metadata"},

		{"", "http://"},
		{"receiver.example/hook", "http://"},
		{"ftp://receiver.example/", "http://"},
		{"file:///etc/passwd", "http://"},
		{"unix:///run/docker.sock", "http://"},
		{"javascript:alert(1)", "http://"},
		{"http:receiver.example", "no host"},
		{"http:///hook", "no host"},
		{"http://:80/", "no host"},
		{"http://user:secret@receiver.example/", "user or password"},
		{"http://user@receiver.example/", "user or password"},
		{"http://receiver.example:0/", "1 to 65535"},
		{"http://receiver.example:65536/", "1 to 65535"},
		{"http://receiver.example:http/", "not valid"},
		{"http://user:sec/ret@receiver.example/", "not valid"},
		{"http://receiver.example/a b", "space"},
		{"http://receiver.example/\r\nX: y", "space"},
		{"http://bücher.example/", "percent-encode"},
		{"http://b%C3%BCcher.example/", "xn--"},
		{"http://receiver..example/", "not a valid name"},
		{"http://receiver!.example/", "not a valid name"},
		{"http://*.example/", "not a valid name"},
		{"http://" + strings.Repeat("a", 64) + ".example/", "not a valid name"},
		{"http://" + strings.Repeat("a.", 130) + "example/", "too long"},
		{"http://receiver.example/" + strings.Repeat("x", maxURLLength), "at most 2048"},

		// Some resolvers interpret these as addresses.
		{"http://2130706433/", "not a valid address"},
		{"http://127.1/", "not a valid address"},
		{"http://0x7f.0.0.1/", "not a valid address"},
		{"http://0177.0.0.1/", "not a valid address"},
		{"http://127.0.0.0x1/", "not a valid address"},
		{"http://127.0.0.1./", "loopback"},

		{"http://localhost/", "loopback"},
		{"http://LOCALHOST.:9/", "loopback"},
		{"http://a.localhost/", "loopback"},
		{"http://127.0.0.1/", "loopback"},
		{"http://127.255.255.254/", "loopback"},
		{"http://0.0.0.0/", "unspecified"},
		{"http://0.1.2.3/", "unspecified"},
		{"http://169.254.169.254/latest/meta-data", "metadata"},
		{"http://168.63.129.16/", "metadata"},
		{"http://100.100.100.200/", "metadata"},
		{"http://192.0.0.192/", "metadata"},
		{"http://224.0.0.1/", "multicast"},
		{"http://239.255.255.250/", "multicast"},
		{"http://255.255.255.255/", "reserved"},
		{"http://10.9.8.7/", "this host"},
		{"http://[::]/", "unspecified"},
		{"http://[::1]/", "loopback"},
		{"http://[::7f00:1]/", "reserved"},
		{"http://[::ffff:127.0.0.1]/", "loopback"},
		{"http://[::ffff:a9fe:a9fe]/", "link-local"},
		{"http://[::ffff:10.9.8.7]/", "this host"},
		{"http://[fe80::1]/", "link-local"},
		{"http://[fe80::1%25eth0]/", "zone"},
		{"http://[ff02::1]/", "multicast"},
		{"http://[fd00:ec2::254]/", "metadata"},
		{"http://[fd20:ce::254]/", "metadata"},
		{"http://[fd00:42::42]/", "metadata"},
		{"http://[2001:db8::7]/", "this host"},
		{"http://[64:ff9b::127.0.0.1]/", "loopback"},
		{"http://[64:ff9b::a9fe:a9fe]/", "link-local"},
		{"http://[64:ff9b::10.9.8.7]/", "this host"},
		{"http://[64:ff9b::127.0.0.2]/", ""},
		{"http://[64:ff9b::8.8.8.8]/", ""},
		{"http://[64:ff9b:1::8.8.8.8]/", "NAT64"},
		{"http://[::ffff:0:7f00:1]/", "loopback"},
		{"http://[2002:7f00:1::]/", "loopback"},
		{"http://[2002:808:808::1]/", ""},
		{"http://[2001::1]/", "Teredo"},

		{"http://weir/function/f", ""},
		{"http://WEIR:8080/async-function/f.ns/x?y", ""},
		{"https://weir.apps.svc/function/f/", ""},
		{"http://127.0.0.1:8080/function/f", ""},
		{"http://[::1]:8080/function/f", ""},
		{"http://127.0.0.1:8081/function/f", "loopback"},
		{"http://weir/", "path /function/NAME"},
		{"http://weir/system/functions", "path /function/NAME"},
		{"http://weir/function", "path /function/NAME"},
		{"http://weir/function/", "expected NAME"},
		{"http://weir/function/F", "expected NAME"},
		{"http://weir/function/../system/functions", "expected NAME"},
	} {
		err := c.CheckURL(row.url, nil)
		switch {
		case row.want == "" && err != nil:
			t.Errorf("%s: %v", row.url, err)
		case row.want != "" && err == nil:
			t.Errorf("%s: got no error, want %q", row.url, row.want)
		case row.want != "" && !strings.Contains(err.Error(), row.want):
			t.Errorf("%s: got %v, want %q", row.url, err, row.want)
		}
		if err != nil && errors.Is(err, ErrRefused) != strings.Contains(err.Error(), "WEIR_CALLBACK_ALLOW") {
			t.Errorf("%s: got %v, WEIR_CALLBACK_ALLOW must be named only for refused addresses", row.url, err)
		}
		if err != nil && strings.Contains(err.Error(), ":sec") {
			t.Errorf("%s: got a password in %v", row.url, err)
		}
		if err != nil && strings.Contains(err.Error(), "secret") && !strings.Contains(err.Error(), "carry a secret") {
			t.Errorf("%s: got a password in %v", row.url, err)
		}
	}
}

func TestDenyPrivate(t *testing.T) {
	c := newTestClient(t, Config{DenyPrivate: true, Allow: []string{"10.5.0.0/16", "receiver.apps"}, Own: []string{"weir"}, Namespace: "apps"})
	for addr, want := range map[string]bool{
		"10.1.2.3": false, "172.16.0.1": false, "172.31.255.255": false, "192.168.4.5": false, "100.64.0.1": false, "100.127.255.255": false,
		"198.18.0.1": false, "fd12:3456::1": false, "fc00::1": false, "fec0::1": false, "::ffff:10.1.2.3": false, "64:ff9b::10.1.2.3": false,
		"2002:a01:203::": false, "127.0.0.1": false, "169.254.169.254": false, "0.0.0.0": false,
		"10.5.6.7": true, "::ffff:10.5.6.7": true, "8.8.8.8": true, "172.32.0.1": true, "100.128.0.1": true, "2001:db8::8": true,
	} {
		if err := c.guard.check(netip.MustParseAddr(addr), false); (err == nil) != want || err != nil && !errors.Is(err, ErrRefused) {
			t.Errorf("%s: got %v, want allowed: %t", addr, err, want)
		}
	}
	for url, want := range map[string]bool{"http://10.1.2.3/": false, "http://weir/function/f": true, "http://receiver.apps/": true} {
		if err := c.CheckURL(url, nil); (err == nil) != want {
			t.Errorf("%s: got %v, want allowed: %t", url, err, want)
		}
	}
}

func TestWithoutSecrets(t *testing.T) {
	for url, want := range map[string]string{
		"https://receiver.example:8443/a%2Fb?key=secret#secret": "https://receiver.example:8443/a%2Fb",
		"http://user:secret@receiver.example/":                  "http://receiver.example/",
		"http://receiver.example?secret":                        "http://receiver.example",
		"http://user:sec/ret@receiver.example/":                 "",
	} {
		if got := WithoutSecrets(url); got != want {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

func TestParseOwnCallback(t *testing.T) {
	c := newTestClient(t, Config{Own: []string{"weir"}, Namespace: "apps"})
	for url, want := range map[string]Receiver{
		"http://weir/function/f":                    {Ref: function.Ref{Name: "f", Namespace: "apps"}, Path: "/"},
		"http://weir/function/f/":                   {Ref: function.Ref{Name: "f", Namespace: "apps"}, Path: "/"},
		"http://weir/function/f?x=%2F":              {Ref: function.Ref{Name: "f", Namespace: "apps"}, Path: "/?x=%2F"},
		"http://weir:1/async-function/f.o/a%2Fb//?": {Ref: function.Ref{Name: "f", Namespace: "o"}, Path: "/a%2Fb//?", async: true},
	} {
		got, err := c.parseReceiver(url)
		if err != nil {
			t.Errorf("%s: %v", url, err)
		} else if !got.Own || got.Ref != want.Ref || got.Path != want.Path || got.async != want.async || got.Key != want.Ref.String() {
			t.Errorf("%s: got %+v, want %+v", url, got, want)
		}
	}
}

func TestInvalidCallbackConfig(t *testing.T) {
	for _, cfg := range []Config{
		{Allow: []string{"10.0.0.0/33"}}, {Allow: []string{"http://x/"}}, {Allow: []string{""}}, {Allow: []string{"*"}}, {Allow: []string{"fe80::1%eth0"}},
		{Own: []string{"http://weir"}}, {Own: []string{"weir:x"}}, {Own: []string{"weir:0"}}, {Own: []string{""}}, {Own: []string{"127.1"}},
	} {
		_, err := NewClient(cfg, nil)
		if err == nil || !strings.Contains(err.Error(), "expected") {
			t.Errorf("%+v: got %v", cfg, err)
		}
	}
}

// The error is temporary, not ErrRefused.
func TestAddressIsNotAllowedIfOwnAddressesAreUnknown(t *testing.T) {
	c := newTestClient(t, Config{})
	c.guard.local = func() ([]net.Addr, error) { return nil, errors.New("no netlink") }
	if err := c.guard.check(netip.MustParseAddr("10.1.2.3"), false); err == nil || errors.Is(err, ErrRefused) {
		t.Errorf("got %v", err)
	}
}

// A proxy would connect to addresses that are not allowed.
func TestCallbackUsesNoProxy(t *testing.T) {
	if newTestClient(t, Config{}).transport(false).Proxy != nil {
		t.Error("callbacks go through a proxy")
	}
}

func FuzzCheckCallback(f *testing.F) {
	for _, url := range []string{"http://a.example/", "https://[::1]:1/x", "http://weir/function/f?x", "http://127.1/", "http://u:p@h/", "http://[fe80::1%25a]/", "http://h:00080/"} {
		f.Add(url)
	}
	c := newTestClient(f, Config{Own: []string{"weir"}, Namespace: "fn"})
	f.Fuzz(func(t *testing.T, url string) {
		r, err := c.parseReceiver(url)
		if err != nil {
			if len(err.Error()) > 1000 {
				t.Errorf("got an error of %d bytes, want at most 1000", len(err.Error()))
			}
			return
		}
		if r.url.User != nil || r.url.Hostname() == "" || r.url.Scheme != "http" && r.url.Scheme != "https" {
			t.Errorf("%q: got URL %+v", url, r.url)
		}
		again, err := c.parseReceiver(r.url.String())
		if err != nil || again.Key != r.Key || again.Own != r.Own || again.Path != r.Path {
			t.Errorf("%q: got %+v, but %q: got %+v, %v", url, r, r.url, again, err)
		}
		host, _, err := net.SplitHostPort(r.Key)
		if !r.Own && (err != nil || host != canonicalHost(host)) {
			t.Errorf("%q: got key %q", url, r.Key)
		}
	})
}
