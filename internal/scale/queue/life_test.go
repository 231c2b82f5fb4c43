package queue_test

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Instances are killed and the store fails at random. Every accepted call must end, and no call may run
// twice at the same time.
//
//test:slow
func TestNoCallIsLost(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			runTest(t, queuetest.Config{Lease: 3 * time.Second}, func(env *testEnv) { killRandomly(t, env, rand.New(rand.NewPCG(seed, 5))) })
		})
	}
}

// killRandomly submits calls to three instances, and restarts them at random.
func killRandomly(t *testing.T, env *testEnv, random *rand.Rand) {
	var mu sync.Mutex
	chance := func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return random.IntN(n)
	}
	codes := []int{200, 200, 200, 500, 404, 429}
	refs := []function.Ref{fn, {Name: "two", Namespace: "ns"}, {Name: "three", Namespace: "ns"}}
	for i, ref := range refs {
		f := env.putFunction(ref, 1+3*i, nil)
		f.respond = func(r *http.Request) queue.Response {
			a := respondAfter(time.Duration(chance(1500)) * time.Millisecond)(r)
			a.Status = codes[chance(len(codes))]
			return a
		}
	}
	env.instances = 3
	env.failBefore = func(method string, _ storage.Lane) error {
		if chance(40) == 0 {
			return fmt.Errorf("%w: random error", storage.ErrUnavailable)
		}
		return nil
	}
	env.failAfter = func(method string, _ storage.Lane) error {
		if (method == "Put" || method == "Save" || method == "Ack") && chance(40) == 0 {
			return fmt.Errorf("%w: random error after success", storage.ErrUnavailable)
		}
		return nil
	}
	weirs := make([]*instance, 3)
	for rank := range weirs {
		weirs[rank] = env.start(rank, nil)
	}
	accepted := map[storage.ID]bool{}
	for range 300 {
		time.Sleep(time.Duration(chance(200)) * time.Millisecond)
		weir := weirs[chance(3)]
		m := &storage.Message{Function: refs[chance(3)], Method: "POST", Path: "/", Header: http.Header{}}
		if id, _, err := weir.Submit(ctx, m, ""); err == nil {
			accepted[id] = true
		}
		if chance(15) == 0 {
			rank := chance(3)
			if chance(3) == 0 {
				go weirs[rank].stop()
			} else {
				weirs[rank].kill()
			}
			// Its requests to pods end before the next instance starts.
			time.Sleep(10 * time.Millisecond)
			weirs[rank] = env.start(rank, nil)
		}
	}
	env.waitFor("all have ended", 20*time.Minute, func() bool { return env.memory.Items() == 0 })
	env.mu.Lock()
	env.failBefore, env.failAfter = nil, nil
	env.mu.Unlock()
	ran := map[string]int{}
	for _, ref := range refs {
		for _, r := range env.runs(ref) {
			ran[r.id]++
		}
	}
	for id := range accepted {
		call := weirs[0].getCall(id)
		if !call.State.Ended() || ran[id.CallID()] < max(1, call.Attempts) {
			t.Errorf("call %s: got %s after %d attempts and %d runs, want it to have ended", id, call.State, call.Attempts, ran[id.CallID()])
		}
	}
	for _, ref := range refs {
		env.pods.read(ref, func(f *fakeFunction) {
			if f.maxRunning > f.limit {
				t.Errorf("got %d running calls of %s, want at most %d", f.maxRunning, ref, f.limit)
			}
		})
	}
}

func TestCallbackIsSentAfterTheCallHasEnded(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		receiver := function.Ref{Name: "receiver", Namespace: "ns"}
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 2 }).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 500, Header: http.Header{"X-Mine": {"1"}}, Body: []byte("the answer")}
		}
		got := make(chan *http.Request, 1)
		env.putFunction(receiver, 1, nil).respond = func(r *http.Request) queue.Response {
			got <- r
			return queue.Response{Status: 200}
		}
		weir := env.start(0, func(c *queue.Config) {
			c.Callbacks = callback.Config{Own: []string{"weir.example:8080"}, Namespace: "ns", MaxBody: 1 << 10}
		})
		id := weir.submit(fn, func(m *storage.Message) { m.Callback = "http://weir.example:8080/function/receiver/x?y" })
		time.Sleep(500 * time.Millisecond)
		if call := weir.getCall(id); call.Callback != nil {
			t.Errorf("before the call has ended: got callback %+v", call.Callback)
		}
		r := <-got
		body, _ := io.ReadAll(r.Body)
		if string(body) != "the answer" || r.RequestURI != "/x?y" || r.Header.Get("X-Function-Status") != "500" || r.Header.Get("X-Function-Name") != "fn" || r.Header.Get("X-Mine") != "1" {
			t.Errorf("got callback %s %q with header %v", r.RequestURI, body, r.Header)
		}
		time.Sleep(2 * time.Second)
		call := weir.checkCall(id, storage.StateDead, 2, "attempts: the function answered 500")
		if call.Callback == nil || call.Callback.State != storage.StateSucceeded {
			t.Errorf("got callback state %+v, want succeeded", call.Callback)
		}
		if n := len(env.runs(fn)); n != 2 {
			t.Errorf("got %d runs, want 2", n)
		}
		letter, err := weir.DeadLetter(ctx, id)
		if err != nil || letter.Callback != nil || letter.CallbackURL == "" {
			t.Errorf("got dead letter with callback %+v, URL %q, %v, want only the URL", letter.Callback, letter.CallbackURL, err)
		}
		// The state of the callback is deleted before the dead letter.
		time.Sleep(2 * queue.DefaultResultTTL)
		if call := weir.getCall(id); call.State != storage.StateDead || call.Callback != nil {
			t.Errorf("after ResultKeep: got %s with callback %+v, want dead without callback", call.State, call.Callback)
		}
	})
}

