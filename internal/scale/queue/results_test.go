package queue_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
)

func TestResultsHaveOnlyTheEndedCallsThatWereAskedFor(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		other := function.Ref{Name: "other-fn", Namespace: "ns"}
		env.putFunction(other, 1, nil)
		env.putFunction(fn, 2, nil).respond = func(r *http.Request) queue.Response {
			if r.Header.Get("X-Call-Id") == "run-slow" {
				return respondAfter(time.Hour)(r)
			}
			return queue.Response{Status: 200}
		}
		weir := env.start(0, nil)
		submit := func(ref function.Ref, callID, callback string) queue.ID {
			defer time.Sleep(5 * time.Second)
			return weir.submit(ref, func(m *queue.Message) { m.CallID, m.Callback = callID, callback })
		}
		submit(fn, "run-before", "")
		start, _ := weir.LastResultPosition(env.t.Context())
		submit(fn, "another-run", "")
		submit(other, "run-elsewhere", "")
		submit(fn, "run-slow", "")
		want := submit(fn, "run-1", "ftp://a callback that ends at once")
		page, err := weir.Results(env.t.Context(), fn, "run-", start)
		if err != nil || len(page.Calls) != 1 || page.Calls[0].ID != want.String() || page.More {
			t.Fatalf("got %+v, %v", page, err)
		}
		if page, err = weir.Results(env.t.Context(), fn, "run-", page.Next); err != nil || len(page.Calls) != 0 {
			t.Errorf("the next page: %+v, %v", page, err)
		}
		if page, err = weir.Results(env.t.Context(), fn, "run-", 1<<40); err != nil || len(page.Calls) != 2 {
			t.Errorf("after the store has lost its records: %+v, %v", page, err)
		}
	})
}
