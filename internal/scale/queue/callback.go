package queue

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// CallbackConfig has the settings for sending results to callback URLs.
//
// Only http and https are supported. Redirects are not followed, and no proxy is used. Addresses of
// this host, loopback, link-local, metadata services, multicast and reserved ones are refused.
// Private networks such as 10.0.0.0/8 are allowed, because receivers are usually in the cluster.
type CallbackConfig struct {
	// Allow has hosts, addresses and networks (CIDR) that are allowed in addition, with all
	// addresses of a host.
	Allow []string
	// DenyPrivate also refuses private networks.
	DenyPrivate bool
	// Own has the names of weir itself, as HOST or HOST:PORT. A callback to one of them becomes a
	// call of the function in its path.
	Own []string
	// Namespace is the default namespace of functions in such paths.
	Namespace string
	// Timeout limits one attempt, from the DNS lookup to the end of the response. The default is 30
	// seconds.
	Timeout time.Duration
	// Concurrency is how many callbacks one host gets at once. The default is 8.
	Concurrency int
	// MaxBody is the maximum size of a result's body. X-Weir-Cut says that it was cut.
	MaxBody int64
	// Retry has the limits for retries after 408, 429, 5xx, and if there was no response. Codes is
	// ignored. The default is 10 attempts within half an hour, with waits from 5 seconds to 10
	// minutes.
	Retry function.RetryPolicy
	// MaxAge is how long after the end of its call a callback is tried. The default is 24 hours.
	MaxAge time.Duration
	// RootCAs verify the certificates of receivers. The default is those of the system.
	RootCAs *x509.CertPool
	// Resolver resolves the names of receivers. The default is that of the system.
	Resolver *net.Resolver
}

// maxCallbackDepth limits chains of callbacks to weir's own functions, which might never end.
const maxCallbackDepth = 16

// callbackSender sends the results of calls to their callback URLs. A callback is an item of the queue like a
// call, with the same leases and rules for retries. It is sent at least once.
type callbackSender struct {
	q     *Queue
	cfg   CallbackConfig
	guard *addressGuard
	own   map[string]bool
	send  http.RoundTripper
	// bypasses serializes the callbacks to each receiver that are sent directly because the lane is full.
	bypasses space.Turns[string]
	// submit is like Queue.Submit. Repeating it with the same key creates only one call.
	submit  func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error)
	metrics callbackMetrics
	busy    atomic.Pointer[busyReceiver]
}

func newCallbackSender(cfg CallbackConfig, q *Queue) (*callbackSender, error) {
	cfg.Timeout = cmp.Or(max(0, cfg.Timeout), 30*time.Second)
	cfg.Concurrency = cmp.Or(max(0, cfg.Concurrency), defaultCallbackConcurrency)
	cfg.MaxAge = cmp.Or(max(0, cfg.MaxAge), 24*time.Hour)
	cfg.Retry.Attempts = cmp.Or(cfg.Retry.Attempts, 10)
	cfg.Retry.Jitter = cmp.Or(cfg.Retry.Jitter, function.EqualJitter)
	if cfg.Retry.MinWait == 0 && cfg.Retry.MaxWait == 0 {
		cfg.Retry.MinWait, cfg.Retry.MaxWait = 5*time.Second, 10*time.Minute
	}
	cfg.Retry.Codes = []int{http.StatusRequestTimeout, http.StatusTooManyRequests}
	for code := 500; code < 600; code++ {
		cfg.Retry.Codes = append(cfg.Retry.Codes, code)
	}
	c := &callbackSender{q: q, cfg: cfg, metrics: newCallbackMetrics()}
	c.submit = func(ctx context.Context, m *storage.Message, key string) (storage.ID, bool, error) {
		return q.submit(ctx, m, key, space.CallbackShare)
	}
	var err error
	c.guard, err = newAddressGuard(cfg.Allow)
	if err != nil {
		return nil, err
	}
	c.guard.denyPrivate = cfg.DenyPrivate
	c.own, err = parseOwnHosts(cfg.Own)
	if err != nil {
		return nil, err
	}
	c.send = c.transport()
	return c, nil
}

// bodyLimit returns how many bytes of the response are needed for the callback of m.
func (c *callbackSender) bodyLimit(m *storage.Message) int64 {
	if m.Callback == "" {
		return 0
	}
	return max(c.cfg.MaxBody, 0)
}

func callbackKey(id storage.ID) string { return "callback-" + id.String() }

// callbackRecordID is the ID of the record of a call's callback.
func callbackRecordID(id storage.ID) storage.ID {
	return storage.ID{Nonce: storage.HashToNonce(append([]byte("callback\x00"), id.Nonce[:]...)), Seq: id.Seq}
}

// loadStatus returns the state of the callback of an ended call. url is shown as its receiver.
func (c *callbackSender) loadStatus(ctx context.Context, id storage.ID, url string) (*storage.CallbackStatus, error) {
	rec, err := c.q.loadRecord(ctx, callbackRecordID(id))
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
	return &storage.CallbackStatus{URL: url, State: state, Code: rec.Code, Attempts: rec.Attempts, Next: rec.Next, Reason: rec.Reason, Call: rec.Became}, nil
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
			Help: "Callbacks by result: delivered, called (a function of weir itself), rejected by the receiver, refused by weir, attempts or expired (given up)."}, []string{"result"}),
		inflight: prometheus.NewGauge(prometheus.GaugeOpts{Name: "weir_callbacks_in_flight",
			Help: "Callbacks that are being sent."}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "weir_callback_seconds",
			Help: "From the end of a call to the end of its callback.", Buckets: []float64{.01, .05, .1, .5, 1, 5, 10, 60, 300, 1800, 7200, 86400}}),
	}
	for _, result := range []string{"delivered", "called", "rejected", "refused", "attempts", "expired", "undecodable"} {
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
