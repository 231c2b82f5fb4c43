package queue

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"mime"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// headerDelivery has a new value each time that a handler gets a call with a record key; see storage.HeaderDataset.
const headerDelivery = "X-Weir-Delivery"

// prepareDatasetHeader changes the header of a request to a handler.
func prepareDatasetHeader(h http.Header) {
	delete(h, storage.HeaderDataset)
	if storage.IsRecordKey(h.Get(storage.HeaderIdempotencyKey)) {
		h.Set(headerDelivery, rand.Text())
	}
}

// submitForwarded is Submit for a call to which a handler has forwarded its record key. The call is a duplicate only if
// an earlier run of the handler has sent an identical request, so that a retry queues nothing twice. Identical requests
// from the same run are separate calls.
func (q *Queue) submitForwarded(ctx context.Context, m *storage.Message, key string) (id storage.ID, duplicate bool, err error) {
	key = fmt.Sprintln(key, m.Method, m.Path, m.Callback, storage.HashToNonce(bodyWithoutBoundary(m)))
	m.SetRecordKey(rand.Text()) // the next handler may forward it too
	id, duplicate, err = q.submit(ctx, m, key, space.NewCallShare)
	delivery := m.Header.Get(headerDelivery)
	if err != nil || delivery == "" {
		return id, duplicate, err
	}
	sent := storage.ID{Nonce: storage.HashToNonce([]byte("sent\x00" + id.Nonce.String() + delivery)), Seq: 1}
	err = q.cfg.Store.SaveUnlessEnded(ctx, sent, []byte{storage.RecordVersion}, q.cfg.Window, func([]byte) bool { return true })
	if !errors.Is(err, storage.ErrEnded) {
		return id, duplicate, err
	}
	m.Keyed = false
	m.SetRecordKey(rand.Text())
	return q.submit(ctx, m, "", space.NewCallShare)
}

// bodyWithoutBoundary makes equal forms compare equal: clients choose a random boundary for each multipart body.
func bodyWithoutBoundary(m *storage.Message) []byte {
	_, params, _ := mime.ParseMediaType(m.Header.Get("Content-Type"))
	if params["boundary"] == "" {
		return m.Body
	}
	return bytes.ReplaceAll(m.Body, []byte("--"+params["boundary"]), []byte("--"))
}

// ageCountsFrom returns when a call or callback has begun to age. A dataset starts anew after an interruption of weir.
func (q *Queue) ageCountsFrom(m *storage.Message) time.Time {
	if m.IsInDatasetPipeline() {
		if resumed := q.uptime.since(time.Now(), q.cfg.MaxAge); resumed.After(m.Accepted) {
			return resumed
		}
	}
	return m.Accepted
}

// waitingSince returns the time from which Config.MaxAge counts for a call.
func (j *job) waitingSince() time.Time {
	since := j.q.ageCountsFrom(j.m)
	if j.m.IsInDatasetPipeline() && j.queue.entry() != nil {
		if ran := time.UnixMilli(j.queue.ranAt.Load()); ran.After(since) {
			return ran
		}
	}
	return since
}

// expiry returns until when a callback is tried. One that takes a dataset to its next stage waits as long as that stage's lane
// is full. That ends, because the calls in the lane run or expire.
func (c *callbackSender) expiry(m *storage.Message) time.Time {
	if m.IsInDatasetPipeline() && c.client.ReceiverOf(m.Path).Own {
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
