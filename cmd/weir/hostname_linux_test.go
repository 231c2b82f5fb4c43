package main_test

import (
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestAnyHostName: Linux accepts any 64 bytes as the name of a host.
//
//test:slow
func TestAnyHostName(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"büro-pc", "b\xfcro-pc", "my host", "(none)", "", strings.Repeat("a", 64), "1234", "a:80"} {
		t.Run(strconv.Quote(name), func(t *testing.T) {
			t.Parallel()
			c, stack := startCollector(t), "functions:\n"+function(t, "f", nil, scaledToZero)
			programtest.SetHostName(t, name)
			p := startAsync(t, stack, "OTEL_EXPORTER_OTLP_ENDPOINT="+c.url)
			p.get("/function/f", traceparent(coldTrace)).check(t, http.StatusOK)
			if call := p.waitEnded(p.submitAccepted("f", "")); call.State != storage.StateSucceeded {
				t.Errorf("asynchronous call: %+v", call)
			}
			p.Signal(syscall.SIGTERM) // exports the remaining spans
			p.Wait()
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.tree(coldTrace, clientSpan) == "" {
				t.Error("the request has no spans")
			}
		})
	}
}

// TestCallbackToHostName: a callback to weir under the name of its host is a call of a function.
//
//test:slow
func TestCallbackToHostName(t *testing.T) {
	t.Parallel()
	programtest.SetHostName(t, "My-PC.localhost")
	p := startAsync(t, "functions:\n"+function(t, "f", nil, scaledToZero))
	_, port, _ := net.SplitHostPort(p.Addr)
	id := p.submitAccepted("f", "", "X-Callback-Url: http://my-pc.localhost:"+port+"/function/f")
	p.waitCall(id, "has submitted its callback as a call", func(c storage.Call) bool { return c.Callback != nil && c.Callback.Call != "" })
}
