package jetstream

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// callStream owns the stream of the queued calls and callbacks, and its consumers.
type callStream struct {
	*session
	queue jetstream.Stream

	lanes      lanes
	redelivery redeliveryDetector
	search     consumerListThrottle
	// slowUntil is the time, in Unix seconds, until which FetchWithin asks for at most slowLinkPullBytes.
	slowUntil atomic.Int64
	// unserved is the last argument of SetUnservedLanes.
	unserved atomic.Pointer[[]storage.Lane]
}

func newCallStream(session *session) *callStream {
	return &callStream{session: session, lanes: lanes{known: map[storage.Lane]*laneState{}}}
}

// retryInterval is the time between two attempts of a request.
const retryInterval = 100 * time.Millisecond

// Put implements storage.Store. With external servers it retries until ctx ends. A message ID
// prevents duplicates.
func (s *callStream) Put(ctx context.Context, lane storage.Lane, data []byte, key string) (seq uint64, duplicate bool, err error) {
	if err := s.checkItem(lane, data); err != nil {
		return 0, false, err
	}
	return s.publishItem(ctx, lane, data, key)
}

// CanPutOnce implements storage.Store. This instance does not see what others store.
func (s *callStream) CanPutOnce() bool { return false }

// PutOnce implements storage.Store; see CanPutOnce.
func (s *callStream) PutOnce(context.Context, storage.Lane, []byte, storage.Nonce, storage.Ahead) (seq uint64, duplicate bool, _ error) {
	return 0, false, errors.ErrUnsupported
}

func (s *callStream) checkItem(lane storage.Lane, data []byte) error {
	if err := checkLane(lane); err != nil {
		return err
	}
	if len(data) > s.MaxItemSize() {
		return fmt.Errorf("put into %s: %w: %d bytes, the maximum is %d", lane, storage.ErrTooLarge, len(data), s.MaxItemSize())
	}
	return nil
}

func (s *callStream) publishItem(ctx context.Context, lane storage.Lane, data []byte, key string) (seq uint64, duplicate bool, _ error) {
	msg := &nats.Msg{Subject: s.subject(lane), Data: data, Header: nats.Header{formatHeader: {storage.FormatText}}}
	switch {
	case key != "":
		msg.Header.Set(jetstream.MsgIDHeader, messageID(lane, key))
	case s.traits.failsAlone:
		msg.Header.Set(jetstream.MsgIDHeader, rand.Text())
	}
	before := s.knownQueue.position()
	ack, err := s.publish(ctx, msg)
	if err != nil {
		return 0, false, natserr.Wrap("put into "+string(lane), err)
	}
	if s.traits.failsAlone && !ack.Duplicate && s.knownQueue.recordLastSeq(before, ack.Sequence, 1) {
		s.logLoss(s.queueName())
	}
	return ack.Sequence, ack.Duplicate && key != "", nil
}

// messageID returns a unique ID for a lane and a key, which may contain any bytes.
func messageID(lane storage.Lane, key string) string {
	sum := sha256.Sum256([]byte(string(lane) + "\x00" + key))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Get implements storage.Store.
func (s *callStream) Get(ctx context.Context, seq uint64) (storage.Item, error) {
	if seq == 0 {
		return storage.Item{}, fmt.Errorf("item 0: %w", storage.ErrNotFound)
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	msg, err := s.getMsg(ctx, s.queue, seq)
	if err != nil {
		return storage.Item{}, natserr.Wrap(fmt.Sprintf("item %d", seq), err)
	}
	return s.toItem(msg), nil
}

// OldestItem implements storage.Store.
func (s *callStream) OldestItem(ctx context.Context, lane storage.Lane, after uint64) (storage.Item, error) {
	if lane == "" {
		lane = ">"
	} else if err := checkLane(lane); err != nil {
		return storage.Item{}, err
	}
	msg, err := s.getMsg(ctx, s.queue, after+1, jetstream.WithGetMsgSubject(s.subject(lane)))
	if err != nil {
		return storage.Item{}, natserr.Wrap("oldest of "+string(lane), err)
	}
	return s.toItem(msg), nil
}

// Remove implements storage.Store.
func (s *callStream) Remove(ctx context.Context, seq uint64) error {
	return s.remove(ctx, seq, s.knownQueue.position().losses)
}

// remove removes an item that was read after this many losses. After one more, its number may be another item's.
func (s *callStream) remove(ctx context.Context, seq uint64, losses int) error {
	_, err := retryIn(ctx, s.session, s.windows.removals, func(ctx context.Context) (any, error) {
		if s.knownQueue.position().losses != losses {
			return nil, jetstream.ErrMsgNotFound
		}
		return nil, s.queue.DeleteMsg(ctx, seq)
	})
	return natserr.Wrap(fmt.Sprintf("remove item %d", seq), err)
}

func (s *callStream) toItem(msg *jetstream.RawStreamMsg) storage.Item {
	return storage.Item{Lane: s.laneOf(msg.Subject), Seq: msg.Sequence, Data: msg.Data, Stored: msg.Time, Format: itemFormat(msg.Header)}
}

// Subjects: NAME.q.LANE for items, NAME.r.NONCE.SEQ for records, NAME.d.LANE.ID for dead letters
// (with '/' instead of the dots of the lane), NAME.m.… for values that all instances share, and
// NAME.news for notifications, which are not stored.

func (s *session) subject(lane storage.Lane) string { return s.cfg.Name + ".q." + string(lane) }

func (s *session) laneOf(subject string) storage.Lane {
	return storage.Lane(strings.TrimPrefix(subject, s.cfg.Name+".q."))
}

// maxLaneName is more than the length of any function's name and namespace.
const maxLaneName = 400

// checkLane returns an error if a lane is not valid in a subject.
func checkLane(lane storage.Lane) error {
	if lane == "" || len(lane) > maxLaneName {
		return fmt.Errorf("lane %.50q: expected 1 to %d characters", lane, maxLaneName)
	}
	for token := range strings.SplitSeq(string(lane), ".") {
		if token == "" || strings.IndexFunc(token, func(r rune) bool {
			return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
		}) >= 0 {
			return fmt.Errorf("lane %q: expected names of letters, digits, - and _ with single dots between them", lane)
		}
	}
	return nil
}