func TestNegativeResultSizeStoresNoBody(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 200, Body: []byte("the answer"), Size: 10}
		}
		weir := env.start(0, func(c *queue.Config) { c.ResultSize = -1 })
		id := weir.submit(fn, nil)
		time.Sleep(time.Second)
		if call := weir.checkCall(id, storage.StateSucceeded, 1, ""); call.Result == nil || len(call.Result.Body) != 0 || call.Result.Size != 10 {
			t.Errorf("got result %+v, want only its size 10", call.Result)
		}
	})
}

func TestMetrics(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 2, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = respondAfter(time.Second)
		deleted := function.Ref{Name: "deleted", Namespace: "ns"}
		env.putFunction(deleted, 1, nil)
		weir := env.start(0, nil)
		synctest.Wait() // the first poll replaces the counts of earlier calls
		for range 5 {
			weir.submit(fn, nil)
		}
		weir.submit(deleted, nil)
		time.Sleep(500 * time.Millisecond)
		env.fleet.Delete(deleted)
		registry := prometheus.NewRegistry()
		for _, c := range weir.Metrics() {
			if err := registry.Register(c); err != nil {
				t.Error(err)
			}
		}
		check := func(want map[string]float64) {
			t.Helper()
			got := gather(t, registry)
			for name := range got {
				if strings.Contains(name, "deleted") {
					t.Errorf("deleted function has metric %s", name)
				}
			}
			for name, value := range want {
				if v, ok := got[name]; !ok || v != value {
					t.Errorf("%s: got %v (exists: %v), want %v", name, v, ok, value)
				}
			}
		}
		labels := `{function_name=fn.ns,queue_name=weir}`
		check(map[string]float64{
			"queue_worker_pending_messages" + labels: 3, "queue_worker_function_invocation_inflight" + labels: 2,
			"queue_worker_messages_submitted_total" + labels: 5, "weir_async_deliveries_total{function_name=fn.ns}": 0,
			// rate() needs a value before the first increase.
			"weir_async_dead_letters_total{function_name=fn.ns,reason=attempts}":    0,
			"weir_async_dead_letters_total{function_name=fn.ns,reason=expired}":     0,
			"weir_async_dead_letters_total{function_name=fn.ns,reason=undecodable}": 0,
			"weir_callbacks_total{result=attempts}":                                 0,
			"weir_callback_tries_total{answer=none}":                                0,
		})
		env.pods.update(fn, func(f *fakeFunction) { f.respond = respondWith(200, 404, 500) })
		time.Sleep(2 * time.Second)
		check(map[string]float64{
			"queue_worker_pending_messages" + labels: 0, "queue_worker_function_invocation_inflight" + labels: 0,
			"queue_worker_messages_processed_total{function_name=fn.ns,queue_name=weir,state=succeeded}": 3,
			"queue_worker_messages_processed_total{function_name=fn.ns,queue_name=weir,state=failed}":    1,
			"queue_worker_messages_processed_total{function_name=fn.ns,queue_name=weir,state=dead}":      1,
			"weir_async_deliveries_total{function_name=fn.ns}":                                           5,
			"weir_async_refused_total{function_name=fn.ns}":                                              0,
			"weir_async_dead_letters_total{function_name=fn.ns,reason=attempts}":                         1,
			"weir_async_dead_letters_total{function_name=fn.ns,reason=status}":                           1,
			"weir_async_seconds{function_name=fn.ns}":                                                    5,
		})
	})
}

// gather returns the value of each series, or the count of a histogram.
func gather(t *testing.T, registry *prometheus.Registry) map[string]float64 {
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]float64{}
	for _, family := range families {
		for _, m := range family.Metric {
			var labels []string
			for _, l := range m.Label {
				labels = append(labels, l.GetName()+"="+l.GetValue())
			}
			name := family.GetName() + "{" + strings.Join(labels, ",") + "}"
			all[name] = m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return all
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for name, cfg := range map[string]queue.Config{
		"empty": {},
		"invalid callback network": {
			Store: queuetest.NewMemory(queuetest.Config{}).Store(), Log: slog.New(slog.DiscardHandler),
			Callbacks: callback.Config{Allow: []string{"10.0.0.0/99"}},
		},
	} {
		if _, err := queue.New(cfg); err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
}

func TestSecondRunFails(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		synctest.Wait()
		if err := weir.Run(ctx, nil); err == nil {
			t.Error("got no error from the second Run")
		}
	})
}

// TestLateRecord: an instance cannot write for longer than its lease, and another one finishes the call. The
// record that the first one writes afterwards must not replace the result.
func TestLateRecord(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.instances = 2
		env.putFunction(fn, 2, nil)
		first := env.start(0, nil)
		var once sync.Once
		env.pods.update(fn, func(f *fakeFunction) {
			respond := respondWith(500, 200)
			f.respond = func(r *http.Request) queue.Response {
				once.Do(func() { first.store.setKilled(true) })
				return respond(r)
			}
		})
		id := first.submit(fn, nil)
		env.waitFor("the first attempt", time.Minute, func() bool { return len(env.runs(fn)) == 1 })
		second := env.start(1, nil)
		env.waitFor("the call has ended", 5*time.Minute, func() bool { return second.getCall(id).State.Ended() })
		first.store.setKilled(false)
		time.Sleep(time.Minute)
		second.checkCall(id, storage.StateSucceeded, 1, "")
	})
}
