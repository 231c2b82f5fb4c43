package jetstream

import (
	"context"
	"encoding/json"
	"math"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue"
)

// LastNumbers implements queue.Store.
func (s *Store) LastNumbers(ctx context.Context) (item, letter uint64, err error) {
	last := func(name string) (uint64, error) {
		stream, err := retry(ctx, s, func(ctx context.Context) (jetstream.Stream, error) { return s.js.Stream(ctx, name) })
		if err != nil {
			return 0, wrapError("last number of stream "+name, err)
		}
		return stream.CachedInfo().State.LastSeq, nil
	}
	item, err = last(s.queueName())
	if err == nil {
		letter, err = last(s.lettersName())
	}
	return item, letter, err
}

// DeleteDeadLetters implements queue.Store. It sends the request itself, because the client library drops the count,
// and only once, because a repetition would count nothing.
func (s *Store) DeleteDeadLetters(ctx context.Context, lane queue.Lane, through uint64) (int, error) {
	// For some versions of NATS, a sequence below 2 means all.
	if err := checkLane(lane); err != nil || through == 0 {
		return 0, err
	}
	action := "delete dead letters of " + string(lane)
	request, _ := json.Marshal(jetstream.StreamPurgeRequest{ // it has only numbers and texts
		Subject: s.letterSubject(laneToken(lane), "*"), Sequence: min(through, math.MaxInt64) + 1,
	})
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	msg, err := s.conn.RequestWithContext(ctx, s.apiPrefix()+"STREAM.PURGE."+s.lettersName(), request)
	if err != nil {
		return 0, wrapError(action, err)
	}
	var response struct {
		Purged int                 `json:"purged"`
		Error  *jetstream.APIError `json:"error"`
	}
	err = json.Unmarshal(msg.Data, &response)
	if response.Error != nil {
		err = response.Error
	}
	return response.Purged, wrapError(action, err)
}
