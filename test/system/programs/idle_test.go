package programs_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// What an idle server does by itself, and for health checks, must not count as work.
func TestIdleServersSleepOnTime(t *testing.T) {
	const idle = 6 * time.Second
	for name := range realServers {
		t.Run(name, func(t *testing.T) {
			w := serveReal(t, name, "handler_idle_timeout="+idle.String())
			get := func(agent string) {
				request, _ := http.NewRequest(http.MethodGet, w.URL, nil)
				request.Header.Set("User-Agent", agent)
				response, err := http.DefaultClient.Do(request)
				if err != nil || response.StatusCode != http.StatusOK {
					t.Fatalf("GET as %s: %v, %v", agent, response, err)
				}
				_, _ = io.Copy(io.Discard, response.Body)
				response.Body.Close()
			}
			get("a visitor")
			used, checked := time.Now(), time.Time{}
			programtest.Eventually(t, "it is stopped", func() bool {
				if time.Since(checked) > time.Second {
					get("kube-probe/1.34")
					checked = time.Now()
				}
				return strings.Contains(w.Log.String(), "stopping the handler")
			})
			took := time.Since(used)
			if t.Logf("stopped after %v", took); took > idle+time.Second {
				t.Errorf("it was stopped %v after its last request, want %v", took, idle)
			}
		})
	}
}
