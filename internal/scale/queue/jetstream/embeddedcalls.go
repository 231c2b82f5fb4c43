package jetstream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/embedded"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// embeddedCalls wraps the callStream of the embedded server, which is a work queue with no other writers. putonce.go has the
// calls with a nonce.
type embeddedCalls struct {
	*callStream
	server *embedded.Server
	nonces nonceIndex
}

func newEmbeddedCalls(calls *callStream, outcomes *recordStream, server *embedded.Server) *embeddedCalls {
	return &embeddedCalls{callStream: calls, server: server, nonces: nonceIndex{
		lastAtOpen: calls.queue.CachedInfo().State.LastSeq,
		shortLane:  defaultShortLane,
		ended:      nonceSearch{store: outcomes},
		lanes:      map[storage.Lane]*laneNonces{},
	}}
}

func (s *embeddedCalls) commitItems(ctx context.Context) error {
	return s.server.Commit(ctx, s.queueName(), true)
}

func (s *embeddedCalls) commitRecords(ctx context.Context) error {
	return s.server.Commit(ctx, s.cfg.recordsName(), false)
}

// commitRecordsNow is for a client that waits, and may cancel one call after the other.
func (s *embeddedCalls) commitRecordsNow(ctx context.Context) error {
	return s.server.Commit(ctx, s.cfg.recordsName(), true)
}

func (s *embeddedCalls) Put(ctx context.Context, lane storage.Lane, data []byte, key string) (seq uint64, duplicate bool, err error) {
	seq, duplicate, err = s.putUnsynced(ctx, lane, data, key)
	if err != nil {
		return 0, false, err
	}
	return seq, duplicate, s.commitItems(ctx)
}

func (s *embeddedCalls) putUnsynced(ctx context.Context, lane storage.Lane, data []byte, key string) (seq uint64, duplicate bool, err error) {
	if err := s.checkItem(lane, data); err != nil {
		return 0, false, err
	}
	if err := s.server.CheckDisk(ctx, len(data)); err != nil {
		return 0, false, fmt.Errorf("put into %s: %w", lane, err)
	}
	seq, duplicate, err = s.publishItem(ctx, lane, data, key)
	s.server.LimitBlocks(s.queueName())
	if err == nil && key != "" && !duplicate {
		s.server.CountKey()
	}
	return seq, duplicate, err
}

func (s *embeddedCalls) Get(ctx context.Context, seq uint64) (storage.Item, error) {
	defer s.server.LimitLookups(seq)
	return s.callStream.Get(ctx, seq)
}

func (s *embeddedCalls) Remove(ctx context.Context, seq uint64) error {
	if err := s.commitRecordsNow(ctx); err != nil {
		return err
	}
	defer s.server.LimitBlocks(s.queueName())
	return s.callStream.Remove(ctx, seq)
}

func (s *embeddedCalls) RemoveOldest(ctx context.Context, lane storage.Lane, first, last uint64) (removed bool, removeErr error) {
	switch oldest, err := s.OldestItem(ctx, lane, 0); {
	case errors.Is(err, storage.ErrNotFound):
		return true, nil
	case err != nil || oldest.Seq < first:
		return false, err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	if err := s.commitRecordsNow(ctx); err != nil {
		return false, err
	}
	_, err := s.purge(ctx, s.queueName(), s.subject(lane), last)
	return err == nil, natserr.Wrap("remove items of "+string(lane), err)
}

func (s *embeddedCalls) ItemUsage(ctx context.Context) (storage.Usage, error) {
	u, err := s.callStream.ItemUsage(ctx)
	if err != nil {
		return u, err
	}
	u.DiskFree, u.DiskReserve, err = s.server.DiskSpace()
	return u, err
}

func (s *embeddedCalls) FetchWithin(ctx context.Context, lane storage.Lane, n, maxBytes int, wait time.Duration) ([]storage.Delivery, error) {
	deliveries, err := s.callStream.FetchWithin(ctx, lane, n, maxBytes, wait)
	s.server.LimitBlocks(s.queueName())
	for i, d := range deliveries {
		deliveries[i] = &embeddedDelivery{delivery: d.(*delivery), calls: s}
	}
	return deliveries, err
}

func (s *embeddedCalls) AckAll(ctx context.Context, deliveries []storage.Delivery) error {
	if err := s.commitRecords(ctx); err != nil {
		return err
	}
	defer s.server.LimitBlocks(s.queueName())
	messages := make([]*nats.Msg, len(deliveries))
	for i, d := range deliveries {
		messages[i] = &nats.Msg{Subject: d.(*embeddedDelivery).msg.Reply, Data: []byte("+ACK")}
	}
	if err := s.requestAll(ctx, s.windows.removals, messages, func([]byte) error { return nil }); err != nil {
		return natserr.Wrap(fmt.Sprintf("acknowledge %d items", len(deliveries)), err)
	}
	for _, d := range deliveries {
		d.(*embeddedDelivery).leases.remove(d.Item().Seq)
	}
	return nil
}

// embeddedDelivery is a delivery from a work queue, in which an acknowledgement deletes its item.
type embeddedDelivery struct {
	*delivery
	calls *embeddedCalls
}

func (d *embeddedDelivery) Ack(ctx context.Context) error {
	if err := d.calls.commitRecords(ctx); err != nil {
		return err
	}
	defer d.calls.server.LimitBlocks(d.calls.queueName())
	if err := d.calls.requestRetrying(ctx, d.calls.windows.removals, d.msg.Reply, []byte("+ACK")); err != nil {
		return natserr.Wrap(fmt.Sprintf("acknowledge item %d", d.item.Seq), err)
	}
	d.leases.remove(d.item.Seq)
	return nil
}
