package queue

import (
	"time"
)

const (
	// newerFormatDelay is the delay of an item that only a newer instance can process.
	newerFormatDelay = 5 * time.Second
	// newerFormatLogInterval is the minimum time between two log lines about such items.
	newerFormatLogInterval = time.Minute
)

// leaveToNewerInstance returns the decision for a call whose message or record has a newer format.
func (j *job) leaveToNewerInstance(err error) jobDecision {
	j.q.newerFormatLog.Do(func() {
		j.q.cfg.Log.Warn("asynchronous calls of a newer version of weir stay in the queue; update this instance to run them",
			"lane", string(j.lane), "item", j.id.Seq, "error", err)
	})
	return jobDecision{action: actionRequeue, delay: newerFormatDelay}
}
