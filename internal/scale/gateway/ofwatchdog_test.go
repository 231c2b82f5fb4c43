package gateway

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	limiter "github.com/openfaas/faas-middleware/concurrency-limiter"

	"github.com/weir-run/weir/internal/base/contract"
)

// TestOfWatchdogRejectsNothing sends requests to the limiter of OpenFaaS's of-watchdog. It
// rejects a request that arrives before the handler has finished an earlier one. None
// of its rejections may reach a client.
func TestOfWatchdogRejectsNothing(t *testing.T) {
	t.Parallel()
	const maxInflight = 2
	text := strings.Repeat("x", 100_000)
	s := newServerFixture(t, nil)
	for name, c := range map[string]struct {
		method  string
		respond func(w http.ResponseWriter)
	}{
		"short":   {http.MethodPost, func(w http.ResponseWriter) { _, _ = io.WriteString(w, "ok") }},
		"chunked": {http.MethodPost, func(w http.ResponseWriter) { _, _ = io.WriteString(w, text) }},
		// The response is complete before the handler returns, so the next request must use the
		// same connection.
		"with-length": {http.MethodGet, func(w http.ResponseWriter) {
			w.Header().Set("Content-Length", "100000")
			_, _ = io.WriteString(w, text)
		}},
	} {
		mux := http.NewServeMux()
		mux.Handle("/", limiter.NewConcurrencyLimiter(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { c.respond(w) }), maxInflight))
		mux.HandleFunc(contract.ReadyPath, func(http.ResponseWriter, *http.Request) {}) // not limited
		pod := noWatchdogPod(t, name, mux)
		pod.MaxInflight = maxInflight
		s.start(name, pod)
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				for range 20 {
					var body io.Reader
					if c.method == http.MethodPost {
						body = strings.NewReader("hello")
					}
					r, err := s.send(c.method, "/"+name, body)
					if err != nil || r.code != http.StatusOK {
						t.Errorf("%s: %v %d %.100s", name, err, r.code, r.body)
						return
					}
				}
			})
		}
		all.Wait()
	}
}
