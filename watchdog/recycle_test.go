package watchdog

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
)

// TestRecyclingSparesInprocHandlers runs a watchdog that recycles requests in front of one whose handler
// keeps them, in the same process.
func TestRecyclingSparesInprocHandlers(t *testing.T) {
	t.Parallel()
	var kept sync.Map
	inproc := startInproc(t, func(w http.ResponseWriter, r *http.Request) {
		kept.Store(r.RequestURI, r)
		w.Header()["X-Echo"] = r.Header["Cookie"]
		fmt.Fprint(w, r.RequestURI, r.Header["Cookie"])
	})
	cfg, err := FromEnv([]string{"port=0", "metrics_port=0", "healthcheck_interval=0", "TMPDIR=" + t.TempDir(), "upstream_url=" + inproc.url}, ModeHTTP)
	if err != nil {
		t.Fatal(err)
	}
	front := start(t, cfg)
	var clients sync.WaitGroup
	for client := range 2 {
		clients.Go(func() {
			for i := range 200 {
				path, header, cookie := fmt.Sprint("/", client, "/", i), []string(nil), ""
				if i%2 == 0 {
					header, cookie = []string{"Cookie", path}, path
				}
				if resp, body := get(t, front.url+path, header...); body != path+"["+cookie+"]" || resp.Header.Get("X-Echo") != cookie {
					t.Errorf("%s: got %v, %q", path, resp.Header, body)
					return
				}
			}
		})
	}
	clients.Wait()
	for path, r := range kept.Range {
		if r := r.(*http.Request); r.URL == nil || r.URL.Path != path || r.Header.Get("User-Agent") == "" {
			t.Fatalf("the request for %s has become %+v", path, r)
		}
	}
}
