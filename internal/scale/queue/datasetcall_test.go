package queue_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

//test:slow
func TestDatasetExpiresOnlyIfNothingRuns(t *testing.T) {
	ofDataset := func(m *storage.Message) { m.Header.Set(storage.HeaderDataset, "true") }
	for _, took := range []time.Duration{20 * time.Second, 2 * time.Minute} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			env.instances = 2
			env.putStage(firstStage, took, 200, 0)
			env.putFunction(firstStage, 1, nil)
			env.putFunction(secondStage, 0, nil)
			shortAge := func(c *queue.Config) { c.MaxAge = time.Minute }
			weir := env.start(0, shortAge)
			env.start(1, shortAge)
			for range 10 {
				weir.submit(firstStage, ofDataset)
			}
			plain, stuck := weir.submit(firstStage, nil), weir.submit(secondStage, ofDataset)
			time.Sleep(11 * took)
			env.checkRuns(firstStage, 10)
			weir.checkCall(plain, storage.StateDead, 0, "expired")
			weir.checkCall(stuck, storage.StateDead, 0, "expired")
		})
	}
}

func TestRecordKeyAloneMergesOnlyEqualCalls(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, 0)
		env.putStage(secondStage, 0, 200, 0)
		weir := env.start(0, nil)
		submit := func(m storage.Message, key string) {
			m.Method, m.Path = "POST", "/"
			if _, _, err := weir.Submit(env.t.Context(), &m, key); err != nil {
				env.t.Fatal(err)
			}
			env.waitUntilEmpty(time.Minute)
		}
		submit(storage.Message{Function: firstStage, Header: http.Header{storage.HeaderDataset: {"true"}}}, "record-1")
		for _, boundary := range []string{"first-attempt", "second-attempt"} {
			for _, part := range []string{"a", "b", "c"} {
				header := http.Header{"Content-Type": {"multipart/form-data; boundary=" + boundary}}
				body := "--" + boundary + "\r\n\r\n" + part + "\r\n--" + boundary + "--\r\n"
				submit(storage.Message{Function: secondStage, Header: header, Body: []byte(body)}, env.runs(firstStage)[0].header.Get("Idempotency-Key"))
			}
		}
		env.checkRuns(secondStage, 3)
	})
}

func TestLaterStageOfDatasetDoesNotExpire(t *testing.T) {
	for link, c := range map[string]struct {
		header, callback string
		forwardsKey      bool
		want             int
	}{
		"callback":             {header: "true", callback: toSecondStage, want: 6},
		"callback of a stage":  {header: "stage", callback: toSecondStage, want: 6},
		"forwarded key":        {header: "true", forwardsKey: true, want: 6},
		"callback of any call": {callback: toSecondStage, want: 3},
	} {
		t.Run(link, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				env.putStage(firstStage, 0, 200, 0)
				env.putStage(secondStage, 25*time.Second, 200, 0)
				env.putFunction(secondStage, 1, nil)
				weir := env.start(0, func(c *queue.Config) {
					c.MaxAge, c.Callbacks = time.Minute, callback.Config{Own: []string{"weir"}, Namespace: "fn"}
				})
				submit := func(m storage.Message, key string) {
					m.Method, m.Path = "POST", "/"
					if _, _, err := weir.Submit(env.t.Context(), &m, key); err != nil {
						env.t.Fatal(err)
					}
				}
				for _, key := range "abcdef" {
					header := http.Header{}
					if c.header != "" {
						header.Set(storage.HeaderDataset, c.header)
					}
					submit(storage.Message{Function: firstStage, Header: header, Callback: c.callback}, string(key))
				}
				if c.forwardsKey {
					env.waitUntilEmpty(time.Minute)
					for _, run := range env.runs(firstStage) {
						submit(storage.Message{Function: secondStage, Header: run.header.Clone()}, run.header.Get("Idempotency-Key"))
					}
				}
				time.Sleep(3 * time.Minute)
				env.checkRuns(secondStage, c.want)
			})
		})
	}
}

// To the queue, a suspended machine looks like a store that has not responded.
func TestDatasetOutlastsAnInterruption(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		runTest(t, queuetest.Config{}, func(env *testEnv) {
			shortAge := func(c *queue.Config) { c.MaxAge = time.Minute }
			weir := env.start(0, shortAge)
			record := weir.submit(firstStage, func(m *storage.Message) { m.Header.Set(storage.HeaderDataset, "true") })
			plain := weir.submit(firstStage, nil)
			if restarts {
				weir.stop()
			}
			env.failStore("Backlogs", "", -1)
			time.Sleep(3 * time.Minute)
			env.failStore("Backlogs", "", 0)
			if restarts {
				weir = env.start(0, shortAge)
			}
			time.Sleep(10 * time.Second) // the functions are not known yet
			env.putStage(firstStage, 0, 200, 0)
			env.waitUntilEmpty(time.Minute)
			weir.checkCall(record, storage.StateSucceeded, 1, "")
			weir.checkCall(plain, storage.StateDead, 0, "expired")
		})
	}
}
