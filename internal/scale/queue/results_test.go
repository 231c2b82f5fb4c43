package queue_test

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func lettersOf(page queue.DeadLetterPage, err error) ([]queue.DeadLetter, error) {
	return page.DeadLetters, err
}

func TestPagesOfResultsEndByBytes(t *testing.T) {
	const calls, large = 700, 600 << 10
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(r *http.Request) queue.Response {
			size, _ := strconv.Atoi(r.Header.Get("X-Call-Id"))
			return queue.Response{Status: 200, Body: make([]byte, size)}
		}
		weir := env.start(0, func(cfg *queue.Config) { cfg.ResultSize = large })
		for i := range calls {
			size := 10
			if i%350 >= 330 { // when the reader has reached its full speed
				size = large
			}
			weir.submit(fn, func(m *storage.Message) { m.CallID = strconv.Itoa(size) })
		}
		time.Sleep(time.Minute)
		seen := map[string]bool{}
		for page := (queue.ResultPage{More: true}); page.More; {
			var err error
			page, err = weir.Results(env.t.Context(), fn, "", page.Next)
			if err != nil {
				t.Fatal(err)
			}
			size := 0
			for _, call := range page.Calls {
				seen[call.ID] = true
				size += len(call.Result.Body)
			}
			if size > 2<<20+large {
				t.Errorf("a page has %d bytes", size)
			}
		}
		if len(seen) != calls {
			t.Errorf("got %d of %d results", len(seen), calls)
		}
	})
}

func TestPagesOfLargeDeadLettersEndEarly(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response { return queue.Response{Status: 402} }
		weir := env.start(0, nil)
		for range 50 {
			weir.submit(fn, func(m *storage.Message) { m.Body = make([]byte, 900<<10) })
		}
		time.Sleep(time.Minute)
		first, err := weir.DeadLetters(env.t.Context(), fn, 0, 100)
		if err != nil || first.Next == 0 {
			t.Fatalf("got %d dead letters on one page, %v", len(first.DeadLetters), err)
		}
		second, err := weir.DeadLetters(env.t.Context(), fn, first.Next, 100)
		if err != nil || second.Next != 0 || len(first.DeadLetters)+len(second.DeadLetters) != 50 {
			t.Errorf("got %d and %d dead letters, next %d, %v", len(first.DeadLetters), len(second.DeadLetters), second.Next, err)
		}
	})
}

func TestResultThatDoesNotFitIntoTheStoreIsAbsent(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 100_000}, func(env *testEnv) {
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response { return queue.Response{Status: 200, Body: make([]byte, 90_000)} }
		weir := env.start(0, func(cfg *queue.Config) { cfg.ResultSize = 1 << 20 })
		id := weir.submit(fn, nil)
		time.Sleep(time.Minute)
		call, err := weir.LookUpCall(env.t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		stored, _ := env.memory.Store().Load(env.t.Context(), id)
		r := call.Result
		if len(stored) > 100_000 || len(r.Body) > 0 || !r.Cut || !strings.Contains(r.CutRemedy(), "max_payload") {
			t.Errorf("the record has %d bytes, its body %d, and the remedy is %q", len(stored), len(r.Body), r.CutRemedy())
		}
	})
}

func TestQueriesWaitForMemory(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, withLittleMemory)
		first, err := weir.ReserveRead(env.t.Context(), queue.ReadOne)
		if err != nil {
			t.Fatal("the only query does not fit:", err)
		}
		ctx, cancel := context.WithTimeout(env.t.Context(), time.Second)
		defer cancel()
		if _, err := weir.ReserveRead(ctx, queue.ReadOne); !errors.Is(err, queue.ErrTooManyReads) {
			t.Errorf("a second query got %v", err)
		}
		time.AfterFunc(time.Second, func() { first.Release() })
		if _, err := weir.ReserveRead(env.t.Context(), queue.ReadOne); err != nil {
			t.Errorf("after the first has ended: %v", err)
		}
	})
}

