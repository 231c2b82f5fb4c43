package jetstream

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// letterStream owns the stream of the dead letters.
type letterStream struct {
	*session
	letters     jetstream.Stream
	letterCount letterCounter
}

// newLetterStream takes the files of the stream, or "" if they cannot be read.
func newLetterStream(session *session, files natsfile.Stream) *letterStream {
	s := &letterStream{session: session}
	s.letterCount = letterCounter{store: s, files: files, turn: make(chan struct{}, 1)}
	return s
}

func (s *letterStream) lookUp(ctx context.Context, subject string) (*jetstream.RawStreamMsg, error) {
	defer s.backend.LimitBlocks(s.cfg.lettersName())
	return s.lastMessage(ctx, nil, s.letters, subject)
}

// laneToken returns a lane as one part of a dead letter's subject.
func laneToken(lane storage.Lane) string { return strings.ReplaceAll(string(lane), ".", "/") }

func (s *letterStream) deadLetterSubject(lane, id string) string {
	return s.cfg.Name + ".d." + lane + "." + id
}

// AddDeadLetter implements storage.Store.
func (s *letterStream) AddDeadLetter(ctx context.Context, lane storage.Lane, id storage.ID, letter []byte) error {
	if err := checkLane(lane); err != nil {
		return err
	}
	msg := &nats.Msg{Subject: s.deadLetterSubject(laneToken(lane), id.String()), Data: letter,
		Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}}}
	_, err := s.publishRetrying(ctx, msg)
	if natserr.IsWrongSequence(err) {
		// It was stored before, or an earlier attempt waits for a quorum that it may never get.
		if _, loadErr := s.lookUp(ctx, msg.Subject); loadErr == nil {
			err = nil
		}
	}
	return natserr.Wrap("store dead letter of "+itemName(id), err)
}

// OldestDeadLetter implements storage.Store.
func (s *letterStream) OldestDeadLetter(ctx context.Context, lane storage.Lane, after uint64) (storage.StoredDeadLetter, error) {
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
func (s *letterStream) LoadDeadLetter(ctx context.Context, id storage.ID) (storage.StoredDeadLetter, error) {
	msg, err := s.lookUp(ctx, s.deadLetterSubject("*", id.String()))
	if err != nil {
		return storage.StoredDeadLetter{}, natserr.Wrap("dead letter of "+itemName(id), err)
	}
	return s.parseDeadLetter(msg)
}

// DeleteDeadLetter implements storage.Store.
func (s *letterStream) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	letter, err := s.LoadDeadLetter(ctx, id)
	if err != nil {
		return err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	return natserr.Wrap("delete dead letter of "+itemName(id), s.letters.DeleteMsg(ctx, letter.Seq))
}

func (s *letterStream) parseDeadLetter(msg *jetstream.RawStreamMsg) (storage.StoredDeadLetter, error) {
	_, text, _ := strings.Cut(strings.TrimPrefix(msg.Subject, s.cfg.Name+".d."), ".")
	id, err := storage.ParseID(text)
	if err != nil {
		return storage.StoredDeadLetter{}, fmt.Errorf("message %d of the dead letters was not created by weir: delete it", msg.Sequence)
	}
	return storage.StoredDeadLetter{Lane: s.deadLetterLane(msg.Subject), ID: id, Seq: msg.Sequence, Data: msg.Data}, nil
}

// DeleteDeadLetters implements storage.Store.
func (s *letterStream) DeleteDeadLetters(ctx context.Context, lane storage.Lane, through uint64) (deleted int, _ error) {
	if err := checkLane(lane); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, storage.DeleteAllTimeout)
	defer cancel()
	n, err := s.purge(ctx, s.cfg.lettersName(), s.deadLetterSubject(laneToken(lane), "*"), through)
	return n, natserr.Wrap("delete dead letters of "+string(lane), err)
}

// DeadLetterUsage implements storage.Store.
func (s *letterStream) DeadLetterUsage(ctx context.Context) (storage.Usage, error) {
	return s.usage(ctx, 0)
}

// usage measures the dead letters, of which there may be maxTotal, or any number for 0.
func (s *letterStream) usage(ctx context.Context, maxTotal int) (storage.Usage, error) {
	info, err := s.letters.Info(ctx)
	if err != nil {
		return storage.Usage{}, natserr.Wrap("measure the dead letters", err)
	}
	u := storage.Usage{Bytes: int64(info.State.Bytes), MaxBytes: usableBytes(info, s.cfg.LetterBytes), MaxTotal: maxTotal, DiskFree: math.MaxInt64}
	areMany := u.MaxTotal > 0 && int(info.State.Msgs) >= u.MaxTotal/2
	if areMany || u.Bytes >= u.MaxBytes/2 {
		u.Items, err = s.CountDeadLetters(ctx)
	}
	return u, err
}
