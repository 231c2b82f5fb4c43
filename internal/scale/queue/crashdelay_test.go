package queue_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestCallThatHarmsItsReplicaIsRetriedLater(t *testing.T) {
	lost := queue.Response{Began: true, Status: 502, Reason: "connection_lost"}
	interrupted := queue.Response{Status: 502, Header: http.Header{contract.HeaderInterrupted: {contract.RejectHandlerDown}}}
	held := func(d string) queue.Response {
		return queue.Response{Status: 504, Header: http.Header{contract.HeaderSlotHeld: {d}}}
	}
	crashWaits := [][2]time.Duration{{0, 10 * second}, {30 * second, minute}, {3 * minute, 6 * minute}, {15 * minute, 30 * minute}, {15 * minute, 30 * minute}}
	usualWaits := [][2]time.Duration{{0, 10 * second}, {0, 20 * second}, {0, 40 * second}, {0, 80 * second}}
	for name, c := range map[string]struct {
		answer     queue.Response
		maxWaitSet bool
		waits      [][2]time.Duration // the least and the most
		attempts   int
		crash      bool
	}{
		"the replica crashes":        {answer: lost, waits: crashWaits, attempts: 10, crash: true},
		"the handler crashes":        {answer: interrupted, waits: crashWaits, attempts: 10, crash: true},
		"the user has set the wait":  {answer: lost, maxWaitSet: true, waits: usualWaits, attempts: 10, crash: true},
		"the handler survives":       {answer: queue.Response{Status: 502, Header: http.Header{contract.HeaderInterrupted: {contract.InterruptedConnection}}}, waits: usualWaits, attempts: 10},
		"the handler answers 502":    {answer: queue.Response{Status: 502}, waits: usualWaits, attempts: 10},
		"it keeps its slot":          {answer: held("5m"), maxWaitSet: true, waits: [][2]time.Duration{usualWaits[0], {10 * minute, 10 * minute}, {15 * minute, 15 * minute}}, attempts: 10},
		"it keeps it for many hours": {answer: held("15h"), waits: [][2]time.Duration{usualWaits[0], {15 * time.Hour, 15 * time.Hour}, {8 * time.Hour, 9 * time.Hour}}, attempts: 3},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.putFunction(fn, 1, func(s *function.Spec) {
					defaultRetries(10)(s)
					s.Retry.Codes, s.Retry.MaxWaitSet = []int{502, 504}, c.maxWaitSet
				}).respond = func(*http.Request) queue.Response { return c.answer }
				weir := env.start(0, nil)
				id := weir.submit(fn, nil)
				for env.memory.Items() > 0 {
					time.Sleep(minute)
				}
				runs := env.runs(fn)
				if call := weir.getCall(id); call.State != storage.StateDead || len(runs) < c.attempts || strings.Contains(call.Reason, "the handler crashed") != c.crash {
					t.Fatalf("it is %s after %d attempts: %s", call.State, len(runs), call.Reason)
				}
				for i, want := range c.waits {
					if got := runs[i+1].start.Sub(runs[i].start); got < want[0] || got > want[1] {
						t.Errorf("wait %d was %v, want %v to %v", i+1, got, want[0], want[1])
					}
				}
			})
		})
	}
}

func TestOnlyACallThatAStopHasCutKeepsItsAttempt(t *testing.T) {
	signaled := http.Header{contract.HeaderInterrupted: {contract.RejectDraining}}
	for name, c := range map[string]struct {
		answer queue.Response
		want   storage.State
	}{
		"the connection breaks":       {queue.Response{Began: true, Status: 502, Reason: "connection_lost", StoppingPod: "p"}, storage.StateSucceeded},
		"it fails after the signal":   {queue.Response{Status: 500, Header: signaled, StoppingPod: "p"}, storage.StateSucceeded},
		"it fails before the signal":  {queue.Response{Status: 500, StoppingPod: "p"}, storage.StateFailed},
		"the liveness probe stops it": {queue.Response{Status: 500, Header: signaled}, storage.StateFailed},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				answers := make(chan queue.Response, 2)
				answers <- c.answer
				answers <- queue.Response{Status: 200}
				env.putFunction(fn, 1, defaultRetries(1)).respond = func(*http.Request) queue.Response { return <-answers }
				weir := env.start(0, nil)
				id := weir.submit(fn, nil)
				time.Sleep(second / 2)
				if call := weir.getCall(id); call.State != c.want || call.Attempts != 1 {
					t.Errorf("%+v", call)
				}
			})
		})
	}
}
