package gateway

import (
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestWhoIsAStranger(t *testing.T) {
	access := &function.Access{Hashes: []string{function.HashKey("right")}}
	isStranger := func(peer, header string, credentials ...string) bool {
		return Identify(&http.Request{RemoteAddr: peer, Header: http.Header{header: {""}}}, credentials, access).IsStranger()
	}
	for peer, want := range map[string]bool{
		"127.0.0.1:1": false, "[::1]:1": false, "10.1.2.3:1": false, "[::ffff:192.168.0.2]:1": false, "[fd00::2]:1": false, "[fe80::2%eth0]:1": false,
		"203.0.113.9:1": true, "[2001:db8::2]:1": true, "": true,
	} {
		if got := isStranger(peer, "X-Forwarded-Proto"); got != want {
			t.Errorf("%q: got %v, want %v", peer, got, want)
		}
	}
	for _, header := range []string{"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Prefix", "Forwarded", "X-Real-Ip", "Via"} {
		for credential, want := range map[string]bool{function.HashKey("wrong"): true, function.HashKey("right"): false, function.CallerWithPassword: false} {
			if got := isStranger("127.0.0.1:1", header, credential); got != want {
				t.Errorf("%s with %s: got %v, want %v", header, credential, got, want)
			}
		}
	}
}

func makePrivateByDefault(fn *function.Function) { fn.Spec.Access.Visibility.PrivateByDefault = true }

func TestStrangerDoesNotWakeAPrivateFunctionThroughItsService(t *testing.T) {
	t.Parallel()
	f := newPortFixture(t, function.ServicePort{}, makePrivateByDefault)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprintf("http://%s/", f.portAddr), nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-Forwarded-For", "203.0.113.9")
	r.Close = true
	response, err := (&http.Client{Timeout: programtest.WaitTimeout}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.StatusCode != http.StatusForbidden || f.WakeCount() > 0 {
		t.Errorf("got %s and %d wakes", response.Status, f.WakeCount())
	}
}

// publicConn is a connection whose peer claims a public address.
type publicConn struct{ net.Conn }

func (publicConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(203, 0, 113, 9), Port: 1} }

func TestStrangersConnectionDoesNotWakeAPrivateFunction(t *testing.T) {
	t.Parallel()
	f := newPortFixture(t, function.ServicePort{TCP: true}, makePrivateByDefault)
	if err := newTCPServer(f.g, f.fn.Ref, 0).forward(publicConn{}); err != nil || f.WakeCount() > 0 {
		t.Errorf("got %v and %d wakes", err, f.WakeCount())
	}
}
