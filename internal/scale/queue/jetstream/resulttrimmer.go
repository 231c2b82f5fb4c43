package jetstream

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	// The trimmer keeps these parts of the limits free, for the records that arrive while it works. The memory that the
	// server saves on the free records is about what the resultIndex needs for the others.
	freeBytesDivisor   = 8
	freeRecordsDivisor = 16
	// While results take less than 1/minResultsDivisor of a limit, other records have filled the stream, and no function is to blame.
	minResultsDivisor = 8
	// It looks at the stream whenever this instance has saved trimStepBytes or trimStepRecords, and after each evictionCheckInterval.
	trimStepBytes   = 1 << 20
	trimStepRecords = 128
	// It deletes up to maxDeletions results at once, but at most 1/deletionDivisor of a function's, so that equal ones take turns.
	maxDeletions    = 256
	deletionDivisor = 64
)

// resultTrimmer keeps the results of one function from displacing those of the others. The server deletes the oldest records of a
// full stream, whoever they belong to. So shortly before that, the trimmer deletes the oldest of the function that has the most:
// the most bytes if the stream runs out of bytes, and the most results if it runs out of records.
//
// It learns the functions by reading the stream, and begins with that when half of a limit is used. Each instance does so by itself,
// and they all choose the same results. The server still deletes the oldest records if the trimmer falls behind.
type resultTrimmer struct {
	stream *recordStream
	saved  atomic.Int64 // bytes since the last round
	wake   chan struct{}

	// Only run uses these. position is the number of the last record that it has read.
	index    resultIndex
	position uint64
	logged   time.Time
}

// recordLimit is a limit at which the server deletes the oldest records.
type recordLimit struct {
	amount    unit
	max, free int64
	// cause and logKey are for the log.
	cause, logKey string
}

func newResultTrimmer(stream *recordStream) *resultTrimmer {
	return &resultTrimmer{stream: stream, wake: make(chan struct{}, 1), index: resultIndex{}}
}

// countSave is called for each record that this instance saves.
func (t *resultTrimmer) countSave(size int) {
	if t.saved.Add(max(int64(size), trimStepBytes/trimStepRecords)) < trimStepBytes {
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
	info, err := t.observe(ctx)
	if err != nil {
		return err
	}
	limits, err := t.limits(ctx, info)
	isHalfUsed := func(l recordLimit) bool { return l.amount(volumeOf(info.State)) >= l.max/2 }
	if err != nil || !slices.ContainsFunc(limits, isHalfUsed) {
		return err
	}
	if err := t.readThrough(ctx, info.State.LastSeq); err != nil || info.State.LastSeq == lastAtOpen {
		return err
	}
	for _, limit := range limits {
		if err := t.keepBelow(ctx, limit); err != nil {
			return err
		}
	}
	return nil
}

func volumeOf(state jetstream.StreamState) volume {
	return volume{bytes: int64(state.Bytes), records: int64(state.Msgs)}
}

// observe returns the stream's description, and takes what the server has deleted out of the index.
func (t *resultTrimmer) observe(ctx context.Context) (*jetstream.StreamInfo, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	stream, err := t.stream.js.Stream(ctx, t.stream.cfg.recordsName())
	if err != nil {
		return nil, err
	}
	info := stream.CachedInfo()
	if info.State.LastSeq < t.position { // the stream was lost
		clear(t.index)
		t.position = 0
	}
	t.index.prune(time.Now(), info.State.FirstSeq)
	return info, nil
}

func (t *resultTrimmer) limits(ctx context.Context, info *jetstream.StreamInfo) ([]recordLimit, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	s := t.stream
	space, err := s.backend.SpaceForRecords(ctx, int64(info.State.Bytes))
	if err != nil {
		return nil, err
	}
	bytes := min(space, usableBytes(info, s.cfg.RecordBytes))
	byBytes := recordLimit{amount: inBytes, max: bytes, free: bytes / freeBytesDivisor, cause: causeTooMuchSpace, logKey: "max_bytes"}
	records := info.Config.MaxMsgs
	if records <= 0 || s.backend.IsOverfull() {
		return []recordLimit{byBytes}, nil
	}
	byNumber := recordLimit{amount: inRecords, max: records, free: records / freeRecordsDivisor, cause: causeTooMany, logKey: "max_results"}
	if records < s.cfg.MaxRecords {
		byNumber.cause = causeNoMemory + s.cfg.MemoryRemedy
	}
	return []recordLimit{byBytes, byNumber}, nil
}

// readThrough reads one record at a time. For a batch, the server would count the remaining records, and once the stream has a
// gap, it visits all subjects for that, while the connection waits.
func (t *resultTrimmer) readThrough(ctx context.Context, last uint64) error {
	for t.position < last {
		msg, err := t.stream.nextMessage(ctx, t.position)
		t.stream.backend.LimitBlocks(t.stream.cfg.recordsName())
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

// keepBelow deletes results until the free part of a limit is free. A result that another instance has deleted counts too, or
// both would free that much.
func (t *resultTrimmer) keepBelow(ctx context.Context, limit recordLimit) error {
	info, err := t.observe(ctx) // the reading may have taken long, and other instances may have trimmed meanwhile
	indexed := t.index.total(limit.amount)
	if err != nil || indexed < limit.max/minResultsDivisor {
		return err
	}
	// The index has more than the stream if it still has results that other instances have deleted.
	excess := max(limit.amount(volumeOf(info.State)), indexed) - (limit.max - limit.free)
	for excess > 0 && len(t.index) > 0 {
		function, results := t.index.largest(limit.amount)
		most := min(maxDeletions, 1+len(results)/deletionDivisor)
		var doomed []uint64
		for ; excess > 0 && len(doomed) < most; results = results[1:] {
			doomed = append(doomed, results[0].seq)
			excess -= limit.amount(results[0].volume())
		}
		if err := t.stream.deleteAll(ctx, doomed); err != nil {
			return err
		}
		t.logDeletion(function, limit)
		for range doomed {
			t.index.dropOldest(function)
		}
	}
	return nil
}

// logDeletion is called while the index still has the deleted results.
func (t *resultTrimmer) logDeletion(function string, limit recordLimit) {
	now := time.Now()
	if now.Sub(t.logged) < evictionLogInterval {
		return
	}
	t.logged = now
	logEviction(t.stream.log, t.index[function].results[0].age(now), limit.cause, "function", function, limit.logKey, limit.max)
}
