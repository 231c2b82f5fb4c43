package main_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

//test:slow
func TestCutCallbackIsLoggedAndShown(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	p := startAsync(t, "functions:\n  f: {fprocess: head -c 1024}\n  more: {fprocess: head -c 1025 /dev/zero}\n  huge: {fprocess: head -c 3000000 /dev/zero}\n",
		"WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_CALLBACK_MAX_BODY=1Ki")
	c := newTerminal(t, p.Dir)
	show := func(name string, patterns ...string) string {
		t.Helper()
		id := p.submitAccepted(name, strings.Repeat("x", 1024), "X-Callback-Url: "+receiver.URL)
		p.waitEnded(id)
		return c.run("calls show "+id, 0, patterns...)
	}
	if out := show("f"); strings.Contains(out, "Callback cut") {
		t.Errorf("the callback is complete, but:\n%s", out)
	}
	show("more", `^Callback cut: .*first 1024 of 1025 bytes; raise WEIR_CALLBACK_MAX_BODY`)
	p.WaitLog("first 1024 of 1025 bytes; raise WEIR_CALLBACK_MAX_BODY")

	p.stopGracefully()
	p.Env = append(p.Env, "WEIR_CALLBACK_MAX_BODY=8Mi")
	p.Launch().Ready()
	p.waitStore()
	show("huge", `^Callback cut: .* of 3000000 bytes; .*raise WEIR_ASYNC_MAX_BODY`)
}
