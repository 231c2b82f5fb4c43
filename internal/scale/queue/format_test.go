package queue_test

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// startLogging starts an instance whose calls expire after a minute, and returns its log.
func (env *testEnv) startLogging() (*instance, *programtest.Log) {
	log := &programtest.Log{}
	return env.start(0, func(c *queue.Config) { c.Log, c.MaxAge = slog.New(slog.NewTextHandler(log, nil)), time.Minute }), log
}

func TestNewerDataIsLeftUnchanged(t *testing.T) {
	const newerRecord = `{"attempts":{"started":1},"v":2}`
	for name, c := range map[string]struct {
		format int
		change func(message []byte) []byte
		record string
	}{
		"format of the item": {format: storage.FormatVersion + 1},
		"unknown line":       {change: func(m []byte) []byte { return bytes.Replace(m, []byte("\r\n"), []byte("\r\nWeir-Priority: 1\r\n"), 1) }},
		"binary version":     {change: func([]byte) []byte { return []byte{3, 0, 0} }},
		"record":             {record: newerRecord},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{Format: c.format}, func(env *testEnv) {
				env.putFunction(fn, 1, nil)
				store := env.memory.Store()
				data := (&storage.Message{Function: fn, Method: "GET", Path: "/", Accepted: time.Now()}).Encode()
				if c.change != nil {
					data = c.change(data)
				}
				seq, _, _ := store.Put(ctx, storage.LaneOf(fn), data, "")
				id := storage.ID{Seq: seq}
				if c.record != "" {
					_, _ = store.FetchWithin(ctx, storage.LaneOf(fn), 1, 1<<20, 0)
					_ = store.Save(ctx, id, []byte(c.record), 0)
				}
				weir, log := env.startLogging()
				time.Sleep(150 * time.Second)
				if _, err := weir.Cancel(ctx, id); !errors.Is(err, storage.ErrNewerFormat) {
					t.Errorf("Cancel: got %v, want ErrNewer", err)
				}
				it, err := store.Get(ctx, seq)
				record, _ := store.Load(ctx, id)
				letters, _ := lettersOf(weir.DeadLetters(ctx, function.Ref{}, 0, 1))
				if err != nil || !bytes.Equal(it.Data, data) || string(record) != c.record || len(letters) > 0 || len(env.runs(fn)) > 0 {
					t.Errorf("got the item %q (%v), the record %q, %d dead letters and %d runs", it.Data, err, record, len(letters), len(env.runs(fn)))
				}
				if n := strings.Count(log.String(), "update this instance"); n != 3 {
					t.Errorf("%d warnings, want one a minute:\n%s", n, log)
				}
			})
		})
	}
}

func TestNewerDeadLetterIsLeftUnchanged(t *testing.T) {
	for _, data := range []string{"{\"v\":2}\nGET", "\x02binary"} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.putFunction(fn, 1, nil)
			weir, id := env.start(0, nil), storage.ID{Seq: 1}
			_ = env.memory.Store().AddDeadLetter(ctx, storage.LaneOf(fn), id, []byte(data))
			if _, err := weir.ResendDeadLetter(ctx, id); err == nil {
				t.Errorf("%q was sent again", data)
			}
			if d, err := weir.DeadLetter(ctx, id); err != nil || string(d.Body) != data || !strings.Contains(d.Reason, "newer version") {
				t.Errorf("%q: got %+v, %v", data, d, err)
			}
		})
	}
}

// Format 2 was released without a reader for format 1, and moved such calls to the dead letters.
func TestCallThatAnotherVersionCouldNotReadCanBeSentAgain(t *testing.T) {
	message, err := os.ReadFile("storage/testdata/format1/call")
	if err != nil {
		t.Fatal(err)
	}
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		ref, id := function.Ref{Name: "resize", Namespace: "shop"}, storage.ID{Seq: 1}
		env.putFunction(ref, 1, nil)
		env.setLatency(time.Millisecond) // the callback expires before its host is looked up
		weir := env.start(0, func(c *queue.Config) { c.Callbacks.MaxAge = time.Nanosecond })
		_ = env.memory.Store().AddDeadLetter(ctx, storage.LaneOf(ref), id, append([]byte(`{"v":1,"state":"dead","undecodable":true}`+"\n"), message...))
		if _, err := weir.ResendDeadLetter(ctx, id); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		if runs := env.runs(ref); len(runs) != 1 || runs[0].id != "order-17.4" {
			t.Errorf("got the runs %+v", runs)
		}
	})
}

func TestFailingFetchIsLogged(t *testing.T) {
	for failures, want := range map[int]int{2: 0, 20: 1} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.putFunction(fn, 1, nil)
			env.failStore("Fetch", "", failures)
			weir, log := env.startLogging()
			id := weir.submit(fn, nil)
			time.Sleep(30 * time.Second)
			weir.checkCall(id, storage.StateSucceeded, 1, "")
			if text := log.String(); strings.Count(text, "level=ERROR") != want || strings.Count(text, "fetched again") != want {
				t.Errorf("%d failures:\n%s", failures, text)
			}
		})
	}
}
