package queue_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
)

var fn = function.Ref{Name: "fn", Namespace: "ns"}

// testEnv has a store, fake functions, and the instances of weir that a test starts.
type testEnv struct {
	t      *testing.T
	memory *queuetest.Memory
	fleet  *fleet.Fleet
	pods   *fakePods
	// latency delays every method of the store. failBefore and failAfter are those of queuetest.Config.
	latency    time.Duration
	failBefore func(method string, lane storage.Lane) error
	failAfter  func(method string, lane storage.Lane) error
	mu         sync.Mutex
	instances  int
	started    []*instance
	// random replaces the random numbers of instances, unless it is nil.
	random func() float64
}

// runTest runs body with fake time and an empty store.
func runTest(t *testing.T, cfg queuetest.Config, body func(env *testEnv)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		env := &testEnv{t: t, instances: 1, fleet: fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})}
		cfg.FailBefore = func(method string, lane storage.Lane) error {
			env.mu.Lock()
			fail, latency := env.failBefore, env.latency
			env.mu.Unlock()
			if latency > 0 {
				time.Sleep(latency)
			}
			if fail != nil {
				return fail(method, lane)
			}
			return nil
		}
		cfg.FailAfter = func(method string, lane storage.Lane) error {
			env.mu.Lock()
			fail := env.failAfter
			env.mu.Unlock()
			if fail != nil {
				return fail(method, lane)
			}
			return nil
		}
		env.memory = queuetest.NewMemory(cfg)
		env.pods = &fakePods{env: env, functions: map[function.Ref]*fakeFunction{}}
		defer func() {
			for _, weir := range env.started {
				weir.stop()
			}
		}()
		body(env)
	})
}

// setLatency delays every method of the store.
func (env *testEnv) setLatency(latency time.Duration) {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.latency = latency
}

// failStore makes the next n calls of a method of the store fail, or all if n is negative.
func (env *testEnv) failStore(method string, lane storage.Lane, n int) {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.failBefore = func(m string, l storage.Lane) error {
		env.mu.Lock()
		defer env.mu.Unlock()
		if m != method || lane != "" && l != lane || n == 0 {
			return nil
		}
		n--
		return fmt.Errorf("%w: test", storage.ErrUnavailable)
	}
}

// putFunction creates or changes a function whose pods run up to limit calls at once.
func (env *testEnv) putFunction(ref function.Ref, limit int, change func(*function.Spec)) *fakeFunction {
	spec := fleettest.DefaultSpec()
	spec.Retry = function.RetryPolicy{Attempts: 3, Codes: []int{429, 500, 503}, MinWait: time.Second, MaxWait: 3 * time.Second, Jitter: function.NoJitter}
	if change != nil {
		change(&spec)
	}
	env.pods.mu.Lock()
	defer env.pods.mu.Unlock()
	f := env.pods.functions[ref]
	if f == nil {
		f = &fakeFunction{changed: make(chan struct{}), running: map[int]int{}, runningByID: map[string]int{}, respond: func(*http.Request) queue.Response {
			return queue.Response{Status: 200}
		}}
		env.pods.functions[ref] = f
	}
	f.limit = limit
	if limit > 0 {
		f.startedPods = 1
	}
	env.fleet.Put(&function.Function{Ref: ref, Spec: spec})
	return f
}

// instance is a running instance of weir.
type instance struct {
	*queue.Queue
	env     *testEnv
	stopRun context.CancelFunc
	done    chan struct{}
	store   *killableStore
}

// start starts an instance of weir with this rank.
func (env *testEnv) start(rank int, change func(*queue.Config)) *instance {
	env.t.Helper()
	store := &killableStore{Store: env.memory.Store()}
	cfg := queue.Config{
		Store: store, Fleet: env.fleet, Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Share: func() (int, int) { return rank, env.instanceCount() },
	}
	if change != nil {
		change(&cfg)
	}
	q, err := queue.New(cfg)
	if err != nil {
		env.t.Fatal(err)
	}
	if env.random != nil {
		q.SetRandom(env.random)
	}
	ctx, stop := context.WithCancel(context.Background())
	weir := &instance{q, env, stop, make(chan struct{}), store}
	go func() {
		defer close(weir.done)
		if err := q.Run(ctx, &fakeGateway{env.pods, rank}); err != nil {
			env.t.Error(err)
		}
	}()
	env.started = append(env.started, weir)
	return weir
}

func (env *testEnv) instanceCount() int {
	env.mu.Lock()
	defer env.mu.Unlock()
	return env.instances
}

func (weir *instance) stop() {
	weir.stopRun()
	<-weir.done
}

func (weir *instance) submit(ref function.Ref, change func(*storage.Message)) storage.ID {
	weir.env.t.Helper()
	m := &storage.Message{Function: ref, Method: "POST", Path: "/", Header: http.Header{}}
	if change != nil {
		change(m)
	}
	id, duplicate, err := weir.Submit(context.Background(), m, "")
	if err != nil || duplicate {
		weir.env.t.Errorf("Submit: %v, duplicate %v", err, duplicate)
	}
	return id
}

