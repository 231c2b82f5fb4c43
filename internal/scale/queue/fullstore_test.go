package queue_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

var (
	smallStore  = queuetest.Config{MaxBytes: 2 << 20, LetterBytes: 512 << 10, MaxData: 64 << 10}
	firstStage  = function.Ref{Name: "first", Namespace: "fn"}
	secondStage = function.Ref{Name: "second", Namespace: "fn"}
)

const toSecondStage = "http://weir/async-function/second"

func (env *testEnv) startWithCallbacks() *instance {
	env.fleet.MarkSynced()
	return env.start(0, func(c *queue.Config) {
		c.Callbacks = callback.Config{Own: []string{"weir"}, Namespace: "fn", MaxBody: 1 << 20}
		c.ResultSize = 16
	})
}

// putStage creates a function with four slots.
func (env *testEnv) putStage(ref function.Ref, took time.Duration, status, responseSize int) {
	env.putFunction(ref, 4, nil)
	env.pods.update(ref, func(f *fakeFunction) {
		f.respond = func(r *http.Request) queue.Response {
			respondAfter(took)(r)
			return queue.Response{Status: status, Body: make([]byte, responseSize)}
		}
	})
}

// submitUntilFull returns the accepted ones of up to n calls.
func (weir *instance) submitUntilFull(ref function.Ref, n, size int, callback string) (ids []storage.ID) {
	for range n {
		id, _, err := weir.Submit(context.Background(), &storage.Message{Function: ref, Method: "POST", Path: "/", Body: make([]byte, size), Callback: callback}, "")
		if err != nil {
			if !errors.Is(err, storage.ErrFull) {
				weir.env.t.Error(err)
			}
			break
		}
		ids = append(ids, id)
	}
	return ids
}

func (weir *instance) checkNotice(kind, text string) {
	weir.env.t.Helper()
	status, err := weir.StoreStatus(context.Background())
	for _, n := range status.Notices {
		if n.Kind == kind && strings.Contains(n.Text, text) {
			return
		}
	}
	weir.env.t.Errorf("got %+v, %v, want %s with %q", status, err, kind, text)
}

func (env *testEnv) checkRuns(ref function.Ref, want int) {
	env.t.Helper()
	if got := len(env.runs(ref)); got != want {
		env.t.Errorf("%s: got %d runs, want %d", ref, got, want)
	}
}

func (env *testEnv) waitUntilEmpty(timeout time.Duration) {
	env.t.Helper()
	env.waitFor("the store is empty", timeout, func() bool { return env.memory.Items() == 0 })
}

func TestBacklogLeavesSpaceForOthers(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		weir := env.startWithCallbacks()
		if n := len(weir.submitUntilFull(firstStage, 1000, 10_000, "")); n < 165 || n > 175 {
			t.Errorf("got %d calls, want four fifths of the 209 that fit into this small store", n)
		}
		weir.checkNotice(queue.NoticeFullQueue, "let first catch up, or raise WEIR_ASYNC_MAX_STORE")
		weir.submitUntilFull(secondStage, 200, 0, "")
		if n := len(weir.submitUntilFull(secondStage, 2, 10_000, "")); n != 2 {
			t.Errorf("got %d of 2 large calls behind small ones", n)
		}
		weir.stop()

		weir = env.startWithCallbacks() // it has not seen the sizes
		if large, small := weir.submitUntilFull(firstStage, 9, 10_000, ""), weir.submitUntilFull(secondStage, 100, 0, ""); len(large) != 0 || len(small) != 100 {
			t.Errorf("after a restart: got %d and %d more calls, want 0 and 100", len(large), len(small))
		}
		if n := len(weir.submitUntilFull(firstStage, 20, 0, "")); n != 20 {
			t.Errorf("got %d of 20 small calls, such as a handler queues for itself", n)
		}
		time.Sleep(time.Minute)
		start := time.Now()
		weir.submitUntilFull(firstStage, 1, 10_000, "")
		if took := time.Since(start); took > 0 {
			t.Errorf("a queue that does not move rejects a call after %v, want at once", took)
		}
	})
}

func TestFullStoreSlowsTheProducer(t *testing.T) {
	for name, size := range map[string]struct{ request, response int }{"equal": {20_000, 20_000}, "growing": {12, 40_000}} {
		t.Run(name, func(t *testing.T) {
			runTest(t, smallStore, func(env *testEnv) {
				env.putStage(firstStage, time.Millisecond, 200, size.response)
				env.putStage(secondStage, 100*time.Millisecond, 200, 0)
				start := time.Now()
				env.startWithCallbacks().submitUntilFull(firstStage, 400, size.request, toSecondStage)
				env.waitUntilEmpty(11*time.Second - time.Since(start)) // the second stage needs 10 s
				env.checkRuns(firstStage, 400)
				env.checkRuns(secondStage, 400)
			})
		})
	}
}

func TestCallbackToItselfPassesTheLimitOfCalls(t *testing.T) {
	runTest(t, queuetest.Config{MaxLane: 5}, func(env *testEnv) {
		env.putStage(secondStage, time.Second, 200, 0)
		env.startWithCallbacks().submitUntilFull(secondStage, 5, 0, toSecondStage)
		env.waitUntilEmpty(time.Minute)
		env.checkRuns(secondStage, 10)
	})
}

