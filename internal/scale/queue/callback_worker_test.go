package queue_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestUnresponsiveReceiverDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(r *http.Request, _ int) (*http.Response, error) {
			if strings.HasPrefix(r.URL.Host, "unresponsive") {
				return neverRespond(r)
			}
			time.Sleep(100 * time.Millisecond)
			return response(200)
		})
		for i := range 200 {
			s.putCallback(i, fmt.Sprintf("http://unresponsive-%d.example/", i%3))
		}
		s.network.start = time.Now()
		_, kill := runSender(s.CallbackSender)
		defer kill()
		for i := range 40 {
			s.putCallback(200+i, "http://healthy.example/")
		}
		time.Sleep(2 * time.Second) // 40 × 100 ms, 8 at once, take half a second
		if n := s.network.sentTo("healthy.example"); n != 40 {
			t.Errorf("got %d callbacks in 2 s, want 40", n)
		}
		time.Sleep(10 * time.Minute)
		for host, most := range s.network.maxAtOnce() {
			if most > callback.DefaultConcurrency {
				t.Errorf("got %d callbacks at once to %s", most, host)
			}
		}
		if most := s.network.maxAtOnce()["unresponsive-0.example"]; most != callback.DefaultConcurrency {
			t.Errorf("got %d callbacks at once to an unresponsive receiver", most)
		}
	})
}

// Callbacks of an unresponsive receiver are delayed for minutes, so that they cause little load.
//
//test:slow
func TestUnresponsiveReceiverCausesFewRetries(t *testing.T) {
	const many, hours = 300, 1
	synctest.Test(t, func(t *testing.T) {
		var retries atomic.Int64
		s := newSenderTest(t, callback.Config{}, queuetest.Config{FailBefore: func(method string, _ storage.Lane) error {
			if method == "Retry" {
				retries.Add(1)
			}
			return nil
		}}, func(r *http.Request, _ int) (*http.Response, error) { return neverRespond(r) })
		for i := range many {
			s.putCallback(i, hook)
		}
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		time.Sleep(hours * time.Hour)
		// The delay is at least 2.5 minutes, except for a few retries at the beginning.
		if n := retries.Load(); n > many*(hours*24+6) {
			t.Errorf("%d callbacks: got %d retries in an hour", many, n)
		}
		s.network.respondWith(200)
		time.Sleep(20 * time.Minute)
		if n := s.memory.Items(); n > 0 {
			t.Errorf("got %d callbacks that were not delivered, want 0", n)
		}
	})
}

func TestCallbacksAtOnceAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(r *http.Request, _ int) (*http.Response, error) { return neverRespond(r) })
		for i := range 250 {
			s.putCallback(i, fmt.Sprintf("http://unresponsive-%d.example/", i/4))
		}
		_, kill := runSender(s.CallbackSender)
		time.Sleep(29 * time.Second)
		if n := s.network.sent(); n != queue.MaxCallbacksAtOnce {
			t.Errorf("got %d callbacks at once, want %d", n, queue.MaxCallbacksAtOnce)
		}
		kill()
	})
}

func TestAllCallbacksOfABusyReceiverAreDelivered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
			time.Sleep(50 * time.Millisecond)
			return response(200)
		})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		for i := range 250 {
			s.putCallback(i, hook)
		}
		for s.memory.Items() > 0 && time.Since(s.network.start) < time.Minute {
			time.Sleep(10 * time.Millisecond)
		}
		// 250 × 50 ms, 8 at once, take 1.6 s.
		if took := time.Since(s.network.start); took > 5*time.Second || s.network.sent() != 250 {
			t.Errorf("got %d callbacks in %v, want 250 in at most 5s", s.network.sent(), took)
		}
	})
}

// The receiver responds after 29 s, and the lease is 15 s.
//
//test:slow
func TestSlowCallbackIsSentOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
			time.Sleep(29 * time.Second)
			return response(200)
		})
		drain, _ := runSender(s.CallbackSender)
		defer drain()
		other, _ := runSender(s.newSender())
		defer other()
		for i := range 20 { // some of them wait in the instance
			s.putCallback(i, hook)
		}
		time.Sleep(3 * time.Hour)
		if s.network.sent() != 20 || s.memory.Items() != 0 {
			t.Errorf("got %d requests, %d items", s.network.sent(), s.memory.Items())
		}
	})
}

func TestDrainOfCallbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{}, queuetest.Config{}, func(*http.Request, int) (*http.Response, error) {
			time.Sleep(20 * time.Second)
			return response(200)
		})
		drain, _ := runSender(s.CallbackSender)
		for i := range 12 { // eight are running, four wait in the instance
			s.putCallback(i, hook)
		}
		time.Sleep(time.Second)
		go func() {
			time.Sleep(time.Second)
			s.network.respondWith(200)
			_, kill := runSender(s.newSender())
			time.Sleep(time.Minute)
			kill()
		}()
		drain()
		if took := time.Since(s.network.start); took != 20*time.Second {
			t.Errorf("got %v for Drain, want 20s", took)
		}
		if s.network.sent() != 12 || s.network.times()[8] != 2*time.Second {
			t.Errorf("got requests at %v", s.network.times())
		}
		time.Sleep(2 * time.Minute)
		if s.network.sent() != 12 || s.memory.Items() != 0 {
			t.Errorf("got %d requests, %d items", s.network.sent(), s.memory.Items())
		}
	})
}

//test:slow
//test:simulation
func TestRaisedConcurrencyLetsCallbacksKeepUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSenderTest(t, callback.Config{Concurrency: 250}, queuetest.Config{}, func(r *http.Request, _ int) (*http.Response, error) {
			if r.URL.Host == "unresponsive.example" {
				return neverRespond(r)
			}
			time.Sleep(200 * time.Millisecond)
			return response(200)
		})
		_, kill := runSender(s.CallbackSender)
		defer kill()
		for i := range 1000 {
			s.putCallback(2*i, "http://unresponsive.example/")
			s.putCallback(2*i+1, "http://healthy.example/")
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		if n, most := s.network.sentTo("healthy.example"), s.network.maxAtOnce()["unresponsive.example"]; n != 1000 || most != 250 {
			t.Errorf("got %d callbacks in a second, and %d at once to the other receiver", n, most)
		}
	})
}

func TestLargeCallbacksKeepTheDefaultConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20
		s := newSenderTest(t, callback.Config{MaxBody: size}, queuetest.Config{MaxData: 2 * size}, func(*http.Request, int) (*http.Response, error) {
			time.Sleep(6 * time.Second)
			return response(200)
		})
		result := &queue.Response{Began: true, Status: 200, Body: make([]byte, size), Size: size}
		for i := range callback.DefaultConcurrency + 2 {
			if err := s.Put(t.Context(), &storage.Message{Function: fn, Callback: hook}, callID(i), &storage.Call{State: storage.StateSucceeded, Ended: time.Now()}, result); err != nil {
				t.Fatal(err)
			}
		}
		_, kill := runSender(s.CallbackSender)
		defer kill()
		time.Sleep(5 * time.Second)
		if n := s.network.sent(); n != callback.DefaultConcurrency {
			t.Errorf("got %d callbacks at once, want %d", n, callback.DefaultConcurrency)
		}
		time.Sleep(time.Second + time.Millisecond)
		if n := s.network.sent() - callback.DefaultConcurrency; n != 2 {
			t.Errorf("%d more callbacks started when the first had ended, want 2", n)
		}
	})
}
