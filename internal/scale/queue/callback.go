package queue

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// maxCallbackDepth limits chains of callbacks to weir's own functions, which might never end.
const maxCallbackDepth = 16

// callbackSender sends the results of calls to their callback URLs. A callback is an item of the queue like a
// call, with the same leases and rules for retries. It is sent at least once.
type callbackSender struct {
	q      *Queue
	cfg    callback.Config
	client *callback.Client
	// bypasses serializes the callbacks to each receiver that are sent directly because the lane is full.
	bypasses space.Turns[string]
	// submit is like Queue.Submit. Repeating it with the same key creates only one call.
	submit  func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error)
	metrics callbackMetrics
	busy    atomic.Pointer[busyReceiver]
}

func newCallbackSender(cfg callback.Config, q *Queue) (*callbackSender, error) {
	client, err := callback.NewClient(cfg, q.cfg.Fleet)
	if err != nil {
		return nil, err
	}
	c := &callbackSender{q: q, cfg: cfg.WithDefaults(), client: client, metrics: newCallbackMetrics()}
	c.submit = func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error) {
		return q.submit(ctx, m, key, space.CallbackShare)
	}
	return c, nil
}

// bodyLimit returns how many bytes of the response are needed for the callback of m.
func (c *callbackSender) bodyLimit(m *storage.Message) int64 {
	if m.Callback == "" {
		return 0
	}
	return c.cfg.MaxBody
}

func callbackKey(id storage.ID) string { return "callback-" + id.String() }

// callbackRecordID is the ID of the record of a call's callback.
func callbackRecordID(id storage.ID) storage.ID {
	return storage.ID{Nonce: storage.HashToNonce(append([]byte("callback\x00"), id.Nonce[:]...)), Seq: id.Seq}
}

// loadStatus returns the state of the callback of an ended call. url is shown as its receiver.
func (c *callbackSender) loadStatus(ctx context.Context, id storage.ID, url string) (*storage.CallbackStatus, error) {
	rec, err := c.loadLatestRecord(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("callback of item %d: %w", id.Seq, err)
	}
	if rec == nil {
		return &storage.CallbackStatus{URL: url, State: storage.StateQueued}, nil
	}
	state := rec.State
	if state == storage.StateDead {
		state = storage.StateFailed
	}
	return &storage.CallbackStatus{
		URL: url, State: state, Code: rec.Code, Attempts: rec.Attempts, Next: rec.Next, Reason: rec.Reason,
		Call: rec.Became, DeadLetter: rec.DeadLetter,
	}, nil
}

// callbackMetrics have no label for the receiver, because clients could create any number of
// series.
type callbackMetrics struct {
	tries    *prometheus.CounterVec
	ends     *prometheus.CounterVec
	inflight prometheus.Gauge
	seconds  prometheus.Histogram
}

func newCallbackMetrics() callbackMetrics {
	m := callbackMetrics{
		tries: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "weir_callback_tries_total",
			Help: "Attempts to send callbacks, by response status: 2xx, 3xx, 4xx, 5xx, or none."}, []string{"answer"}),
		ends: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "weir_callbacks_total",
			Help: "Callbacks by result: delivered, called (a function of weir itself), or kept as a dead letter: refused by weir, attempts or expired."}, []string{"result"}),
		inflight: prometheus.NewGauge(prometheus.GaugeOpts{Name: "weir_callbacks_in_flight",
			Help: "Callbacks that are being sent."}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "weir_callback_seconds",
			Help: "From the end of a call to the end of its callback.", Buckets: []float64{.01, .05, .1, .5, 1, 5, 10, 60, 300, 1800, 7200, 86400}}),
	}
	for _, result := range []string{"delivered", "called", "refused", "attempts", "expired", "undecodable"} {
		m.ends.WithLabelValues(result)
	}
	for _, answer := range []string{"2xx", "3xx", "4xx", "5xx", "none"} {
		m.tries.WithLabelValues(answer)
	}
	return m
}

func (c *callbackSender) collectors() []prometheus.Collector {
	return []prometheus.Collector{c.metrics.tries, c.metrics.ends, c.metrics.inflight, c.metrics.seconds}
}

// CheckCallback returns an error that explains what is wrong with a caller's X-Callback-Url. For one of weir's own functions,
// that may be ErrCallbackNeedsKey or ErrCallbackIsPrivate. The host is resolved when the callback is sent.
func (q *Queue) CheckCallback(url string, caller function.Caller) error {
	to := q.callbacks.client.ReceiverOf(url)
	if to.Own {
		return q.callbacks.checkReceiver(q.cfg.Fleet.Get(to.Ref), caller, to.Host(), to.Path)
	}
	return q.callbacks.client.CheckURL(url, caller)
}

// CallbackFunction returns the function that receives the callbacks to a URL, if that is one of weir's own.
func (q *Queue) CallbackFunction(url string) (ref function.Ref, own bool) {
	r := q.callbacks.client.ReceiverOf(url)
	return r.Ref, r.Own
}
