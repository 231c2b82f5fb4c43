package queue

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strings"
	"time"
)

// HeaderDataset marks a call of weir calls submit. The handler does not get it. Such a call differs in three ways:
//
//   - It does not expire while other calls of its function run, because a dataset may take a week.
//   - The handler gets a special Idempotency-Key, the record key. With an ordinary key, a handler that forwards its
//     headers to several calls would unknowingly merge them into one; see submitForwarded. Other services can use the key
//     as usual.
//   - The beginning of a failed attempt's response is stored, so that the command can show it.
const HeaderDataset = "X-Weir-Dataset"

// laterStage is the value of HeaderDataset for the callbacks and calls that follow from such a call. It affects only their expiry.
const laterStage = "stage"

const (
	headerIdempotencyKey = "Idempotency-Key"
	recordKeyPrefix      = "weir-record-"
	// headerDelivery has a new value each time that a handler gets a call with such a key.
	headerDelivery = "X-Weir-Delivery"
)

// isOfDataset reports whether the call is in the first stage of a dataset.
func (m *Message) isOfDataset() bool {
	values := m.Header[HeaderDataset]
	return len(values) > 0 && values[0] != laterStage
}

// isInDatasetPipeline reports whether the call or callback belongs to any stage of a dataset.
func (m *Message) isInDatasetPipeline() bool {
	return len(m.Header[HeaderDataset]) > 0 || isRecordKey(m.Header.Get(headerIdempotencyKey))
}

// isRecordKey reports whether an Idempotency-Key is one that weir has given to a handler.
func isRecordKey(key string) bool {
	rest, ok := strings.CutPrefix(key, recordKeyPrefix)
	_, err := parseNonce(rest)
	return ok && err == nil
}

func (m *Message) setRecordKey(from string) {
	m.Header.Set(headerIdempotencyKey, recordKeyPrefix+hashToNonce([]byte(from)).String())
}

// prepareDatasetHeader changes the header of a request to a handler.
func prepareDatasetHeader(h http.Header) {
	delete(h, HeaderDataset)
	if isRecordKey(h.Get(headerIdempotencyKey)) {
		h.Set(headerDelivery, rand.Text())
	}
}

// submitForwarded is Submit for a call to which a handler has forwarded its record key. The call is a duplicate only if
// an earlier run of the handler has sent an identical request, so that a retry queues nothing twice. Identical requests
// from the same run are separate calls.
func (q *Queue) submitForwarded(ctx context.Context, m *Message, key string) (id ID, duplicate bool, err error) {
	key = fmt.Sprintln(key, m.Method, m.Path, m.Callback, hashToNonce(m.bodyWithoutBoundary()))
	m.setRecordKey(rand.Text()) // the next handler may forward it too
	id, duplicate, err = q.submit(ctx, m, key, newCallShare)
	delivery := m.Header.Get(headerDelivery)
	if err != nil || delivery == "" {
		return id, duplicate, err
	}
	sent := ID{hashToNonce([]byte("sent\x00" + id.Nonce.String() + delivery)), 1}
	err = q.cfg.Store.SaveUnlessEnded(ctx, sent, []byte{recordVersion}, q.cfg.Window, func([]byte) bool { return true })
	if !errors.Is(err, ErrEnded) {
		return id, duplicate, err
	}
	m.Keyed = false
	m.setRecordKey(rand.Text())
	return q.submit(ctx, m, "", newCallShare)
}

// bodyWithoutBoundary makes equal forms compare equal: clients choose a random boundary for each multipart body.
func (m *Message) bodyWithoutBoundary() []byte {
	_, params, _ := mime.ParseMediaType(m.Header.Get("Content-Type"))
	if params["boundary"] == "" {
		return m.Body
	}
	return bytes.ReplaceAll(m.Body, []byte("--"+params["boundary"]), []byte("--"))
}

// ageCountsFrom returns when a call or callback has begun to age. A dataset starts anew after an interruption of weir.
func (q *Queue) ageCountsFrom(m *Message) time.Time {
	if m.isInDatasetPipeline() {
		if resumed := q.uptime.since(time.Now(), q.cfg.MaxAge); resumed.After(m.Accepted) {
			return resumed
		}
	}
	return m.Accepted
}

// waitingSince returns the time from which Config.MaxAge counts for a call.
func (j *job) waitingSince() time.Time {
	since := j.q.ageCountsFrom(j.m)
	if j.m.isInDatasetPipeline() && j.queue.entry() != nil {
		if ran := time.UnixMilli(j.queue.ranAt.Load()); ran.After(since) {
			return ran
		}
	}
	return since
}

// expiry returns until when a callback is tried. One that takes a dataset to its next stage waits as long as that stage's lane
// is full. That ends, because the calls in the lane run or expire.
func (c *callbackSender) expiry(m *Message) time.Time {
	if m.isInDatasetPipeline() && c.receiverOf(m.Path).own {
		return time.Now().Add(c.cfg.MaxAge)
	}
	return c.q.ageCountsFrom(m).Add(c.cfg.MaxAge)
}

// pollRanAt updates and returns f.ranAt. Calls count as running only if two polls in a row see some, because a call that
// a pod rejects also has a slot for a moment.
func (f *functionQueue) pollRanAt() int64 {
	if running := f.running() > 0; f.ranAtLastPoll.Swap(running) && running {
		f.ranAt.raise(time.Now().UnixMilli())
	}
	return f.ranAt.Load()
}
