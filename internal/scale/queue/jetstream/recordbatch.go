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

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Many calls save their records at the same time. The resultTrimmer works alone, so it can only keep up with them in batches.

const (
	// A batch of nextMessages ends with the record that reaches one of these.
	readBatchRecords = 512
	readBatchBytes   = 256 << 10
)

// nextMessages returns the first records after a number, or none at the end. Only direct reads can return more than one.
func (s *recordStream) nextMessages(ctx context.Context, after uint64) ([]*jetstream.RawStreamMsg, error) {
	if s.traits.directReads {
		return s.readDirectly(ctx, after)
	}
	msg, err := s.nextMessage(ctx, after)
	if errors.Is(err, jetstream.ErrMsgNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return []*jetstream.RawStreamMsg{msg}, nil
}

// readDirectly asks for a batch itself, because the client library cannot.
func (s *recordStream) readDirectly(ctx context.Context, after uint64) (batch []*jetstream.RawStreamMsg, _ error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	defer s.backend.LimitBlocks(s.cfg.recordsName())
	responses, err := s.conn.SubscribeSync(s.conn.NewInbox())
	if err != nil {
		return nil, err
	}
	defer func() { _ = responses.Unsubscribe() }() // fails only if the connection is closed
	request := fmt.Appendf(nil, `{"seq":%d,"next_by_subj":">","batch":%d,"max_bytes":%d}`, after+1, readBatchRecords, readBatchBytes)
	if err := s.conn.PublishRequest(s.apiPrefix()+"DIRECT.GET."+s.cfg.recordsName(), responses.Subject, request); err != nil {
		return nil, err
	}
	for {
		msg, err := responses.NextMsgWithContext(ctx)
		if err != nil {
			return nil, err
		}
		if msg.Header.Get("Status") != "" { // the end of the batch, or of the stream
			return batch, nil
		}
		seq, seqErr := strconv.ParseUint(msg.Header.Get(jetstream.SequenceHeader), 10, 64)
		stored, timeErr := time.Parse(time.RFC3339Nano, msg.Header.Get(jetstream.TimeStampHeaer))
		if err := errors.Join(seqErr, timeErr); err != nil {
			return nil, err
		}
		batch = append(batch, &jetstream.RawStreamMsg{Sequence: seq, Time: stored, Header: msg.Header, Data: msg.Data})
	}
}

// deleteAll deletes records by their numbers. Those that are gone already are no error.
func (s *recordStream) deleteAll(ctx context.Context, seqs []uint64) error {
	defer s.backend.LimitBlocks(s.cfg.recordsName())
	subject := s.apiPrefix() + "STREAM.MSG.DELETE." + s.cfg.recordsName()
	requests := make([]*nats.Msg, len(seqs))
	for i, seq := range seqs {
		requests[i] = &nats.Msg{Subject: subject, Data: fmt.Appendf(nil, `{"seq":%d,"no_erase":true}`, seq)}
	}
	return s.requestAll(ctx, nil, requests, checkDeleted)
}

func checkDeleted(response []byte) error {
	var result struct {
		Error *jetstream.APIError `json:"error"`
	}
	if err := json.Unmarshal(response, &result); err != nil || result.Error == nil {
		return err
	}
	err := fmt.Errorf("%w: %s", jetstream.ErrMsgDeleteUnsuccessful, result.Error.Description)
	if errors.Is(natserr.Kind(err), storage.ErrNotFound) {
		return nil
	}
	return err
}
