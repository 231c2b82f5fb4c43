package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// This file updates a store of format 1. There, the embedded server has its consumers in files, and the queue on
// external servers has the retention policy of a work queue, with which a cluster can lose calls (see
// delivery.Ack). NATS can change neither setting.

const (
	// migrationCheckInterval is the time between two checks whether the old stream is empty.
	migrationCheckInterval = time.Second
	// migrationLockTTL is how long an instance that was killed while it replaced the stream keeps others from going on.
	// An instance uses its lock for half of this time, so that its requests arrive in time.
	migrationLockTTL = 2 * attemptTimeout
	// maxMigrationPause limits the time between failed attempts, each of which delays new calls by up to migrationLockTTL.
	maxMigrationPause = time.Hour
)

var errLocked = fmt.Errorf("%w: another instance is replacing the stream of queued calls", storage.ErrUnavailable)

// migrationLock is stored in the meta stream. It is the lock of the instance that replaces the queue, and tells
// the next instance how to go on if that one is killed.
type migrationLock struct {
	// Locked is true until the instance has finished.
	Locked bool `json:"locked"`
	// Stream has the settings of the new stream. It is set before the old one is deleted, and cleared when the
	// new one exists.
	Stream *jetstream.StreamConfig `json:"stream,omitempty"`
}

func (s *Store) migrationSubject() string { return s.cfg.Name + ".m.replacement" }

// closedStreamSubject is the only subject of the old stream while it is being replaced, so that it accepts no calls.
func (s *Store) closedStreamSubject() string { return s.cfg.Name + ".replacing" }

// isLegacyQueue reports whether a stream is the queue of format 1, open or closed.
func (s *Store) isLegacyQueue(current jetstream.StreamConfig) bool {
	old := s.queueConfig()
	old.Retention = jetstream.WorkQueuePolicy
	closed := old
	closed.Subjects = []string{s.closedStreamSubject()}
	return current.Name == old.Name && (isCompatibleStream(current, old) || isCompatibleStream(current, closed))
}

// streamMigrator replaces the old stream. Only one goroutine uses it.
type streamMigrator struct {
	*Store
	migrationLock
	// seq is the number of the stored replacement, and seen is when this instance first read it.
	seq  uint64
	seen time.Time
}

// openLegacyQueue opens the queue on external servers if it has the old retention policy, or is being replaced.
// It returns nil in all other cases.
func (s *Store) openLegacyQueue(ctx context.Context) (jetstream.Stream, error) {
	r := &streamMigrator{Store: s}
	ctx, cancel := context.WithTimeout(ctx, 3*migrationLockTTL)
	defer cancel()
	stream, err := r.migrate(ctx, false)
	for errors.Is(err, errLocked) && wait.Sleep(ctx, retryInterval) == nil {
		stream, err = r.migrate(ctx, false)
	}
	if stream != nil {
		s.oldQueue.Store(true)
		s.log.Warn("the stream of queued calls has the retention policy of an older version of weir, with which a NATS cluster can lose calls when its servers restart; weir uses it, and replaces it as soon as it is empty",
			"stream", s.queueName())
	}
	return stream, s.explainError("stream "+s.queueName(), err)
}

// migrateLegacyQueue returns when this instance or another one has replaced the old stream.
func (s *Store) migrateLegacyQueue(ctx context.Context) {
	r := &streamMigrator{Store: s}
	var nextAttempt time.Time
	for pause := migrationLockTTL; s.oldQueue.Load() && wait.Sleep(ctx, migrationCheckInterval) == nil; {
		attempt := time.Now().After(nextAttempt)
		switch stream, err := r.migrate(ctx, attempt); {
		case err == nil:
			s.oldQueue.Store(stream != nil)
		case attempt && r.Locked && !errors.Is(err, errLocked) && ctx.Err() == nil:
			pause = min(2*pause, maxMigrationPause)
			nextAttempt = time.Now().Add(pause)
			s.log.Warn("the old stream of queued calls was not replaced; weir keeps using it", "error", s.explainError("stream "+s.queueName(), err), "next_attempt", pause)
		}
	}
}

// migrate gives the old stream weir's settings, or with mayDelete replaces it if it is unused. It also completes an
// interrupted replacement. It returns the old stream if that is still there.
//
// All changes need the lock, because NATS cannot delete a stream on a condition: one instance could delete the
// stream that another one has just created, or opened for calls again.
func (r *streamMigrator) migrate(ctx context.Context, mayDelete bool) (remainingOldStream jetstream.Stream, migrateErr error) {
	ctx, cancel := context.WithTimeout(ctx, migrationLockTTL/2)
	defer cancel()
	stream, err := r.findQueue(ctx)
	if err == nil {
		err = r.loadLock(ctx)
	}
	switch {
	case err != nil:
		return nil, err
	case stream == nil && r.Stream == nil && !r.Locked:
		return nil, nil
	case r.Locked && time.Since(r.seen) < migrationLockTTL:
		return nil, errLocked
	}
	if stream != nil && mayDelete {
		mayDelete, err = r.isUnused(ctx, stream)
		if err != nil {
			return nil, err
		}
	}
	if stream != nil && !mayDelete && !r.Locked {
		if _, differs := mergeConfig(stream.CachedInfo().Config, r.queueConfig()); !differs {
			return stream, nil
		}
	}
	if err := r.saveLock(ctx, migrationLock{Locked: true, Stream: r.Stream}); err != nil {
		return nil, err
	}
	// After an error the lock stays, because a request may still be on its way.
	stream, err = r.migrateLocked(ctx, mayDelete)
	if err == nil {
		err = r.saveLock(ctx, migrationLock{})
	}
	if err != nil {
		return nil, err
	}
	return stream, nil
}