// With a high WEIR_ASYNC_MAX_BODY, only three of the largest messages fit, and each read of external servers takes a while.
// Each running dataset asks for one page after the other, and a page can take half a second.
func TestLookupDoesNotWaitForPages(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		weir := env.start(0, withLittleMemory)
		read := func(extent queue.Read, takes time.Duration) {
			reserved, err := weir.ReserveRead(env.t.Context(), extent)
			if err != nil {
				t.Error(err)
				return
			}
			time.Sleep(takes)
			reserved.Release()
		}
		var datasets sync.WaitGroup
		for range 10 {
			datasets.Go(func() { read(queue.ReadPage, second/2) })
		}
		synctest.Wait()
		began := time.Now()
		read(queue.ReadOne, 0)
		if took := time.Since(began); took > 0 {
			t.Errorf("the lookup has waited for %v", took)
		}
		datasets.Wait()
	})
}

func TestPageReadsSideBySideWhileOtherPagesHoldTheMemory(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 1 << 20}, func(env *testEnv) {
		const calls = 200
		env.putFunction(fn, calls, nil)
		budget := memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 512 << 20, Free: 512 << 20} }})
		weir := env.start(0, func(cfg *queue.Config) {
			cfg.StoreIsExternal = true
			cfg.Memory = budget
			cfg.ResultSize = 64 << 10
		})
		for range calls {
			weir.submit(fn, nil)
		}
		time.Sleep(minute)
		others := memory.Reservation{Account: budget.NewAccount(memory.Read)}
		others.Add(memory.Size{Heap: budget.Spare()})

		env.setLatency(20 * time.Millisecond)
		defer env.setLatency(0)
		page, err := weir.Results(env.t.Context(), fn, "", 0)
		if err != nil || len(page.Calls) != calls {
			t.Errorf("got %v, and %d of %d results on the first page", err, len(page.Calls), calls)
		}
	})
}

func TestSmallReadsOfExternalServersRunSideBySide(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 8 << 20}, func(env *testEnv) {
		env.putFunction(fn, 0, nil)
		weir := env.start(0, func(cfg *queue.Config) {
			cfg.StoreIsExternal = true
			cfg.Memory = memory.New(memory.Config{Measure: func() memory.Usage { return memory.Usage{Limit: 512 << 20, Free: 512 << 20} }})
		})
		queriesAtOnce := func() (n int) {
			ctx, cancel := context.WithTimeout(env.t.Context(), time.Millisecond)
			defer cancel()
			for ; n < 100; n++ {
				read, err := weir.ReserveRead(ctx, queue.ReadOne)
				if err != nil {
					break
				}
				defer read.Release()
			}
			return n
		}
		poll := func(bodySize int) {
			id := weir.submit(fn, func(m *storage.Message) { m.Body = make([]byte, bodySize) })
			for range 20 {
				if _, err := weir.LookUpCall(env.t.Context(), id); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, step := range []struct {
			when        string
			do          func()
			least, most int
		}{
			{"at first", func() {}, 1, 3},
			{"after small reads", func() { poll(100) }, 100, 100},
			{"after large reads", func() { poll(7 << 20) }, 1, 8},
			{"after small reads and a pause", func() { poll(100); time.Sleep(time.Minute) }, 1, 3},
		} {
			step.do()
			if n := queriesAtOnce(); n < step.least || n > step.most {
				t.Errorf("%s, %d queries run at once, want %d to %d", step.when, n, step.least, step.most)
			}
		}
	})
}

func TestQueryLeavesMemoryToRequests(t *testing.T) {
	runTest(t, queuetest.Config{MaxData: 32 << 20}, func(env *testEnv) {
		var budget *memory.Budget
		weir := env.start(0, func(cfg *queue.Config) {
			withLittleMemory(cfg)
			budget = cfg.Memory
		})
		before := budget.Spare()
		if _, err := weir.ReserveRead(env.t.Context(), queue.ReadOne); err != nil {
			t.Fatal(err)
		}
		if left := budget.Spare(); left < before/2 {
			t.Errorf("a query leaves %d of %d bytes", left, before)
		}
	})
}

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
		submit := func(ref function.Ref, callID, callback string) storage.ID {
			defer time.Sleep(5 * time.Second)
			return weir.submit(ref, func(m *storage.Message) { m.CallID, m.Callback = callID, callback })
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
