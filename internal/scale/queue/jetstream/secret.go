package jetstream

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

func (s *Store) secretSubject() string { return s.cfg.Name + ".m.secret" }

// Secret implements storage.Store. The first instance creates it.
func (s *Store) Secret(ctx context.Context) ([32]byte, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	msg, err := s.lastMessage(ctx, nil, s.meta, s.secretSubject())
	for errors.Is(err, jetstream.ErrMsgNotFound) {
		if err = s.offerSecret(ctx); err == nil {
			msg, err = s.lastMessage(ctx, nil, s.meta, s.secretSubject())
		}
	}
	if err != nil {
		return [32]byte{}, natserr.Wrap("secret", err)
	}
	if len(msg.Data) != 32 {
		return [32]byte{}, fmt.Errorf("secret: %s has %d bytes instead of 32: delete it; then earlier Idempotency-Keys are not recognized", s.secretSubject(), len(msg.Data))
	}
	secret := [32]byte(msg.Data)
	s.secret.Store(&secret)
	return secret, nil
}

// offerSecret stores the known secret or a new one, unless another caller was faster. A cluster says so while it is still
// replicating that caller's secret, which cannot be read yet, so offerSecret then waits a moment.
func (s *Store) offerSecret(ctx context.Context) error {
	var secret [32]byte
	if known := s.secret.Load(); known != nil {
		secret = *known
	} else {
		rand.Read(secret[:])
	}
	_, err := s.publishRetrying(ctx, &nats.Msg{Subject: s.secretSubject(), Data: secret[:],
		Header: nats.Header{jetstream.ExpectedLastSubjSeqHeader: {"0"}}})
	if natserr.IsWrongSequence(err) {
		return wait.Sleep(ctx, retryInterval)
	}
	return err
}