func (r *streamMigrator) migrateLocked(ctx context.Context, mayDelete bool) (jetstream.Stream, error) {
	stream, err := r.findQueue(ctx)
	if err != nil {
		return nil, err
	}
	if stream != nil {
		config, _ := mergeConfig(stream.CachedInfo().Config, r.queueConfig())
		var lastSeq uint64
		if mayDelete {
			lastSeq, mayDelete, err = r.closeQueue(ctx, stream)
			if err != nil {
				return nil, err
			}
		}
		if !mayDelete {
			return r.js.UpdateStream(ctx, config)
		}
		// Sequence numbers are a part of IDs, and must not be used again.
		config.Retention, config.FirstSeq = jetstream.LimitsPolicy, lastSeq+1
		if err := r.saveLock(ctx, migrationLock{Locked: true, Stream: &config}); err != nil {
			return nil, err
		}
		if err := r.js.DeleteStream(ctx, config.Name); err != nil {
			return nil, err
		}
	}
	if r.Stream == nil {
		return nil, nil
	}
	stream, err = r.js.CreateStream(ctx, *r.Stream)
	if err == nil {
		_, err = r.clearFirstSeq(ctx, stream)
	}
	if err != nil && !errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) {
		return nil, err
	}
	r.log.Info("replaced the empty stream of queued calls that an older version of weir has created", "stream", r.queueName())
	return nil, nil
}

// findQueue returns the old stream, or nil if there is none.
func (r *streamMigrator) findQueue(ctx context.Context) (jetstream.Stream, error) {
	stream, err := r.js.Stream(ctx, r.queueName())
	if errors.Is(err, jetstream.ErrStreamNotFound) || err == nil && !r.isLegacyQueue(stream.CachedInfo().Config) {
		return nil, nil
	}
	return stream, err
}

// isUnused reports whether the old stream has no items.
func (r *streamMigrator) isUnused(ctx context.Context, stream jetstream.Stream) (bool, error) {
	_, err := stream.GetMsg(ctx, 1, jetstream.WithGetMsgSubject(r.subject(">")))
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return true, nil
	}
	return false, err
}

// closeQueue makes the stream accept no more items; Put retries meanwhile. unused is false if an item came
// first. Then the caller must restore the subjects.
func (r *streamMigrator) closeQueue(ctx context.Context, stream jetstream.Stream) (lastSeq uint64, unused bool, err error) {
	closed := stream.CachedInfo().Config
	closed.Subjects = []string{r.closedStreamSubject()}
	if _, err := r.js.UpdateStream(ctx, closed); err != nil {
		return 0, false, err
	}
	// When this message is stored, so are all items that the stream has received before.
	ack, err := r.publishRetrying(ctx, &nats.Msg{Subject: r.closedStreamSubject()})
	if err == nil {
		lastSeq = ack.Sequence
		unused, err = r.isUnused(ctx, stream)
	}
	if err == nil && !unused || natserr.Kind(err) == storage.ErrFull {
		err = stream.Purge(ctx, jetstream.WithPurgeSubject(r.closedStreamSubject()))
	}
	return lastSeq, unused, err
}

func (r *streamMigrator) loadLock(ctx context.Context) error {
	msg, err := r.meta.GetLastMsgForSubject(ctx, r.migrationSubject())
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		msg = &jetstream.RawStreamMsg{Data: []byte("{}")}
	} else if err != nil {
		return err
	}
	if msg.Sequence != r.seq {
		r.seq, r.seen = msg.Sequence, time.Now()
	}
	r.migrationLock = migrationLock{}
	return json.Unmarshal(msg.Data, &r.migrationLock)
}

// saveLock returns errLocked if another instance has saved a replacement since load.
func (r *streamMigrator) saveLock(ctx context.Context, next migrationLock) error {
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	ack, err := r.publish(ctx, &nats.Msg{Subject: r.migrationSubject(), Data: data,
		Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {strconv.FormatUint(r.seq, 10)}}})
	if natserr.IsWrongSequence(err) {
		return errLocked
	} else if err != nil {
		return err
	}
	r.migrationLock, r.seq, r.seen = next, ack.Sequence, time.Now()
	return nil
}
