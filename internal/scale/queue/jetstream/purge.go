package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"math"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// LastSequences implements storage.Store.
func (s *session) LastSequences(ctx context.Context) (item, letter uint64, err error) {
	last := func(name string) (uint64, error) {
		stream, err := retry(ctx, s, func(ctx context.Context) (jetstream.Stream, error) { return s.js.Stream(ctx, name) })
		if err != nil {
			return 0, natserr.Wrap("last number of stream "+name, err)
		}
		return stream.CachedInfo().State.LastSeq, nil
	}
	item, err = last(s.queueName())
	if err == nil {
		letter, err = last(s.cfg.lettersName())
	}
	return item, letter, err
}

// RemoveOldest implements storage.Store. It does nothing on external servers: a purge also moves the lane's consumer, and
// a cluster can lose items when that goes wrong; see delivery.Ack.
func (s *callStream) RemoveOldest(ctx context.Context, lane storage.Lane, first, last uint64) (removed bool, removeErr error) {
	if !s.traits.ackDeletes {
		return false, nil
	}
	switch oldest, err := s.OldestItem(ctx, lane, 0); {
	case errors.Is(err, storage.ErrNotFound):
		return true, nil
	case err != nil || oldest.Seq < first:
		return false, err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	if err := s.outcomes.commitRecordsNow(ctx); err != nil {
		return false, err
	}
	_, err := s.purge(ctx, s.queueName(), s.subject(lane), last)
	return err == nil, natserr.Wrap("remove items of "+string(lane), err)
}

// purge deletes the messages of a subject with numbers up to through. It sends the request itself, because the client
// library drops the count, and only once, because a repetition would count nothing.
func (s *session) purge(ctx context.Context, stream, subject string, through uint64) (deleted int, purgeErr error) {
	if through == 0 { // for some versions of NATS, a sequence below 2 means all
		return 0, nil
	}
	request, _ := json.Marshal(jetstream.StreamPurgeRequest{Subject: subject, Sequence: min(through, math.MaxInt64) + 1}) // a text and a number
	msg, err := s.conn.RequestWithContext(ctx, s.apiPrefix()+"STREAM.PURGE."+stream, request)
	if err != nil {
		return 0, err
	}
	var response struct {
		Purged int                 `json:"purged"`
		Error  *jetstream.APIError `json:"error"`
	}
	err = json.Unmarshal(msg.Data, &response)
	if response.Error != nil {
		err = response.Error
	}
	return response.Purged, err
}
