package queue_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// The backlog of these tests takes 100 ms: 20 slots, and 10 ms for each call.
const backlogCalls = 200

// startBacklog queues calls, and then starts the pods. A call for /fail gets a 400, and the others get their
// call ID as the response.
func (env *testEnv) startBacklog(weir *instance, change func(i int, m *storage.Message)) (ids []storage.ID) {
	env.putFunction(fn, 0, nil).respond = func(r *http.Request) queue.Response {
		time.Sleep(10 * time.Millisecond)
		if r.RequestURI == "/fail" {
			return queue.Response{Status: 400}
		}
		return queue.Response{Status: 200, Body: []byte(r.Header.Get("X-Call-Id"))}
	}
	for i := range backlogCalls {
		ids = append(ids, weir.submit(fn, func(m *storage.Message) {
			if change != nil {
				change(i, m)
			}
		}))
	}
	env.pods.update(fn, func(f *fakeFunction) { f.limit, f.startedPods = 20, 1 })
	return ids
}

// checkResults waits for an empty queue, and checks that each call has succeeded with its own result.
func (weir *instance) checkResults(ids []storage.ID) {
	weir.env.t.Helper()
	weir.env.waitFor("the queue is empty", time.Minute, func() bool { return weir.env.memory.Items() == 0 })
	for _, id := range ids {
		if call := weir.checkCall(id, storage.StateSucceeded, 1, ""); call.Result == nil || string(call.Result.Body) != call.CallID {
			weir.env.t.Fatalf("call %s has the result %+v", call.CallID, call.Result)
		}
	}
}

// checkCountedOnce drains the instance, and checks that it has run and counted each call of the backlog once.
func (weir *instance) checkCountedOnce() {
	t := weir.env.t
	t.Helper()
	if err := weir.Drain(context.Background()); err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(weir.Metrics()...)
	counted := gather(t, registry)["queue_worker_messages_processed_total{function_name=fn.ns,queue_name=weir,state=succeeded}"]
	if ran := len(weir.env.runs(fn)); counted != backlogCalls || ran != backlogCalls {
		t.Errorf("%d calls have run and %v are counted, want %d", ran, counted, backlogCalls)
	}
}

func TestOutcomesOfABacklogAreStoredTogether(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		var requests atomic.Int64
		env.failAfter = func(method string, _ storage.Lane) error {
			if method == "Save" || method == "Ack" {
				requests.Add(1)
			}
			return nil
		}
		weir := env.start(0, nil)
		weir.checkResults(env.startBacklog(weir, nil))
		if got := requests.Load(); got > backlogCalls {
			t.Errorf("got %d requests to the store for %d calls, which take two each without batches", got, backlogCalls)
		}
		weir.checkCountedOnce()
	})
}

func TestBatchIsStoredAfterAnError(t *testing.T) {
	for _, method := range []string{"Save", "Ack"} {
		t.Run(method, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				weir := env.start(0, nil)
				env.failStore(method, "", -1)
				ids := env.startBacklog(weir, nil)
				env.waitFor("all calls have run", time.Minute, func() bool { return len(env.runs(fn)) == backlogCalls })
				time.Sleep(time.Second)
				if got := env.memory.Items(); got != backlogCalls {
					t.Errorf("%d of %d calls are left in the queue while %s fails", got, backlogCalls, method)
				}
				env.failStore(method, "", 0)
				weir.checkResults(ids)
				weir.checkCountedOnce()
			})
		})
		t.Run("response to "+method, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				var requests atomic.Int64
				env.failAfter = func(m string, _ storage.Lane) error {
					if m == method && requests.Add(1) <= 20 {
						return storage.ErrUnavailable
					}
					return nil
				}
				weir := env.start(0, nil)
				weir.checkResults(env.startBacklog(weir, nil))
				weir.checkCountedOnce()
			})
		})
	}
}

