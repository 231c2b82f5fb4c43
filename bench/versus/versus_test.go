package main

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestBounds(t *testing.T) {
	peer := result{p50: 1, p99: 20, podSeconds: 100}
	for want, weir := range map[string]result{
		"":                             {1.5, 22, 100, 0},
		"p50 p99 pod-seconds failures": {1.6, 22.1, 101, 1},
	} {
		if got := strings.Join(misses(weir, peer), " "); got != want {
			t.Errorf("%v misses %q, want %q", weir, got, want)
		}
	}
}

func TestMedianHidesNoFailure(t *testing.T) {
	got := summarize([]result{{1, 9, 20, 0}, {3, 5, 10, 1}, {2, 4, 90, 0}})
	if want := (result{2, 5, 20, 1}); got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCallsDoNotWaitForEachOther(t *testing.T) {
	l := load{calls: []call{{0, 0}, {0, time.Millisecond}, {0, 0}}}
	var arrived sync.WaitGroup
	arrived.Add(len(l.calls))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		arrived.Done()
		arrived.Wait()
		if r.Host == "f.example" && r.RequestURI == "/f?ms=0" {
			io.Copy(w, r.Body)
		}
	}))
	defer server.Close()
	o := options{peer: server.URL + "/{}", headers: map[string]string{"host": "{}.example"}}
	_, peer := o.targets(&trial{function: "f"}, nil)
	if got := peer.replay(l, time.Now()); got.failed != 1 {
		t.Errorf("got %v, want one failure, for the empty response", got)
	}
}

func TestPodsCountUntilTheyAreGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		system := target{pods: func() int { return max(0, 2-int(time.Since(begin).Minutes())) }}
		if got, err := system.measure(load{}, begin); err != nil || got.podSeconds < 179 || got.podSeconds > 181 {
			t.Errorf("got %v, %v; want 180 pod-seconds", got, err)
		}
		if _, err := system.measure(load{}, time.Now()); !errors.Is(err, errNoPods) {
			t.Errorf("without pods: %v", err)
		}
	})
}
