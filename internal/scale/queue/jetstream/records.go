package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// itemName names a call in an error. Errors are logged, and the ID is a secret.
func itemName(id storage.ID) string { return "item " + strconv.FormatUint(id.Seq, 10) }

func (s *Store) recordSubject(id storage.ID) string {
	return s.cfg.Name + ".r." + id.Nonce.String() + "." + strconv.FormatUint(id.Seq, 36)
}

func (s *Store) noncePattern(nonce storage.Nonce) string {
	return s.cfg.Name + ".r." + nonce.String() + ".*"
}

// recordMessage returns the message for a record. The server counts whole seconds, so keep is rounded up.
func (s *Store) recordMessage(id storage.ID, record []byte, keep time.Duration) *nats.Msg {
	s.recordSizes.add(len(record))
	msg := &nats.Msg{Subject: s.recordSubject(id), Data: record, Header: nats.Header{}}
	if keep > 0 {
		seconds := int64((keep + time.Second - 1) / time.Second)
		msg.Header.Set(jetstream.MsgTTLHeader, strconv.FormatInt(seconds, 10)+"s")
	}
	return msg
}

// Save implements storage.Store.
func (s *Store) Save(ctx context.Context, id storage.ID, record []byte, keep time.Duration) error {
	s.backend.BeforeSave(ctx, len(record))
	_, err := s.publishRetrying(ctx, s.recordMessage(id, record, keep))
	return natserr.Wrap("save record of "+itemName(id), err)
}

// SaveUnlessEnded implements storage.Store. Its first write expects that there is no record yet.
func (s *Store) SaveUnlessEnded(ctx context.Context, id storage.ID, record []byte, keep time.Duration, ended func([]byte) bool) error {
	s.backend.BeforeSave(ctx, len(record))
	msg := s.recordMessage(id, record, keep)
	for expected := uint64(0); ; {
		msg.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(expected, 10))
		if _, err := s.publishRetrying(ctx, msg); !natserr.IsWrongSequence(err) {
			return natserr.Wrap("save record of "+itemName(id), err)
		}
		switch stored, err := s.lastMessage(ctx, s.recordsByID, msg.Subject); {
		case err == nil && ended(stored.Data):
			return storage.ErrEnded
		case err == nil && stored.Sequence != expected:
			expected = stored.Sequence
		case err != nil && !errors.Is(err, jetstream.ErrMsgNotFound):
			return natserr.Wrap("save record of "+itemName(id), err)
		default: // the record has expired, or the cluster is still replicating another write
			expected = 0
			_ = wait.Sleep(ctx, retryInterval)
		}
	}
}

// Load implements storage.Store.
func (s *Store) Load(ctx context.Context, id storage.ID) (encodedRecord []byte, _ error) {
	msg, err := s.lastMessage(ctx, s.recordsByID, s.recordSubject(id))
	if err != nil {
		return nil, natserr.Wrap("record of "+itemName(id), err)
	}
	return msg.Data, nil
}

// FindByNonce implements storage.Store. If there are several records, it returns the last one.
func (s *Store) FindByNonce(ctx context.Context, nonce storage.Nonce) (storage.ID, error) {
	msg, err := s.lastMessage(ctx, s.records, s.noncePattern(nonce))
	if err != nil {
		return storage.ID{}, natserr.Wrap("record by nonce", err)
	}
	text := msg.Subject[strings.LastIndexByte(msg.Subject, '.')+1:]
	seq, err := strconv.ParseUint(text, 36, 64)
	if err != nil {
		return storage.ID{}, fmt.Errorf("message %d of the records was not created by weir: delete it", msg.Sequence)
	}
	return storage.ID{Nonce: nonce, Seq: seq}, nil
}

// OldestRecord implements storage.Store.
func (s *Store) OldestRecord(ctx context.Context, after uint64) (recordSeq uint64, found storage.EncodedRecord, readErr error) {
	msg, err := s.getMsg(ctx, s.records, after+1, jetstream.WithGetMsgSubject(">")) // with a narrower pattern, the server searches all subjects
	if err != nil {
		return 0, storage.EncodedRecord{}, natserr.Wrap("oldest record", err)
	}
	id, _ := storage.ParseID(strings.Replace(strings.TrimPrefix(msg.Subject, s.cfg.Name+".r."), ".", "-", 1)) // zero if weir has not stored it
	return msg.Sequence, storage.EncodedRecord{ID: id, Data: msg.Data}, nil
}

// recordSizes knows how large the records are that this process has saved.
type recordSizes struct {
	// lastAtOpen is the number of the last record that an earlier process has saved.
	lastAtOpen uint64
	largest    atomic.Int64
}

func (r *recordSizes) add(size int) {
	for known := r.largest.Load(); int64(size) > known; known = r.largest.Load() {
		r.largest.CompareAndSwap(known, int64(size))
	}
}

// MaxRecordSize implements storage.Store. Only the embedded server has no other writers.
func (s *Store) MaxRecordSize(after uint64) int {
	if s.traits.isShared || after < s.recordSizes.lastAtOpen {
		return s.MaxItemSize()
	}
	return int(s.recordSizes.largest.Load())
}

