package queue_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
)

//test:slow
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

func TestRecordKeyAloneMergesOnlyEqualCalls(t *testing.T) {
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
		for _, boundary := range []string{"first-attempt", "second-attempt"} {
			for _, part := range []string{"a", "b", "c"} {
				header := http.Header{"Content-Type": {"multipart/form-data; boundary=" + boundary}}
				body := "--" + boundary + "\r\n\r\n" + part + "\r\n--" + boundary + "--\r\n"
				submit(queue.Message{Function: secondStage, Header: header, Body: []byte(body)}, env.runs(firstStage)[0].header.Get("Idempotency-Key"))
			}
		}
		env.checkRuns(secondStage, 3)
	})
}
