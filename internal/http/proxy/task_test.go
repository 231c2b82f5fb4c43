package proxy

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/http/httpserver/httpservertest"
	"github.com/weir-run/weir/test/support/programtest"
)

// TestDeadlineAfterGoroutine: a connection that an ordinary goroutine has just used, as for an asynchronous
// call, loses its deadlines on the way to an event loop.
func TestDeadlineAfterGoroutine(t *testing.T) {
	t.Parallel()
	p := newProxy(t, rawUpstream(t, func(_ net.Conn, br *bufio.Reader) { io.Copy(io.Discard, br) }))
	p.addIdle(t).setCoarseDeadline(time.Now(), time.Second, time.Time{})
	result := make(chan error, 1)
	front := httpservertest.Start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		result <- p.Serve(w, r, time.Now().Add(3*maxClientWatchDelay), time.Time{})
	}))
	defer front.Close()
	client := http.Client{Timeout: programtest.WaitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get(front.URL)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if err := <-result; err != context.DeadlineExceeded {
		t.Errorf("got %v", err)
	}
}
