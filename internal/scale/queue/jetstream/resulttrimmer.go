package jetstream

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// The trimmer keeps 1/headroomDivisor of the limit free, for the records that arrive while it works.
	headroomDivisor = 8
	// It looks at the stream whenever this instance has saved trimStepBytes, and after each evictionCheckInterval.
	trimStepBytes = 1 << 20
)

// resultTrimmer keeps the results of one function from displacing those of the others. The server deletes the oldest records of a
// full stream, whoever they belong to. So shortly before that, the trimmer deletes the oldest of the function with the most bytes.
//
// It learns the functions by reading the stream, and begins with that when half of the limit is used. Each instance does so by itself,
// and they all choose the same results. The server still deletes the oldest records if there are too many, or if the trimmer falls behind.
type resultTrimmer struct {
	stream *recordStream
	saved  atomic.Int64 // bytes since the last round
	wake   chan struct{}

	// Only run uses these. position is the number of the last record that it has read.
	index    resultIndex
	position uint64
	logged   time.Time
}

func newResultTrimmer(stream *recordStream) *resultTrimmer {
	return &resultTrimmer{stream: stream, wake: make(chan struct{}, 1), index: resultIndex{}}
}

// countSave is called for each record that this instance saves.
func (t *resultTrimmer) countSave(size int) {
	if t.saved.Add(int64(size)) < trimStepBytes {
		return
	}
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// run deletes nothing while the stream ends at lastAtOpen, so that a full store opens whole.
func (t *resultTrimmer) run(ctx context.Context, lastAtOpen uint64) {
	for {
		select {
		case <-t.wake:
		case <-time.After(evictionCheckInterval):
		case <-ctx.Done():
			return
		}
		t.saved.Store(0)
		if err := t.trim(ctx, lastAtOpen); err != nil { // others report an unavailable store
			t.stream.log.Debug("the results were not trimmed", "error", err)
		}
	}
}

func (t *resultTrimmer) trim(ctx context.Context, lastAtOpen uint64) error {
	info, limit, err := t.measure(ctx)
	if err != nil {
		return err
	}
	state, most := info.State, limit-limit/headroomDivisor
	if state.LastSeq < t.position { // the stream was lost
		clear(t.index)
		t.position = 0
	}
	t.index.prune(time.Now(), state.FirstSeq)
	if int64(state.Bytes) < limit/2 || fillsByNumber(info, most) {
		return nil
	}
	if err := t.readThrough(ctx, state.LastSeq); err != nil || state.LastSeq == lastAtOpen {
		return err
	}
	// The reading may have taken long, and other instances may have trimmed meanwhile.
	info, _, err = t.measure(ctx)
	if err != nil {
		return err
	}
	t.index.prune(time.Now(), info.State.FirstSeq)
	if t.index.bytes() < limit/headroomDivisor { // small records have filled the stream, so no function is known to be the largest
		return nil
	}
	// The index has more than the stream if it still has results that other instances have deleted.
	return t.delete(ctx, max(int64(info.State.Bytes), t.index.bytes())-most, limit)
}

// measure returns the stream's description, and how many bytes it may have.
func (t *resultTrimmer) measure(ctx context.Context) (_ *jetstream.StreamInfo, limit int64, _ error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	s := t.stream
	stream, err := s.js.Stream(ctx, s.cfg.recordsName())
	if err != nil {
		return nil, 0, err
	}
	info := stream.CachedInfo()
	space, err := s.backend.SpaceForRecords(ctx, int64(info.State.Bytes))
	return info, min(space, usableBytes(info, s.cfg.RecordBytes)), err
}

// fillsByNumber reports whether records of the present mean size reach their maximum number before they have so many bytes.
func fillsByNumber(info *jetstream.StreamInfo, bytes int64) bool {
	meanSize := int64(info.State.Bytes / max(1, info.State.Msgs))
	return info.Config.MaxMsgs > 0 && meanSize*info.Config.MaxMsgs < bytes
}

func (t *resultTrimmer) readThrough(ctx context.Context, last uint64) error {
	for t.position < last {
		msg, err := t.stream.nextMessage(ctx, t.position)
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return nil
		} else if err != nil {
			return err
		}
		t.index.add(msg)
		t.position = msg.Sequence
	}
	return nil
}

// delete frees excess bytes. A result that another instance has deleted counts too, or both would free that much.
func (t *resultTrimmer) delete(ctx context.Context, excess, limit int64) error {
	for excess > 0 {
		function, oldest, ok := t.index.largest()
		if !ok {
			return nil
		}
		_, err := retry(ctx, t.stream.session, func(ctx context.Context) (any, error) { return nil, t.stream.records.DeleteMsg(ctx, oldest.seq) })
		if err != nil && !errors.Is(natserr.Kind(err), storage.ErrNotFound) {
			return err
		}
		t.index.dropOldest(function)
		excess -= int64(oldest.size)
		if now := time.Now(); now.Sub(t.logged) >= evictionLogInterval {
			t.logged = now
			logEviction(t.stream.log, oldest.age(now), causeTooMuchSpace, "function", function, "max_bytes", limit)
		}
	}
	return nil
}