// LastRecordSequence implements storage.Store.
func (s *Store) LastRecordSequence(ctx context.Context) (uint64, error) {
	stream, err := retry(ctx, s, func(ctx context.Context) (jetstream.Stream, error) { return s.js.Stream(ctx, s.cfg.recordsName()) })
	if err != nil {
		return 0, natserr.Wrap("last record", err)
	}
	last := stream.CachedInfo().State.LastSeq
	return last, s.commitRecordsThrough(ctx, last)
}

// lastMessage returns the last message of a subject, which may be in any block of the stream.
func (s *Store) lastMessage(ctx context.Context, stream jetstream.Stream, subject string) (*jetstream.RawStreamMsg, error) {
	var w *window
	if stream == s.records || stream == s.recordsByID {
		w = s.windows.recordReads
	}
	msg, err := retryIn(ctx, s, w, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return stream.GetLastMsgForSubject(ctx, subject)
	})
	if err == nil {
		s.backend.AfterLookUp(ctx, stream, msg)
	}
	return msg, err
}

// laneToken returns a lane as one part of a dead letter's subject.
func laneToken(lane storage.Lane) string { return strings.ReplaceAll(string(lane), ".", "/") }

func (s *Store) deadLetterSubject(lane, id string) string {
	return s.cfg.Name + ".d." + lane + "." + id
}

// AddDeadLetter implements storage.Store.
func (s *Store) AddDeadLetter(ctx context.Context, lane storage.Lane, id storage.ID, letter []byte) error {
	if err := checkLane(lane); err != nil {
		return err
	}
	if err := s.backend.CheckDisk(ctx, len(letter)); err != nil {
		return err
	}
	msg := &nats.Msg{Subject: s.deadLetterSubject(laneToken(lane), id.String()), Data: letter,
		Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}}}
	_, err := s.publishRetrying(ctx, msg)
	if natserr.IsWrongSequence(err) {
		// It was stored before, or an earlier attempt waits for a quorum that it may never get.
		if _, loadErr := s.lastMessage(ctx, s.letters, msg.Subject); loadErr == nil {
			err = nil
		}
	}
	if err != nil {
		return natserr.Wrap("store dead letter of "+itemName(id), err)
	}
	return s.commitDeadLetters(ctx)
}

// OldestDeadLetter implements storage.Store.
func (s *Store) OldestDeadLetter(ctx context.Context, lane storage.Lane, after uint64) (storage.StoredDeadLetter, error) {
	token := "*"
	if lane != "" {
		if err := checkLane(lane); err != nil {
			return storage.StoredDeadLetter{}, err
		}
		token = laneToken(lane)
	}
	msg, err := s.getMsg(ctx, s.letters, after+1, jetstream.WithGetMsgSubject(s.deadLetterSubject(token, "*")))
	if err != nil {
		return storage.StoredDeadLetter{}, natserr.Wrap("list dead letters", err)
	}
	return s.parseDeadLetter(msg)
}

// LoadDeadLetter implements storage.Store.
func (s *Store) LoadDeadLetter(ctx context.Context, id storage.ID) (storage.StoredDeadLetter, error) {
	msg, err := s.lastMessage(ctx, s.letters, s.deadLetterSubject("*", id.String()))
	if err != nil {
		return storage.StoredDeadLetter{}, natserr.Wrap("dead letter of "+itemName(id), err)
	}
	return s.parseDeadLetter(msg)
}

// DeleteDeadLetter implements storage.Store.
func (s *Store) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	letter, err := s.LoadDeadLetter(ctx, id)
	if err != nil {
		return err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	return natserr.Wrap("delete dead letter of "+itemName(id), s.letters.DeleteMsg(ctx, letter.Seq))
}

func (s *Store) parseDeadLetter(msg *jetstream.RawStreamMsg) (storage.StoredDeadLetter, error) {
	_, text, _ := strings.Cut(strings.TrimPrefix(msg.Subject, s.cfg.Name+".d."), ".")
	id, err := storage.ParseID(text)
	if err != nil {
		return storage.StoredDeadLetter{}, fmt.Errorf("message %d of the dead letters was not created by weir: delete it", msg.Sequence)
	}
	return storage.StoredDeadLetter{Lane: s.deadLetterLane(msg.Subject), ID: id, Seq: msg.Sequence, Data: msg.Data}, nil
}

// maxNotifications is the size of the channel. If it is full, notifications are dropped.
const maxNotifications = 1024

// Notify implements storage.Store.
func (s *Store) Notify(news []byte) error {
	return natserr.Wrap("send notification", s.conn.Publish(s.cfg.Name+".news", news))
}

// Notifications implements storage.Store.
func (s *Store) Notifications() <-chan []byte { return s.notifications }

func (s *Store) subscribe() error {
	if _, err := s.conn.Subscribe(s.cfg.Name+".news", s.receiveNotification); err != nil {
		return err
	}
	return s.conn.FlushTimeout(serverRequestTimeout)
}

func (s *Store) receiveNotification(msg *nats.Msg) {
	select {
	case s.notifications <- msg.Data:
	default:
	}
}
