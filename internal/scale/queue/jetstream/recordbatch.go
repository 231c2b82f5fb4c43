package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Many calls save their records at the same time. The resultTrimmer works alone, so it can only keep up with them in batches.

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
