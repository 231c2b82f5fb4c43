package queue

import (
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// newerFormatDelay is the delay of an item that only a newer instance can process.
	newerFormatDelay = 5 * time.Second
	// newerFormatLogInterval is the minimum time between two log lines about such items.
	newerFormatLogInterval = time.Minute
)

// encodeCall returns a call in a format that all instances with this store can read.
func (q *Queue) encodeCall(m *storage.Message) []byte {
	if q.cfg.Store.CommonFormatVersion() == 1 && m.Lane() != storage.CallbackLane {
		return storage.EncodeCallV1(m)
	}
	return m.Encode()
}

// leaveToNewerInstance returns the decision for a call whose message or record has a newer format.
func (j *job) leaveToNewerInstance(err error) jobDecision {
	j.q.newerFormatLog.Do(func() {
		j.q.cfg.Log.Warn("asynchronous calls of a newer version of weir stay in the queue; update this instance to run them",
			"lane", string(j.lane), "item", j.id.Seq, "error", err)
	})
	return jobDecision{action: actionRequeue, delay: newerFormatDelay}
}
