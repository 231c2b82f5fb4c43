package queue

import (
	"strings"
	"time"
)

// HeaderDataset marks a call of weir calls submit. The handler does not get it. Such a call differs in three ways:
//
//   - It does not expire while other calls of its function run, because a dataset may need a week.
//   - The handler gets another Idempotency-Key, which weir ignores. The user has not chosen a key, and a handler that forwards
//     its headers to many calls would make them one. It still identifies the record for other services.
//   - The record has the start of a failed attempt's response, for the command to show.
const HeaderDataset = "X-Weir-Dataset"

const (
	headerIdempotencyKey = "Idempotency-Key"
	ignoredKeyPrefix     = "weir-record-"
)

func (m *Message) isOfDataset() bool { return len(m.Header[HeaderDataset]) > 0 }

// effectiveKey returns the Idempotency-Key that counts for a new call, and replaces that of a dataset in the header.
func (m *Message) effectiveKey(key string) string {
	if rest, ok := strings.CutPrefix(key, ignoredKeyPrefix); ok {
		if _, err := parseNonce(rest); err == nil {
			return ""
		}
	}
	if key != "" && m.isOfDataset() {
		m.Header.Set(headerIdempotencyKey, ignoredKeyPrefix+hashToNonce([]byte(key)).String())
	}
	return key
}

// waitingSince returns the time from which Config.MaxAge counts for a call.
func (j *job) waitingSince() time.Time {
	if j.m.isOfDataset() && j.queue.entry() != nil {
		if ran := time.UnixMilli(j.queue.ranAt.Load()); ran.After(j.m.Accepted) {
			return ran
		}
	}
	return j.m.Accepted
}

// pollRanAt is called at each poll. A call that a pod rejects has a slot too, but hardly at two polls in a row.
func (f *functionQueue) pollRanAt() int64 {
	if running := f.running() > 0; f.ranAtLastPoll.Swap(running) && running {
		f.ranAt.raise(time.Now().UnixMilli())
	}
	return f.ranAt.Load()
}
