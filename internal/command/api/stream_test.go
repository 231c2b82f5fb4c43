package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
)

// nextEvent returns the data of the next event of a stream.
func nextEvent(t *testing.T, s *bufio.Scanner) string {
	t.Helper()
	var lines []string
	for s.Scan() {
		if s.Text() == "" {
			break
		}
		lines = append(lines, s.Text())
	}
	if len(lines) == 1 && strings.HasPrefix(lines[0], ":") { // a comment
		return nextEvent(t, s)
	}
	if len(lines) != 2 || lines[0] != "event: state" || !strings.HasPrefix(lines[1], "data: ") {
		t.Fatalf("not an event: %q, %v", lines, s.Err())
	}
	return strings.TrimPrefix(lines[1], "data: ")
}

// numberReady returns the NumberReady of a function in an event, or -1.
func numberReady(t *testing.T, event, name string) int {
	t.Helper()
	var state struct{ Functions []functionReadiness }
	if err := json.Unmarshal([]byte(event), &state); err != nil {
		t.Fatalf("%v: %s", err, event)
	}
	for _, f := range state.Functions {
		if f.Name == name {
			return f.Ready
		}
	}
	return -1
}

//test:slow
func TestStatusStream(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	server := httptest.NewServer(a.handler)
	defer server.Close()
	resp, err := server.Client().Get(server.URL + "/status-functions-stream")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" || resp.Header.Get("X-Accel-Buffering") != "no" {
		t.Fatalf("%d %v", resp.StatusCode, resp.Header)
	}
	s := bufio.NewScanner(resp.Body)
	first := nextEvent(t, s)
	if numberReady(t, first, "echo") != 1 || numberReady(t, first, "asleep") != 0 || numberReady(t, first, "echo.far") != 1 || numberReady(t, first, "new") != -1 {
		t.Errorf("first event: %s", first)
	}
	added := function.Ref{Name: "new", Namespace: "fn"}
	a.put(added, true)
	for numberReady(t, nextEvent(t, s), "new") != 1 {
	}
	a.fleet.Delete(added)
	for numberReady(t, nextEvent(t, s), "new") != -1 {
	}
	a.Drain() // ends the stream
	for s.Scan() {
	}
	if err := s.Err(); err != nil {
		t.Errorf("at the end of the stream: %v", err)
	}
}

// streamRecorder is a ResponseWriter that records each write, and returns err.
type streamRecorder struct {
	mu     sync.Mutex
	header http.Header
	writes []string
	err    error
}

func (r *streamRecorder) Header() http.Header { return r.header }
func (r *streamRecorder) WriteHeader(int)     {}
func (r *streamRecorder) Flush()              {}
func (r *streamRecorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writes = append(r.writes, string(b))
	return len(b), r.err
}

func (r *streamRecorder) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	writes := r.writes
	r.writes = nil
	return writes
}

// TestStatusStreamInterval: many changes within minEventInterval are one event.
func TestStatusStreamInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, f := newAPI(t, nil)
		handler := a
		ctx, leave := context.WithCancel(t.Context())
		clients := []*streamRecorder{{header: http.Header{}}, {header: http.Header{}}}
		var all sync.WaitGroup
		for _, c := range clients {
			r := httptest.NewRequestWithContext(ctx, "GET", "/status-functions-stream", nil)
			all.Go(func() { handler.ServeHTTP(c, r) })
		}
		synctest.Wait()
		for i := range 1000 {
			f.Put(fleettest.NewFunction("a", i, 0))
			synctest.Wait()
		}
		synctest.Sleep(3 * minEventInterval)
		for _, c := range clients {
			got := c.take()
			if len(got) < 2 || len(got) > 4 || !strings.Contains(got[len(got)-1], `"numberRequested":999`) {
				t.Errorf("%d events, the last %s", len(got), got[len(got)-1])
			}
		}
		f.Put(fleettest.NewFunction("a", 999, 0)) // changes nothing
		time.Sleep(2 * minEventInterval)
		if got := clients[0].take(); len(got) != 0 {
			t.Errorf("after no change: %q", got)
		}
		synctest.Sleep(keepAliveInterval + time.Second)
		if got := clients[0].take(); len(got) != 1 || !strings.HasPrefix(got[0], ":") {
			t.Errorf("after keepAliveInterval: %q", got)
		}
		leave()
		all.Wait()
	})
}

// TestStatusEventIsShared: an event is created once for all streams.
func TestStatusEventIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, f := newAPI(t, nil)
		feed := a.feedFor(Scope{}, nil)
		first, changed := feed.currentEvent()
		f.Put(fleettest.NewFunction("a", 1, 0))
		second, sameChanged := a.feedFor(Scope{}, nil).currentEvent()
		if &second[0] != &first[0] || sameChanged != changed {
			t.Error("a new event was created within streamInterval")
		}
		select {
		case <-changed:
		default:
			t.Error("the channel of an old event is not closed")
		}
		time.Sleep(minEventInterval)
		if event, _ := feed.currentEvent(); !strings.Contains(string(event), `"numberRequested":1`) {
			t.Errorf("after streamInterval: %s", event)
		}
	})
}

func TestStatusStreamsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newAPI(t, nil)
		handler := a
		request := func(ctx context.Context) *http.Request {
			return httptest.NewRequestWithContext(ctx, "GET", "/status-functions-stream", nil)
		}
		broken := &streamRecorder{header: http.Header{}, err: errors.New("disconnected")}
		handler.ServeHTTP(broken, request(t.Context()))
		if got := broken.take(); len(got) != 1 {
			t.Errorf("%d writes, the first of which failed", len(got))
		}

		// Their number is limited.
		ctx, leave := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for range maxEventStreams {
			all.Go(func() { handler.ServeHTTP(&streamRecorder{header: http.Header{}}, request(ctx)) })
		}
		synctest.Wait()
		rec := httptest.NewRecorder()
		handler.ServeHTTP(rec, request(t.Context()))
		if rec.Code != 503 || rec.Header().Get("Retry-After") == "" {
			t.Errorf("one stream too many: %d", rec.Code)
		}
		leave()
		all.Wait()
		rec = httptest.NewRecorder()
		handler.ServeHTTP(rec, request(ctx))
		if rec.Code != 200 {
			t.Errorf("after the other streams have ended: %d", rec.Code)
		}

		// Close ends them.
		all.Go(func() { handler.ServeHTTP(&streamRecorder{header: http.Header{}}, request(t.Context())) })
		synctest.Wait()
		_ = a.gateway.Close()
		all.Wait()
	})
}
