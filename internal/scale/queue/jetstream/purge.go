package jetstream

import (
	"context"
	"encoding/json"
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

// RemoveOldest implements storage.Store. It does nothing: a purge also moves the lane's consumer, and a cluster can lose items
// when that goes wrong; see delivery.Ack.
func (s *callStream) RemoveOldest(context.Context, storage.Lane, uint64, uint64) (removed bool, _ error) {
	return false, nil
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
