package jetstream

import (
	"context"
	"math"
	"strconv"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
)

// publishOnce stores a message with an ID, unless the stream has it already.
//
// A cluster reports a conflict while it is storing a message with the same ID. NATS 2.11 also does so for the
// whole duplicate window if it has rejected that message, for example because the queue was full. Then the
// message gets the next of the IDs ID.1, ID.2 and so on, which is the same in all instances.
func (s *session) publishOnce(ctx context.Context, msg *nats.Msg) (*jetstream.PubAck, error) {
	ack, err := s.publishRetrying(ctx, msg)
	if !natserr.HasCode(err, natserr.CodeIDConflict) {
		return ack, err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	id := msg.Header.Get(jetstream.MsgIDHeader)
	for n := 1; natserr.HasCode(err, natserr.CodeIDConflict); {
		settled := s.isNATS211() && s.awaitEarlierPublishes(ctx, msg.Subject)
		if !settled && wait.Sleep(ctx, retryInterval) != nil {
			break
		}
		ack, err = s.publishRetrying(ctx, msg)
		if settled && natserr.HasCode(err, natserr.CodeIDConflict) {
			msg.Header.Set(jetstream.MsgIDHeader, id+"."+strconv.Itoa(n))
			n++
			ack, err = s.publishRetrying(ctx, msg)
		}
	}
	return ack, err
}

// awaitEarlierPublishes reports whether a single server, or a cluster of NATS 2.11, has stored or rejected all earlier
// messages. It sends one with a condition that is never true, which these check in the order of the messages.
func (s *session) awaitEarlierPublishes(ctx context.Context, subject string) (allSettled bool) {
	_, err := s.publishRetrying(ctx, &nats.Msg{Subject: subject,
		Header: nats.Header{jetstream.ExpectedLastSeqHeader: {strconv.FormatInt(math.MaxInt64/10, 10)}}})
	return natserr.IsWrongSequence(err)
}
