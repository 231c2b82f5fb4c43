package queue_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
)

func TestDatasetExpiresOnlyIfNothingRuns(t *testing.T) {
	ofDataset := func(m *queue.Message) { m.Header.Set(queue.HeaderDataset, "true") }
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
			weir.checkCall(plain, queue.StateDead, 0, "expired")
			weir.checkCall(stuck, queue.StateDead, 0, "expired")
		})
	}
}

func TestRecordKeyAlonePreventsDuplicates(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putStage(firstStage, 0, 200, 0)
		env.putStage(secondStage, 0, 200, 0)
		weir := env.start(0, nil)
		submit := func(m queue.Message, key string) {
			m.Method, m.Path = "POST", "/"
			if _, _, err := weir.Submit(env.t.Context(), &m, key); err != nil {
				env.t.Fatal(err)
			}
			env.waitUntilEmpty(time.Minute)
		}
		submit(queue.Message{Function: firstStage, Header: http.Header{queue.HeaderDataset: {"true"}}}, "record-1")
		for _, body := range []string{"one boundary", "another boundary"} {
			submit(queue.Message{Function: secondStage, Header: http.Header{}, Body: []byte(body)}, env.runs(firstStage)[0].header.Get("Idempotency-Key"))
		}
		env.checkRuns(secondStage, 1)
	})
}
