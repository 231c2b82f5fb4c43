package main_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestPersonPassesABatch: the requests wait in weir, because the pod has no queue.
func TestPersonPassesABatch(t *testing.T) {
	t.Parallel()
	const batch = 5
	p := startLocal(t, "functions:\n"+function(t, "f", []string{"max_inflight: 1", "light_requests: /next", "fair_queue: Authorization"}, []string{`weir/max: "1"`}))
	p.get("/function/f").check(t, http.StatusOK)
	done := make(chan string, batch+1)
	send := func(path, key string) {
		_, _ = p.do("GET", "/function/f"+path, nil, "Authorization: Bearer "+key)
		done <- key
	}
	endStream := func() {
		for range 3 {
			p.get("/function/f/next").check(t, http.StatusOK)
		}
	}
	for range batch {
		go send("/sse", "key-of-batch")
	}
	programtest.Eventually(t, "the batch has arrived", func() bool { return p.inFlight("f") == batch })
	go send("/", "key-of-person")
	programtest.Eventually(t, "the person waits", func() bool { return p.inFlight("f") == batch+1 })
	endStream()
	programtest.Eventually(t, "the person is served after one request of the batch", func() bool { return len(done) == 2 })
	for range batch - 1 {
		endStream()
	}
	if strings.Contains(p.Log.String(), "key-of-") {
		t.Error("the log has a client's key")
	}
}
