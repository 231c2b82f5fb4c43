package queue_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestCallThatCannotBeFetchedSaysSo(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = respondWith(http.StatusOK)
		env.failStore("Fetch", "", -1)
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		time.Sleep(5 * time.Second)
		if call := weir.getCall(id); call.State != storage.StateQueued || !strings.Contains(call.Reason, "cannot be fetched") {
			t.Errorf("got call %s (%s), want it queued with the reason", call.State, call.Reason)
		}
		env.failStore("Fetch", "", 0)
		time.Sleep(5 * time.Second)
		weir.checkCall(id, storage.StateSucceeded, 1, "")
	})
}

func TestLostCallSaysSo(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: http.StatusServiceUnavailable, Header: http.Header{"Retry-After": {"600"}}}
		}
		var store storage.Store
		weir := env.start(0, func(c *queue.Config) { store = c.Store })
		id := weir.submit(fn, nil)
		time.Sleep(time.Second)
		if err := store.Remove(t.Context(), id.Seq); err != nil {
			t.Fatal(err)
		}
		if call := weir.getCall(id); !strings.Contains(call.Reason, "lost") {
			t.Errorf("got call %s (%s), want the reason that it is lost", call.State, call.Reason)
		}
	})
}
