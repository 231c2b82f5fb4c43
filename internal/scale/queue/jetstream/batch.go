package jetstream

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natserr"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// SaveAll implements storage.Store.
func (s *recordStream) SaveAll(ctx context.Context, records []storage.EncodedRecord, keep time.Duration) error {
	messages := make([]*nats.Msg, len(records))
	for i, r := range records {
		messages[i] = s.recordMessage(r.ID, r.Data, keep)
	}
	return natserr.Wrap(fmt.Sprintf("save %d records", len(records)), s.requestAll(ctx, s.windows.recordWrites, messages, checkStored))
}

// checkStored returns the error in a stream's response to a message.
func checkStored(response []byte) error {
	var ack struct {
		Seq   uint64              `json:"seq"`
		Error *jetstream.APIError `json:"error"`
	}
	switch err := json.Unmarshal(response, &ack); {
	case ack.Error != nil:
		return ack.Error
	case err != nil || ack.Seq == 0:
		return jetstream.ErrInvalidJSAck
	}
	return nil
}

// AckAll implements storage.Store. Each item takes two requests in a row; see Ack.
func (s *callStream) AckAll(ctx context.Context, deliveries []storage.Delivery) error {
	errs := make([]error, len(deliveries))
	var all sync.WaitGroup
	for i, d := range deliveries {
		all.Go(func() { errs[i] = d.Ack(ctx) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// requestAll sends the messages without waiting in between, and then checks all responses. It tries once.
func (s *session) requestAll(ctx context.Context, w *window, messages []*nats.Msg, check func(response []byte) error) error {
	// Each message has its own reply subject, so that a second response to one cannot stand in for another.
	inbox, open := s.conn.NewInbox()+".", make(map[string]bool, len(messages))
	responses := make(chan *nats.Msg, 2*len(messages)) // has space for second responses too
	subscription, err := s.conn.ChanSubscribe(inbox+"*", responses)
	if err != nil {
		return err
	}
	defer func() { _ = subscription.Unsubscribe() }() // fails only if the connection is closed
	_, err = attemptIn(ctx, s, w, len(messages), func(ctx context.Context) (any, error) {
		for i, msg := range messages {
			msg.Reply = inbox + strconv.Itoa(i)
			open[msg.Reply] = true
			if err := errors.Join(ctx.Err(), s.conn.PublishMsg(msg)); err != nil {
				return nil, err
			}
		}
		for len(open) > 0 {
			select {
			case response := <-responses:
				if status := response.Header.Get("Status"); status != "" {
					return nil, fmt.Errorf("the server responded with status %s", status)
				}
				if err := check(response.Data); err != nil {
					return nil, err
				}
				delete(open, response.Subject)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return nil, nil
	})
	return err
}