func (weir *instance) getCall(id storage.ID) storage.Call {
	weir.env.t.Helper()
	call, err := weir.LookUpCall(context.Background(), id)
	if err != nil {
		weir.env.t.Fatalf("Call(%s): %v", id, err)
	}
	return call
}

// checkCall checks the state of a call.
func (weir *instance) checkCall(id storage.ID, state storage.State, attempts int, reason string) storage.Call {
	weir.env.t.Helper()
	call := weir.getCall(id)
	if call.State != state || call.Attempts != attempts || call.Reason != reason {
		weir.env.t.Errorf("got call %s (%s) after %d attempts, want %s (%s) after %d", call.State, call.Reason, call.Attempts, state, reason, attempts)
	}
	return call
}

// fakeFunction has the pods of a function. running counts the calls in pods by the rank of their instance,
// and waiting those that wait in the gateway.
type fakeFunction struct {
	limit, startedPods int
	running            map[int]int
	runningByID        map[string]int
	waiting            int
	deliveries         int
	maxRunning         int
	runs               []run
	changed            chan struct{}
	respond            func(*http.Request) queue.Response
	// refuseReason makes the gateway refuse each call with this reason.
	refuseReason string
	busyTime     time.Duration
}

type run struct {
	start  time.Time
	id     string
	header http.Header
	rank   int
}

// fakePods has the pods of all functions.
type fakePods struct {
	env       *testEnv
	mu        sync.Mutex
	functions map[function.Ref]*fakeFunction
}

func (p *fakePods) update(ref function.Ref, change func(f *fakeFunction)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.functions[ref]
	change(f)
	close(f.changed)
	f.changed = make(chan struct{})
}

// read calls read, which must not change f.
func (p *fakePods) read(ref function.Ref, read func(f *fakeFunction)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	read(p.functions[ref])
}

// fakeGateway is the gateway of one instance.
type fakeGateway struct {
	*fakePods
	rank int
}

// share returns how many calls this instance may run at once. The caller holds mu.
func (g *fakeGateway) share(f *fakeFunction) int {
	instances := g.env.instanceCount()
	n := f.limit / instances
	if g.rank < f.limit%instances {
		n++
	}
	return n
}

func (g *fakeGateway) HasAsyncQuota(e *fleet.Entry) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	f := g.functions[e.Function().Ref]
	return f.startedPods == 0 && g.rank == 0 || g.share(f) > 0
}

func (p *fakePods) hasStarted(ref function.Ref) (is bool) {
	p.read(ref, func(f *fakeFunction) { is = f.startedPods > 0 })
	return is
}

// holdTime is how long the gateway waits for a pod to start.
const holdTime = 2 * time.Minute

func (g *fakeGateway) Deliver(e *fleet.Entry, r *http.Request, limit int64, placed func(bool)) queue.Response {
	ref := e.Function().Ref
	start := time.Now()
	id := r.Header.Get("X-Call-Id")
	g.mu.Lock()
	f := g.functions[ref]
	f.deliveries++
	f.waiting++
	for {
		if f.refuseReason != "" {
			f.waiting--
			reason := f.refuseReason
			g.mu.Unlock()
			return queue.Response{Status: 503, Reason: reason, Took: time.Since(start)}
		}
		if f.startedPods > 0 && f.running[g.rank] < g.share(f) {
			break
		}
		if f.startedPods > 0 && g.env.instanceCount() > 1 && time.Since(start) >= time.Second {
			f.waiting--
			g.mu.Unlock()
			return queue.Response{Status: 503, Reason: "share", Requeue: true}
		}
		changed := f.changed
		g.mu.Unlock()
		timer := time.NewTimer(time.Second)
		var reason string
		select {
		case <-changed:
		case <-timer.C:
			if time.Since(start) >= holdTime && !g.hasStarted(ref) {
				reason = "no pod"
			}
		case <-r.Context().Done():
			reason = "canceled"
		}
		timer.Stop()
		g.mu.Lock()
		if reason != "" {
			f.waiting--
			g.mu.Unlock()
			return queue.Response{Status: 503, Reason: reason, Took: time.Since(start)}
		}
	}
	f.waiting--
	f.running[g.rank]++
	placed(true)
	f.runningByID[id]++
	if f.runningByID[id] > 1 {
		g.env.t.Errorf("call %s runs twice at the same time", id)
	}
	all := 0
	for _, n := range f.running {
		all += n
	}
	f.maxRunning = max(f.maxRunning, all)
	f.runs = append(f.runs, run{time.Now(), id, r.Header.Clone(), g.rank})
	answer := f.respond
	g.mu.Unlock()

	began := time.Now()
	a := answer(r)
	a.Took = time.Since(start)
	if a.Size == 0 {
		a.Size = int64(len(a.Body))
	}
	a.Body = a.Body[:min(int64(len(a.Body)), limit)]
	if r.Context().Err() != nil {
		a = queue.Response{Began: true, Status: 502, Reason: "cut", Took: a.Took}
	} else if a.Reason == "" {
		a.Began = true
	}
	g.update(ref, func(f *fakeFunction) {
		f.running[g.rank]--
		f.runningByID[id]--
		f.busyTime += time.Since(began)
	})
	return a
}

