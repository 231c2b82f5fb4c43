package httpserver

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// TestRecycledRequestsStartEmpty compares the responses with those of a server that recycles nothing.
func TestRecycledRequestsStartEmpty(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	seen, reused := map[*http.Request]bool{}, 0
	describe := func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/lines" {
			UseRawHeader(w, -1).Add("Date", "then")
		}
		w.Header().Add("Seen", fmt.Sprint(r.Header, r.URL, r.Close, r.Context().Err()))
		echo(w, r)
	}
	_, plain := startServer(t, describe)
	_, recycling := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		if seen[r] {
			reused++
		}
		seen[r] = true
		mu.Unlock()
		describe(w, r)
		AllowRequestReuse(w)
	})
	requests := []string{
		"GET /lines?a HTTP/1.1\r\nHost: a\r\nX: 1\r\nX: 2\r\nCookie: secret\r\n\r\n",
		"POST /trailer HTTP/1.1\r\nHost: b\r\nTransfer-Encoding: chunked\r\nTrailer: T\r\n\r\n1\r\na\r\n0\r\nT: t\r\n\r\n",
		"GET /html HTTP/1.1\r\nHost: c\r\n\r\n",
		"PUT /long-length HTTP/1.1\r\nHost: d\r\nContent-Length: 2\r\nX: 3\r\n\r\nbc",
		"GET /%41 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
		"GET /status/204 HTTP/1.1\r\nHost: e\r\n" + strings.Repeat("X: y\r\n", 2*maxRecycledFields) + "\r\n",
	}
	var clients sync.WaitGroup
	for i, first := range requests {
		data := strings.Repeat(first+strings.Join(requests[i:], ""), 10) + "GET /close HTTP/1.1\r\nHost: f\r\n\r\n"
		clients.Go(func() {
			if got, want := exchange(t, recycling, data), exchange(t, plain, data); got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
	clients.Wait()
	if mu.Lock(); reused == 0 {
		t.Error("no request was recycled")
	}
}

// TestKeptRequestsStayIntact: a handler may keep its request, unless it calls AllowRequestReuse and that succeeds.
func TestKeptRequestsStayIntact(t *testing.T) {
	t.Parallel()
	const rounds = 50
	kept := make(chan *http.Request, 2*rounds)
	_, addr := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/recycle":
			AllowRequestReuse(w)
		case "/await":
			if r.Context().Done(); AllowRequestReuse(w) {
				t.Error("Recycle has succeeded although somebody waits for the context")
			}
			kept <- r
		case "/keep":
			kept <- r
		}
		io.WriteString(w, "ok")
	})
	var data strings.Builder
	for range rounds {
		for _, path := range []string{"/recycle", "/await", "/keep"} {
			fmt.Fprintf(&data, "GET %s HTTP/1.1\r\nHost: a\r\nX: %[1]s\r\n\r\n", path)
		}
	}
	exchange(t, addr, data.String()+"GET / HTTP/1.0\r\n\r\n")
	for i := range 2 * rounds {
		if r, want := <-kept, []string{"/await", "/keep"}[i%2]; r.RequestURI != want || r.URL.Path != want || r.Header.Get("X") != want {
			t.Fatalf("request %d has become %+v", i, r)
		}
	}
}
