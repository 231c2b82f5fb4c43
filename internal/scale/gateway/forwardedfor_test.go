package gateway

import (
	"net/http"
	"testing"

	"github.com/weir-run/weir/internal/http/proxy"
)

func TestOnlyAProxyOnThisMachineAddsNoHop(t *testing.T) {
	g := &Gateway{cfg: Config{ListenHost: "10.0.0.5"}}
	for peer, want := range map[string]string{
		"127.0.0.1:1": "192.0.2.1|127.0.0.1",
		"[::1]:1":     "192.0.2.1|::1",
		"10.0.0.5:1":  "192.0.2.1|10.0.0.5",
		"10.0.0.6:1":  "192.0.2.1, 10.0.0.6|",
	} {
		r := &http.Request{RemoteAddr: peer, Header: http.Header{"X-Forwarded-For": {"192.0.2.1"}, "X-Weir-Local-Proxy": {"forged"}}}
		stored := g.storedHeader(r, "/function/f")
		if got := stored.Get("X-Forwarded-For") + "|" + stored.Get("X-Weir-Local-Proxy"); got != want {
			t.Errorf("%s: got %q, want %q", peer, got, want)
		}
	}
}

func TestClientCannotClaimALocalProxy(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.start("f", noWatchdogPod(t, "f-0", functionHandler()))
	if got, _ := s.sendRequest("/f/request", "X-Weir-Local-Proxy", "forged"); got.Header["X-Weir-Local-Proxy"] != nil {
		t.Errorf("got %v", got.Header)
	}
}

func TestServiceOfAFunctionAddsNoHop(t *testing.T) {
	g := new(Gateway)
	for given, want := range map[string]string{
		"X-Forwarded-For": "192.0.2.1|10.0.0.6",
		"X-Real-Ip":       "|10.0.0.6", // a new X-Forwarded-For would take precedence
		"Other":           "10.0.0.6|",
	} {
		inv := &invocation{g: g, viaService: true, request: new(proxy.Request), r: &http.Request{RemoteAddr: "10.0.0.6:1", Header: http.Header{given: {"192.0.2.1"}}}}
		inv.setForwardedFor()
		sent := inv.r.Header.Clone()
		inv.request.Header.ApplyTo(sent)
		if got := sent.Get("X-Forwarded-For") + "|" + sent.Get("X-Weir-Local-Proxy"); got != want {
			t.Errorf("with %s: got %q, want %q", given, got, want)
		}
	}
}