// respondAfter responds with 200 after d, or earlier if the request is canceled.
func respondAfter(d time.Duration) func(*http.Request) queue.Response {
	return func(r *http.Request) queue.Response {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-r.Context().Done():
		}
		return queue.Response{Status: 200, Body: []byte("done")}
	}
}

// respondWith responds with these codes in order, and then repeats the last one.
func respondWith(codes ...int) func(*http.Request) queue.Response {
	var mu sync.Mutex
	return func(*http.Request) queue.Response {
		mu.Lock()
		defer mu.Unlock()
		code := codes[0]
		if len(codes) > 1 {
			codes = codes[1:]
		}
		return queue.Response{Status: code}
	}
}

// waitFor waits until cond is true, and returns how long that took.
func (env *testEnv) waitFor(what string, timeout time.Duration, cond func() bool) time.Duration {
	env.t.Helper()
	start := time.Now()
	for !cond() {
		if time.Since(start) > timeout {
			env.t.Fatalf("waiting until %s: not within %v", what, timeout)
		}
		time.Sleep(time.Millisecond)
	}
	return time.Since(start)
}

func (env *testEnv) runs(ref function.Ref) (runs []run) {
	env.pods.read(ref, func(f *fakeFunction) { runs = append(runs, f.runs...) })
	return runs
}

// kill stops the instance like SIGKILL: it cannot write to the store any more, and its requests are canceled.
func (weir *instance) kill() {
	weir.store.setKilled(true)
	weir.stopRun()
}

// killableStore is the store of an instance. It fails after the instance was killed.
type killableStore struct {
	storage.Store
	mu     sync.Mutex
	killed bool
}

var errKilled = errors.New("killed")

func (s *killableStore) setKilled(killed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.killed = killed
}

func (s *killableStore) checkAlive() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.killed {
		return errKilled
	}
	return nil
}

func (s *killableStore) Put(ctx context.Context, lane storage.Lane, data []byte, key string) (uint64, bool, error) {
	if err := s.checkAlive(); err != nil {
		return 0, false, err
	}
	return s.Store.Put(ctx, lane, data, key)
}

func (s *killableStore) PutOnce(ctx context.Context, lane storage.Lane, call []byte, nonce storage.Nonce, ahead storage.Ahead) (uint64, bool, error) {
	if err := s.checkAlive(); err != nil {
		return 0, false, err
	}
	return s.Store.PutOnce(ctx, lane, call, nonce, ahead)
}

func (s *killableStore) Notify(message []byte) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.Notify(message)
}

func (s *killableStore) Remove(ctx context.Context, seq uint64) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.Remove(ctx, seq)
}

func (s *killableStore) FetchWithin(ctx context.Context, lane storage.Lane, n, maxBytes int, wait time.Duration) ([]storage.Delivery, error) {
	if err := s.checkAlive(); err != nil {
		return nil, err
	}
	got, err := s.Store.FetchWithin(ctx, lane, n, maxBytes, wait)
	for i := range got {
		got[i] = &killableDelivery{got[i], s}
	}
	return got, err
}

func (s *killableStore) RedeliverNow(lane storage.Lane, receipts []storage.Receipt) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.RedeliverNow(lane, receipts)
}

func (s *killableStore) Save(ctx context.Context, id storage.ID, data []byte, keep time.Duration) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.Save(ctx, id, data, keep)
}

func (s *killableStore) SaveAll(ctx context.Context, records []storage.EncodedRecord, keep time.Duration) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.SaveAll(ctx, records, keep)
}

func (s *killableStore) AckAll(ctx context.Context, deliveries []storage.Delivery) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.AckAll(ctx, deliveries)
}

func (s *killableStore) SaveUnlessEnded(ctx context.Context, id storage.ID, data []byte, keep time.Duration, ended func([]byte) bool) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.SaveUnlessEnded(ctx, id, data, keep, ended)
}

func (s *killableStore) AddDeadLetter(ctx context.Context, lane storage.Lane, id storage.ID, data []byte) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.AddDeadLetter(ctx, lane, id, data)
}

func (s *killableStore) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	if err := s.checkAlive(); err != nil {
		return err
	}
	return s.Store.DeleteDeadLetter(ctx, id)
}

type killableDelivery struct {
	storage.Delivery
	store *killableStore
}

func (d *killableDelivery) Ack(ctx context.Context) error {
	if err := d.store.checkAlive(); err != nil {
		return err
	}
	return d.Delivery.Ack(ctx)
}

func (d *killableDelivery) Retry(ctx context.Context, delay time.Duration) error {
	if err := d.store.checkAlive(); err != nil {
		return err
	}
	return d.Delivery.Retry(ctx, delay)
}

func (d *killableDelivery) Extend() error {
	if err := d.store.checkAlive(); err != nil {
		return err
	}
	return d.Delivery.Extend()
}