func TestBatchKeepsDeadLettersAndCallbacks(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		env.failStore("Fetch", storage.CallbackLane, -1) // so that the callbacks stay in the queue
		ids := env.startBacklog(weir, func(i int, m *storage.Message) {
			switch i % 4 {
			case 0:
				m.Path = "/fail"
			case 1:
				m.Callback = "https://receiver.example/"
			}
		})
		env.waitFor("the last call has ended", time.Minute, func() bool { return weir.getCall(ids[len(ids)-1]).State.Ended() })
		time.Sleep(time.Second)
		for i, id := range ids {
			_, err := weir.store.LoadDeadLetter(context.Background(), id)
			if call := weir.getCall(id); !call.State.Ended() || (err == nil) != (i%4 == 0) || (call.Callback != nil) != (i%4 == 1) {
				t.Fatalf("call %d is %s, with callback %+v; its dead letter: %v", i, call.State, call.Callback, err)
			}
		}
		if got := env.memory.Items(); got != backlogCalls/4 {
			t.Errorf("got %d queued callbacks, want %d", got, backlogCalls/4)
		}
	})
}

func TestDrainStoresTheBatch(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		ids := env.startBacklog(weir, nil)
		env.waitFor("half of the calls have started", time.Minute, func() bool { return len(env.runs(fn)) >= backlogCalls/2 })
		if err := weir.Drain(context.Background()); err != nil {
			t.Fatal(err)
		}
		weir.kill()
		if left, ran := env.memory.Items(), len(env.runs(fn)); left == 0 || left+ran != backlogCalls {
			t.Errorf("%d calls have run and %d are left, of %d", ran, left, backlogCalls)
		}
		env.start(0, nil).checkResults(ids)
	})
}

// respondToFirst returns when the first of several calls has got its response. The others take a minute, so
// that its outcome is alone in a batch.
func (env *testEnv) respondToFirst(weir *instance) (first storage.ID) {
	responded := make(chan struct{})
	env.putFunction(fn, 4, nil).respond = func(r *http.Request) queue.Response {
		if r.RequestURI != "/first" {
			return respondAfter(time.Minute)(r)
		}
		defer close(responded)
		return respondAfter(300 * time.Millisecond)(r)
	}
	first = weir.submit(fn, func(m *storage.Message) { m.Path = "/first" })
	for range 10 {
		weir.submit(fn, nil)
	}
	<-responded
	synctest.Wait()
	return first
}

func TestBatchDoesNotWaitForLongCalls(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, nil)
		first := env.respondToFirst(weir)
		weir.checkCall(first, storage.StateRunning, 0, "")
		time.Sleep(11 * time.Millisecond)
		weir.checkCall(first, storage.StateSucceeded, 1, "")
	})
}

// The first stored outcome counts.
func TestCancelOfACallInABatch(t *testing.T) {
	t.Run("by this instance", func(t *testing.T) {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			weir := env.start(0, nil)
			first := env.respondToFirst(weir)
			if _, err := weir.Cancel(context.Background(), first); !errors.Is(err, storage.ErrEnded) {
				t.Errorf("got %v, want ErrEnded", err)
			}
			weir.checkCall(first, storage.StateSucceeded, 1, "")
		})
	})
	t.Run("by another instance", func(t *testing.T) {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			weir := env.start(0, nil)
			first := env.respondToFirst(weir)
			other, err := queue.New(queue.Config{Store: env.memory.Store(), Fleet: env.fleet, Log: slog.New(slog.DiscardHandler),
				Share: func() (int, int) { return 1, 2 }})
			if err == nil {
				_, err = other.Cancel(context.Background(), first)
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			weir.checkCall(first, storage.StateFailed, 0, "cancelled")
		})
	})
}

// The first result counts. A call that another instance has ended during its run keeps that outcome.
func TestBatchKeepsAnEarlierOutcome(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 4, nil).respond = respondAfter(1200 * time.Millisecond)
		weir := env.start(0, nil)
		var ids, ended []storage.ID
		for range 12 {
			ids = append(ids, weir.submit(fn, nil))
		}
		env.waitFor("the first calls run", time.Minute, func() bool { return len(env.runs(fn)) == 4 })
		for _, id := range ids {
			if weir.getCall(id).State == storage.StateRunning {
				_ = weir.store.Save(context.Background(), id, []byte(`{"v":1,"state":"succeeded","attempts":7}`), 0)
				ended = append(ended, id)
			}
		}
		env.setLatency(500 * time.Millisecond) // saveRunningState starts after a second, and finds the record after the response
		env.waitFor("the queue is empty", time.Minute, func() bool { return env.memory.Items() == 0 })
		for _, id := range ended[:4] {
			weir.checkCall(id, storage.StateSucceeded, 7, "")
		}
	})
}
