package health_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/test/support/programtest"
)

var states = []health.State{health.Starting, health.Serving, health.Draining, health.Dead}

// in returns a Health in state s.
func in(s health.State) *health.Health {
	h := health.New()
	h.Set(s)
	return h
}

func request(t *testing.T, h http.Handler, method string) (*http.Response, string) {
	t.Helper()
	server := httptest.NewServer(h)
	defer server.Close()
	req, err := http.NewRequestWithContext(t.Context(), method, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := server.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = res.Body.Close() }()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res, string(body)
}

func TestStateNeverGoesBack(t *testing.T) {
	for _, from := range states {
		for _, to := range states {
			h := in(from)
			h.Set(to)
			if got, want := h.State(), max(from, to); got != want {
				t.Errorf("%v, then %v: %v", from, to, got)
			}
		}
	}
}

func TestConcurrentSet(t *testing.T) {
	for range programtest.Rounds(300, 1000, 100_000) {
		h := health.New()
		var all sync.WaitGroup
		for _, s := range states {
			all.Go(func() { h.Set(s) })
		}
		all.Go(func() {
			var seen []health.State
			for range 100 {
				seen = append(seen, h.State())
			}
			if !slices.IsSorted(seen) {
				t.Errorf("the states were %v", seen)
			}
		})
		all.Wait()
		if h.State() != health.Dead {
			t.Fatalf("the last state is %v", h.State())
		}
	}
}

func TestProbes(t *testing.T) {
	stuck := func() string { return "stuck" }
	full := func(*http.Request) (int, string) { return 429, "at the limit" }
	ready := func(*http.Request) (int, string) { return 200, "" }
	for name, c := range map[string]struct {
		h      http.Handler
		status int
		body   string
	}{
		"live/starting":        {in(health.Starting).Live(nil), 200, "OK"},
		"live/starting, stuck": {in(health.Starting).Live(stuck), 200, "OK"},
		"live/serving":         {in(health.Serving).Live(nil), 200, "OK"},
		"live/serving, stuck":  {in(health.Serving).Live(stuck), 503, "stuck"},
		"live/draining":        {in(health.Draining).Live(nil), 503, "draining"},
		"live/draining, stuck": {in(health.Draining).Live(stuck), 503, "draining"},
		"live/dead":            {in(health.Dead).Live(nil), 503, "dead"},

		"ready/starting":        {in(health.Starting).Ready(ready), 503, "starting"},
		"ready/serving":         {in(health.Serving).Ready(nil), 200, "OK"},
		"ready/serving, ready":  {in(health.Serving).Ready(ready), 200, "OK"},
		"ready/serving, full":   {in(health.Serving).Ready(full), 429, "at the limit"},
		"ready/draining":        {in(health.Draining).Ready(nil), 503, "draining"},
		"ready/draining, full":  {in(health.Draining).Ready(full), 503, "draining"},
		"ready/dead, was ready": {in(health.Dead).Ready(ready), 503, "dead"},
	} {
		t.Run(name, func(t *testing.T) {
			get, body := request(t, c.h, http.MethodGet)
			if get.StatusCode != c.status || body != c.body {
				t.Errorf("GET: %d %q, want %d %q", get.StatusCode, body, c.status, c.body)
			}
			head, body := request(t, c.h, http.MethodHead)
			if head.StatusCode != c.status || body != "" {
				t.Errorf("HEAD: %d %q, want %d and no body", head.StatusCode, body, c.status)
			}
			for _, header := range []string{"Content-Type", "Content-Length", "Cache-Control"} {
				if g, h := get.Header.Get(header), head.Header.Get(header); g != h || g == "" {
					t.Errorf("%s: GET %q, HEAD %q", header, g, h)
				}
			}
		})
	}
}

func TestOtherMethodsAreNotAllowed(t *testing.T) {
	h := in(health.Serving)
	check := func(*http.Request) (int, string) {
		t.Error("the check was called")
		return 200, ""
	}
	for _, handler := range []http.Handler{h.Live(nil), h.Ready(check)} {
		for _, method := range []string{"POST", "PUT", "DELETE", "OPTIONS", "get"} {
			res, _ := request(t, handler, method)
			if res.StatusCode != 405 || !strings.Contains(res.Header.Get("Allow"), "GET, HEAD") {
				t.Errorf("%s: %d, Allow %q", method, res.StatusCode, res.Header.Get("Allow"))
			}
		}
	}
}

func TestCheckIsCalledOnlyWhileServing(t *testing.T) {
	for _, s := range states {
		called := false
		request(t, in(s).Ready(func(*http.Request) (int, string) {
			called = true
			return 200, ""
		}), http.MethodHead)
		if called != (s == health.Serving) {
			t.Errorf("%v: called %v", s, called)
		}
	}
}

func TestDrainThatBeginsDuringTheCheck(t *testing.T) {
	h := in(health.Serving)
	res, body := request(t, h.Ready(func(*http.Request) (int, string) {
		h.Set(health.Draining)
		return 200, ""
	}), http.MethodGet)
	if res.StatusCode != 503 || body != "draining" {
		t.Fatalf("%d %q", res.StatusCode, body)
	}
}

func TestStateNames(t *testing.T) {
	for s, want := range map[health.State]string{0: "starting", 1: "serving", 2: "draining", 3: "dead", 9: "state 9"} {
		if s.String() != want {
			t.Errorf("State(%d) is %q, want %q", int(s), s, want)
		}
	}
}

func BenchmarkLive(b *testing.B) {
	h := health.New()
	req := httptest.NewRequest(http.MethodGet, "/", nil)
	b.ReportAllocs()
	for b.Loop() {
		h.Live(nil).ServeHTTP(httptest.NewRecorder(), req)
	}
}
