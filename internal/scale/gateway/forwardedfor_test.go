package gateway

import (
	"net/http"
	"testing"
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
