package main_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestQueuedCallOfSlimFaasFollowsARedirect(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n"+function(t, "shop", nil, []string{`SlimFaas/Function: "true"`, `SlimFaas/Configuration: "{}"`}))
	p.WaitLog("weir ignores the annotation SlimFaas/Configuration")

	// The handler redirects a path with two slashes to the one without.
	call := p.waitEnded(p.submitAccepted("shop//orders", "tea"))
	if want := "POST /orders 3 " + hashOf("tea") + "\n"; call.State != storage.StateSucceeded || string(call.Result.Body) != want {
		t.Errorf("got %+v with %+v, want the result %q", call, call.Result, want)
	}

	id, accepted, err := p.submit(http.MethodPost, "shop//dump", "")
	if err != nil {
		t.Fatal(err)
	}
	want := "Slimfaas-Element-Id: " + accepted.Header.Get("SlimFaas-Element-Id") + "\r\n"
	if header := string(p.waitEnded(id).Result.Body); !strings.Contains(header, want) {
		t.Errorf("the handler got %q, want %q", header, want)
	}
}
