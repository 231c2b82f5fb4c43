package queue

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// CallbackSender is a Queue without functions. It only sends callbacks.
type CallbackSender struct{ *Queue }

// CallbackParts replaces parts of a CallbackSender.
type CallbackParts struct {
	Store  storage.Store
	Log    *slog.Logger
	Submit func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error)
	// Send replaces the network, unless it is nil.
	Send http.RoundTripper
	// Random replaces all random numbers.
	Random float64
}

func NewCallbackSender(cfg callback.Config, parts CallbackParts) (*CallbackSender, error) {
	q, err := New(Config{
		Store: parts.Store, Log: parts.Log, Fleet: fleet.New(fleet.Config{Log: parts.Log}), Callbacks: cfg, ResultTTL: 6 * time.Hour,
	})
	if err != nil {
		return nil, err
	}
	c := q.callbacks
	if parts.Submit != nil {
		c.submit = parts.Submit
	}
	if parts.Send != nil {
		c.client.Transport = parts.Send
	}
	q.random = func() float64 { return parts.Random }
	return &CallbackSender{q}, nil
}

func (s *CallbackSender) Check(url string) error { return s.callbacks.client.CheckURL(url, nil) }

func (s *CallbackSender) Put(ctx context.Context, m *storage.Message, id storage.ID, state *storage.Call, a *Response) error {
	return s.callbacks.enqueue(ctx, m, id, state, a)
}

// Run sends callbacks until ctx ends. Then it waits for the running ones until abort ends.
func (s *CallbackSender) Run(ctx, abort context.Context) {
	running, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = s.Queue.Run(running, nil)
	}()
	select {
	case <-ctx.Done():
	case <-abort.Done():
	}
	_ = s.Drain(abort)
	stop()
	<-ended
}

func (s *CallbackSender) State(ctx context.Context, id storage.ID, url string) (*storage.CallbackStatus, error) {
	return s.callbacks.loadStatus(ctx, id, url)
}

func (s *CallbackSender) Collectors() []prometheus.Collector { return s.callbacks.collectors() }

const (
	HeaderDepth        = storage.HeaderCallbackDepth
	MaxCallbackDepth   = maxCallbackDepth
	MaxCallbacksAtOnce = maxBusyReceivers * callback.DefaultConcurrency
)

// SetCallbackTransport replaces the network. It must be called before the first callback.
func (q *Queue) SetCallbackTransport(send http.RoundTripper) { q.callbacks.client.Transport = send }
