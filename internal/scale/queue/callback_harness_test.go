package queue_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// fakeReceivers responds to callbacks instead of the network.
type fakeReceivers struct {
	mu         sync.Mutex
	respond    func(r *http.Request, nth int) (*http.Response, error)
	start      time.Time
	requests   []callbackRequest
	running    map[string]int
	maxRunning map[string]int
}

type callbackRequest struct {
	at     time.Duration
	target string
	header http.Header
	body   string
}

func (s *fakeReceivers) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body)
	s.mu.Lock()
	s.requests = append(s.requests, callbackRequest{time.Since(s.start), r.Method + " " + r.URL.String(), r.Header, string(body)})
	nth := len(s.requests)
	s.running[r.URL.Host]++
	s.maxRunning[r.URL.Host] = max(s.maxRunning[r.URL.Host], s.running[r.URL.Host])
	answer := s.respond
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.running[r.URL.Host]--
		s.mu.Unlock()
	}()
	return answer(r, nth)
}

func (s *fakeReceivers) sent() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.requests)
}

// first returns the first request.
func (s *fakeReceivers) first() callbackRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests[0]
}

// maxAtOnce returns the maximum number of simultaneous requests to each host.
func (s *fakeReceivers) maxAtOnce() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.maxRunning)
}

// respondWith makes all receivers respond with this code.
func (s *fakeReceivers) respondWith(code int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.respond = func(*http.Request, int) (*http.Response, error) { return response(code) }
}

func (s *fakeReceivers) times() []time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []time.Duration
	for _, a := range s.requests {
		all = append(all, a.at)
	}
	return all
}

func (s *fakeReceivers) sentTo(host string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for _, a := range s.requests {
		if strings.Contains(a.target, "//"+host+"/") {
			n++
		}
	}
	return n
}

func response(code int, header ...string) (*http.Response, error) {
	resp := &http.Response{StatusCode: code, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("a response"))}
	for i := 0; i < len(header); i += 2 {
		resp.Header.Set(header[i], header[i+1])
	}
	return resp, nil
}

// neverRespond returns an error when the request is canceled.
func neverRespond(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

// senderTest has a store and the first instance that sends its callbacks.
type senderTest struct {
	t       *testing.T
	memory  *queuetest.Memory
	store   *queuetest.Store
	network *fakeReceivers
	cfg     callback.Config
	submit  func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error)
	log     programtest.Log
	*queue.CallbackSender
}

func newSenderTest(t *testing.T, cfg callback.Config, store queuetest.Config, answer func(r *http.Request, nth int) (*http.Response, error)) *senderTest {
	t.Helper()
	cfg.Namespace = "fn"
	if cfg.MaxBody == 0 {
		cfg.MaxBody = 1 << 20
	}
	s := &senderTest{t: t, memory: queuetest.NewMemory(store), cfg: cfg,
		network: &fakeReceivers{respond: answer, start: time.Now(), running: map[string]int{}, maxRunning: map[string]int{}}}
	s.store = s.memory.Store()
	s.CallbackSender = s.newSender()
	return s
}

// newSender returns another instance, or the first one after a restart.
func (s *senderTest) newSender() *queue.CallbackSender {
	s.t.Helper()
	c, err := queue.NewCallbackSender(s.cfg, queue.CallbackParts{
		Store: s.memory.Store(), Log: s.logger(), Send: s.network,
		Submit: func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error) {
			return s.submit(ctx, m, key)
		},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

func (s *senderTest) logger() *slog.Logger { return slog.New(slog.NewTextHandler(&s.log, nil)) }

// runSender starts a sender. drain waits for its running callbacks, kill interrupts them.
func runSender(c *queue.CallbackSender) (drain, kill func()) {
	ctx, drained := context.WithCancel(context.Background())
	abort, killed := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.Run(ctx, abort)
	}()
	return func() { drained(); <-done; killed() }, func() { killed(); drained(); <-done }
}

func callID(n int) storage.ID {
	return storage.ID{Nonce: storage.Nonce{byte(n), byte(n >> 8), 9}, Seq: uint64(n) + 1}
}

// putCallback queues the callback of an ended call.
func (s *senderTest) putCallback(n int, url string) storage.ID {
	s.t.Helper()
	id := callID(n)
	m := &storage.Message{Function: function.Ref{Name: "figlet", Namespace: "fn"}, CallID: fmt.Sprintf("trace-%d", n), Callback: url}
	state := &storage.Call{State: storage.StateSucceeded, Code: 200, Attempts: 3, MaxAttempts: 10, Ended: time.Now()}
	answer := &queue.Response{Began: true, Status: 200, Header: http.Header{"Content-Type": {"text/plain"}}, Body: []byte("result"), Size: 6, Took: 1500 * time.Millisecond}
	if err := s.Put(context.Background(), m, id, state, answer); err != nil {
		s.t.Fatal(err)
	}
	return id
}

func (s *senderTest) callbackState(id storage.ID) storage.CallbackStatus {
	s.t.Helper()
	state, err := s.State(context.Background(), id, "http://receiver.example/hook")
	if err != nil {
		s.t.Fatal(err)
	}
	return *state
}
