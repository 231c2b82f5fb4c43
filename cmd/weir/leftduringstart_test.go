package main_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
)

//test:slow
func TestClientThatLeavesDuringAStartIsReported(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions: {shop: {fprocess: sleep 600, environment: {mode: http}}}\n") // it never listens
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, p.URL+"/function/shop/hook?token=secret", strings.NewReader("paid"))
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		if response, err := http.DefaultClient.Do(r); err == nil {
			_ = response.Body.Close()
		}
	}()
	p.Until("the request waits", func() bool { return p.inFlight("shop") == 1 })
	leave()

	p.WaitLog("a client left while the function was starting")
	p.Until("the request is counted", func() bool {
		return strings.Contains(p.get("/system/function/shop").text, `"leftDuringStart":1,`)
	})
	newTerminal(t, p.Dir).run("status shop", 0, `^Not run: +1 request whose client left during a start, last .* ago; .*/async-function/shop$`)
}
