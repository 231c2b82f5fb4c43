package gateway

import (
	"context"
	"net/http"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestOnlyAClientThatLeavesDuringAStartIsCounted(t *testing.T) {
	t.Parallel()
	const request = "POST /function/f/hook HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\npaid"
	check := func(t *testing.T, s *serverFixture, want int) {
		t.Helper()
		programtest.Eventually(t, "the request has ended", func() bool { return s.demand("f").Failures.Requests == 1 })
		if got := s.demand("f").Failures; got.LeftDuringStart != want {
			t.Errorf("got %+v, want %d that left during a start", got, want)
		}
	}
	t.Run("during a start", func(t *testing.T) {
		s := newServerFixture(t, nil)
		s.put("f", 1)
		client := s.dial(request)
		s.awaitQueued("f", 1)
		_ = client.Close()
		check(t, s, 1)
	})
	t.Run("while it waits for a slot", func(t *testing.T) {
		s := newServerFixture(t, nil)
		pod := startWatchdog(t, "one", "max_inflight=1").pod
		s.start("f", pod)
		defer s.occupy(pod)()
		client := s.dial(request)
		s.awaitQueued("f", 1)
		_ = client.Close()
		check(t, s, 0)
	})
	t.Run("a queued call", func(t *testing.T) {
		s := newServerFixture(t, nil)
		e := s.put("f", 1)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.g.Deliver(e, asyncRequest(ctx, http.MethodPost, "/", ""), 0, nil)
		}()
		s.awaitQueued("f", 1)
		cancel()
		<-done
		if got := s.demand("f").Failures; got.LeftDuringStart != 0 {
			t.Errorf("got %+v, want none that left during a start", got)
		}
	})
}
