package queue

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"
)

// HeaderDataset marks a call of weir calls submit. The handler does not get it. Such a call differs in three ways:
//
//   - It does not expire while other calls of its function run, because a dataset may need a week.
//   - The handler gets another Idempotency-Key, which weir recognizes. The user has not chosen a key, and a handler that forwards
//     its headers to many calls would make them one. It still identifies the record for other services.
//   - The record has the start of a failed attempt's response, for the command to show.
const HeaderDataset = "X-Weir-Dataset"

const (
	headerIdempotencyKey = "Idempotency-Key"
	recordKeyPrefix      = "weir-record-"
)

func (m *Message) isOfDataset() bool { return len(m.Header[HeaderDataset]) > 0 }

// effectiveKey returns the Idempotency-Key that counts for a new call, and replaces weir's own keys in the header.
//
// A forwarded key makes only the same requests one call, so that a retry of the handler queues nothing twice. If X-Retry shows that
// one attempt sends the same request again, that is a call of its own.
func (q *Queue) effectiveKey(ctx context.Context, m *Message, key string) (string, error) {
	rest, isForwarded := strings.CutPrefix(key, recordKeyPrefix)
	if _, err := parseNonce(rest); err != nil || !isForwarded {
		if key != "" && m.isOfDataset() {
			m.Header.Set(headerIdempotencyKey, recordKeyPrefix+hashToNonce([]byte(key)).String())
		}
		return key, nil
	}
	key = fmt.Sprintln(key, m.Function, m.Method, m.Path, m.Callback, hashToNonce(m.Body))
	m.Header.Set(headerIdempotencyKey, recordKeyPrefix+hashToNonce([]byte(rand.Text())).String()) // the next handler may forward it too
	attempt := m.Header.Get(headerRetry)
	if attempt == "" {
		return key, nil
	}
	sent, err := q.deriveNonce(ctx, "attempt", key+attempt)
	if err == nil {
		err = q.cfg.Store.SaveUnlessEnded(ctx, ID{sent, 1}, []byte{recordVersion}, q.cfg.Window, func([]byte) bool { return true })
	}
	if errors.Is(err, ErrEnded) {
		return "", nil
	}
	return key, err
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
