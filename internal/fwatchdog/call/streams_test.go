package call

import (
	"net/http"
	"testing"
)

func TestMCPListenIsEndless(t *testing.T) {
	for method, want := range map[string]bool{"subscriptions/listen": true, "tools/call": false} {
		r := &http.Request{Method: "POST", Header: http.Header{"Mcp-Method": {method}}}
		if got := isEndlessStream(r, http.Header{"Content-Type": {"text/event-stream"}}); got != want {
			t.Errorf("%s is endless: %t", method, got)
		}
	}
}
