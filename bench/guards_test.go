package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestGuardBounds(t *testing.T) {
	for _, c := range []struct {
		with               outcome
		killedWithout, met bool
	}{
		{outcome{served: 1, rejected: 5}, true, true},
		{outcome{served: 6, kills: 1}, true, false},
		{outcome{rejected: 6}, true, false},
		{outcome{served: 99, rejected: 1}, false, true},
		{outcome{served: 98, rejected: 1, failed: 1}, false, false},
		{outcome{served: 100, kills: 1}, false, false},
	} {
		var r report
		if requireGuarded(&r, "row", c.with, c.killedWithout); r.notMet == c.met {
			t.Errorf("%+v: got %q", c, r.rows)
		}
	}
}

func TestOnlyCompleteResponsesAreServed(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/complete":
			_, _ = io.WriteString(w, "done\n")
		case "/rejected":
			w.Header().Set("X-Watchdog-Reject", "memory")
			fallthrough
		case "/ended":
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer s.Close()
	c := &caller{addr: s.Listener.Addr().String(), client: s.Client()}
	closedLoop(3, 8, "/complete", "/rejected", "/ended", "/empty")(t.Context(), c)
	if want := (outcome{served: 2, rejected: 2, failed: 4}); c.sum != want {
		t.Errorf("got %+v, want %+v", c.sum, want)
	}
}
