package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// recordStream owns the stream of the records, which have the states and results of calls.
type recordStream struct {
	*session
	records jetstream.Stream
	// recordsByID is records for reads in a random order; see withoutDirectReads.
	recordsByID jetstream.Stream
	trimmer     *resultTrimmer
}

func newRecordStream(session *session) *recordStream {
	s := &recordStream{session: session}
	s.trimmer = newResultTrimmer(s)
	return s
}

// itemName names a call in an error. Errors are logged, and the ID is a secret.
func itemName(id storage.ID) string { return "item " + strconv.FormatUint(id.Seq, 10) }

func (s *recordStream) recordSubject(id storage.ID) string {
	return s.cfg.Name + ".r." + id.Nonce.String() + "." + strconv.FormatUint(id.Seq, 36)
}

func (s *recordStream) noncePattern(nonce storage.Nonce) string {
	return s.cfg.Name + ".r." + nonce.String() + ".*"
}

// recordMessage returns the message for a record that is about to be saved. The server counts whole seconds, so keep is rounded up.
func (s *recordStream) recordMessage(id storage.ID, record []byte, keep time.Duration) *nats.Msg {
	s.trimmer.countSave(len(record))
	msg := &nats.Msg{Subject: s.recordSubject(id), Data: record, Header: nats.Header{}}
	if keep > 0 {
		seconds := int64((keep + time.Second - 1) / time.Second)
		msg.Header.Set(jetstream.MsgTTLHeader, strconv.FormatInt(seconds, 10)+"s")
	}
	return msg
}

// Save implements storage.Store.
func (s *recordStream) Save(ctx context.Context, id storage.ID, record []byte, keep time.Duration) error {
	_, err := s.publishRetrying(ctx, s.recordMessage(id, record, keep))
	return natserr.Wrap("save record of "+itemName(id), err)
}

// SaveUnlessEnded implements storage.Store. Its first write expects that there is no record yet.
func (s *recordStream) SaveUnlessEnded(ctx context.Context, id storage.ID, record []byte, keep time.Duration, ended func([]byte) bool) error {
	msg := s.recordMessage(id, record, keep)
	for expected := uint64(0); ; {
		msg.Header.Set(jetstream.ExpectedLastSubjSeqHeader, strconv.FormatUint(expected, 10))
		if _, err := s.publishRetrying(ctx, msg); !natserr.IsWrongSequence(err) {
			return natserr.Wrap("save record of "+itemName(id), err)
		}
		switch stored, err := s.lookUp(ctx, s.recordsByID, msg.Subject); {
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

func (s *recordStream) lookUp(ctx context.Context, handle jetstream.Stream, subject string) (*jetstream.RawStreamMsg, error) {
	defer s.backend.LimitBlocks(s.cfg.recordsName())
	return s.lastMessage(ctx, s.windows.recordReads, handle, subject)
}

// Load implements storage.Store.
func (s *recordStream) Load(ctx context.Context, id storage.ID) (encodedRecord []byte, _ error) {
	msg, err := s.lookUp(ctx, s.recordsByID, s.recordSubject(id))
	if err != nil {
		return nil, natserr.Wrap("record of "+itemName(id), err)
	}
	return msg.Data, nil
}

// FindByNonce implements storage.Store. If there are several records, it returns the last one.
func (s *recordStream) FindByNonce(ctx context.Context, nonce storage.Nonce) (storage.ID, error) {
	msg, err := s.lookUp(ctx, s.records, s.noncePattern(nonce))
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
func (s *recordStream) OldestRecord(ctx context.Context, after uint64) (recordSeq uint64, found storage.EncodedRecord, readErr error) {
	msg, err := s.nextMessage(ctx, after)
	if err != nil {
		return 0, storage.EncodedRecord{}, natserr.Wrap("oldest record", err)
	}
	id, _ := storage.ParseID(strings.Replace(strings.TrimPrefix(msg.Subject, s.cfg.Name+".r."), ".", "-", 1)) // zero if weir has not stored it
	return msg.Sequence, storage.EncodedRecord{ID: id, Data: msg.Data}, nil
}

func (s *recordStream) nextMessage(ctx context.Context, after uint64) (*jetstream.RawStreamMsg, error) {
	return s.getMsg(ctx, s.records, after+1, jetstream.WithGetMsgSubject(">")) // with a narrower pattern, the server searches all subjects
}

// MaxRecordSize implements storage.Store. Other instances may have saved records of any size.
func (s *recordStream) MaxRecordSize(uint64) int { return s.MaxItemSize() }

// LastRecordSequence implements storage.Store.
func (s *recordStream) LastRecordSequence(ctx context.Context) (uint64, error) {
	stream, err := retry(ctx, s.session, func(ctx context.Context) (jetstream.Stream, error) { return s.js.Stream(ctx, s.cfg.recordsName()) })
	if err != nil {
		return 0, natserr.Wrap("last record", err)
	}
	return stream.CachedInfo().State.LastSeq, nil
}