func TestResultsWaitForAMissingStage(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		env.putStage(firstStage, time.Second, 200, 40_000)
		weir := env.startWithCallbacks()
		ids := weir.submitUntilFull(firstStage, 200, 0, toSecondStage)
		time.Sleep(time.Minute)
		ran := len(env.runs(firstStage))
		if ran > 75 {
			t.Fatalf("got %d runs, want those that fit, and few responses in memory", ran)
		}
		weir.checkNotice(queue.NoticeMissingFunction, "calls wait for the function second, which does not exist")
		waiting, start := ids[ran-8], time.Now()
		if call := weir.getCall(waiting); !strings.Contains(call.Reason, "waits for room") {
			t.Errorf("got %+v, want the reason for the wait", call)
		}
		if call, err := weir.Cancel(env.t.Context(), waiting); err != nil || call.Reason != "cancelled" || time.Since(start) > time.Second {
			t.Errorf("Cancel: got %+v, %v after %v", call, err, time.Since(start))
		}
		if err := weir.Drain(env.t.Context()); err != nil || time.Since(start) > 3*time.Second {
			t.Errorf("Drain: got %v after %v", err, time.Since(start))
		}
		env.putStage(secondStage, 0, 200, 0)
		env.startWithCallbacks()
		env.waitUntilEmpty(time.Minute)
		env.checkRuns(secondStage, 199)
	})
}

// oneReceiverUp counts the callbacks to up.example, and fails for all others.
type oneReceiverUp struct{ atomic.Int64 }

func (n *oneReceiverUp) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != "up.example" {
		return response(503)
	}
	n.Add(1)
	return response(200)
}

func TestReceiverThatIsDownStopsNoOther(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, 40_000)
		env.putStage(secondStage, 0, 200, 40_000)
		weir, received := env.startWithCallbacks(), &oneReceiverUp{}
		weir.SetCallbackTransport(received)
		weir.submitUntilFull(firstStage, 60, 0, "http://down.example/secret")
		time.Sleep(time.Second)
		weir.checkNotice(queue.NoticeCallbacks, "goes from first to down.example:80, and its attempt 1 has failed")
		weir.checkNotice(queue.NoticeFullQueue, "repair the receivers")
		ids := weir.submitUntilFull(secondStage, 100, 0, "http://up.example/")
		time.Sleep(time.Second)
		if call := weir.getCall(ids[99]); received.Load() != 100 || call.Callback.State != storage.StateSucceeded {
			t.Errorf("got %d callbacks, and the last call %+v", received.Load(), call)
		}
	})
}

//test:slow
func TestFullDeadLettersStopNoCall(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		env.putStage(firstStage, 0, 400, 5)
		env.putStage(secondStage, 0, 400, 0)
		weir, received := env.startWithCallbacks(), &oneReceiverUp{}
		weir.SetCallbackTransport(received)
		ids := weir.submitUntilFull(firstStage, 600, 2000, "http://up.example/")
		time.Sleep(3 * time.Minute) // longer than the store remembers a callback
		weir.checkNotice(queue.NoticeFullDeadLetters, "weir calls delete --all first")
		if call := weir.getCall(ids[599]); call.State.Ended() || !strings.Contains(call.Reason, "dead letters are full") {
			t.Errorf("got %+v, want a call that waits for space", call)
		}
		other := weir.submitUntilFull(secondStage, 8, 2000, "")
		time.Sleep(time.Second)
		weir.checkCall(other[7], storage.StateFailed, 1, "status: the function answered 400")

		letters := 0
		for range 6 {
			n, _ := weir.DeleteDeadLetters(env.t.Context(), firstStage, 1000)
			letters += n
			time.Sleep(time.Minute)
		}
		env.checkRuns(firstStage, 600)
		if call := weir.checkCall(ids[599], storage.StateFailed, 1, "status: the function answered 400"); letters != 600 || received.Load() != 600 || call.Result == nil || call.Result.Size != 5 {
			t.Errorf("got %d dead letters, %d callbacks and %+v, want 600, 600 and the response", letters, received.Load(), call)
		}
	})
}

func TestDeadLettersAreResentPastParkedCalls(t *testing.T) {
	runTest(t, smallStore, func(env *testEnv) {
		env.putStage(firstStage, 0, 400, 0)
		weir := env.startWithCallbacks()
		weir.submitUntilFull(firstStage, 1000, 20_000, "")
		env.putStage(firstStage, time.Second, 200, 0)
		letters, err := lettersOf(weir.DeadLetters(env.t.Context(), firstStage, 0, 100))
		for _, letter := range letters {
			id, _ := storage.ParseID(letter.ID)
			_, resendErr := weir.ResendDeadLetter(env.t.Context(), id)
			err = errors.Join(err, resendErr)
		}
		if err != nil || len(letters) < 20 {
			t.Errorf("%d dead letters: %v", len(letters), err)
		}
	})
}

func TestCallbackFindsFunctionInOpenFaaSNamespace(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, 0)
		env.putStage(secondStage, 0, 200, 0)
		env.failStore("Put", storage.CallbackLane, -1) // it is not needed
		env.startWithCallbacks().submitUntilFull(firstStage, 1, 0, toSecondStage+".openfaas-fn")
		env.waitUntilEmpty(time.Second)
		env.checkRuns(secondStage, 1)
	})
}
