package queue

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"
)

// deadLetterOverhead is the size of a dead letter without its message and without the response.
const deadLetterOverhead = 8 << 10

// Submit stores a call, and returns when the store has it. It sets m.Nonce, and m.Accepted if it is
// zero. Calls of the same function with the same key within Config.Window are stored once;
// duplicate is true if id is that of an earlier call. It may wait some seconds for room.
func (q *Queue) Submit(ctx context.Context, m *Message, key string) (id ID, duplicate bool, err error) {
	if isRecordKey(key) {
		return q.submitForwarded(ctx, m, key)
	}
	if key != "" && m.isOfDataset() {
		m.setRecordKey(key)
	}
	return q.submit(ctx, m, key, newCallShare)
}

func (q *Queue) submit(ctx context.Context, m *Message, key string, s share) (id ID, duplicate bool, err error) {
	if m.Accepted.IsZero() {
		m.Accepted = time.Now()
	}
	if key == "" {
		rand.Read(m.Nonce[:])
		id, _, err = q.put(ctx, m, "", s)
		return id, false, err
	}
	lane := LaneOf(m.Function)
	m.Keyed = true
	m.Nonce, err = q.deriveNonce(ctx, string(lane), key)
	if err != nil {
		return ID{}, false, err
	}
	if q.putsOnce(m) {
		return q.put(ctx, m, "", s)
	}
	// The key has its own record, because that of the call may already have the outcome.
	known := idempotencyRecordNonce(m.Nonce)
	switch found, err := q.cfg.Store.FindByNonce(ctx, known); {
	case err == nil:
		return ID{m.Nonce, found.Seq}, true, nil
	case !errors.Is(err, ErrNotFound):
		return ID{}, false, err
	}
	id, duplicate, err = q.put(ctx, m, m.Nonce.String(), s)
	if err != nil {
		return ID{}, false, err
	}
	if err := q.cfg.Store.Save(ctx, ID{known, id.Seq}, []byte{recordVersion}, q.cfg.Window); err != nil {
		return ID{}, false, fmt.Errorf("remember the Idempotency-Key: %w", err)
	}
	return id, duplicate, nil
}

// put stores a message, and wakes the instances.
func (q *Queue) put(ctx context.Context, m *Message, key string, s share) (id ID, duplicate bool, err error) {
	data := q.encodeCall(m)
	if most := q.cfg.Store.MaxItemSize() - deadLetterOverhead; len(data) > most {
		return ID{}, false, fmt.Errorf("%w: it has %d bytes with its headers, the maximum is %d", ErrTooLarge, len(data), most)
	}
	done, ok := q.roomWaiters.take(ctx, m.lane(), len(data), q.shareFor(s))
	if !ok {
		return ID{}, false, errNoRoom
	}
	f := q.queueOf(m.lane())
	f.addReady(1) // before Put, because a fetch subtracts the call
	seq, duplicate, err := q.putItem(ctx, m, data, key)
	done(err == nil && !duplicate)
	if err != nil || duplicate {
		f.addReady(-1)
	}
	if err != nil {
		return ID{}, false, err
	}
	if !duplicate {
		q.metrics.submitted.WithLabelValues(q.metrics.ensureSeries(m.Function)).Inc()
		f.announceItem()
	}
	return ID{m.Nonce, seq}, duplicate, nil
}

// putsOnce reports whether m is to be stored with PutOnce. That remembers a key for as long as the result, which can exceed
// Config.Window. It is therefore used only for datasets, which never reuse a key.
func (q *Queue) putsOnce(m *Message) bool {
	return m.Keyed && m.isOfDataset() && q.cfg.ResultTTL >= q.cfg.Window && q.cfg.Store.CanPutOnce()
}

func (q *Queue) putItem(ctx context.Context, m *Message, data []byte, key string) (seq uint64, duplicate bool, err error) {
	if q.putsOnce(m) {
		return q.cfg.Store.PutOnce(ctx, m.lane(), data, m.Nonce, q.room.ahead(m.lane()))
	}
	return q.cfg.Store.Put(ctx, m.lane(), data, key)
}

// deriveNonce returns a value that depends only on the arguments, and cannot be guessed without the
// store's secret.
func (q *Queue) deriveNonce(ctx context.Context, lane, text string) (n Nonce, err error) {
	secret := q.secret.Load()
	if secret == nil {
		s, err := q.cfg.Store.Secret(ctx)
		if err != nil {
			return n, err
		}
		secret = &s
		q.secret.Store(secret)
	}
	mac := hmac.New(sha256.New, secret[:])
	mac.Write([]byte(lane))
	mac.Write([]byte{0})
	mac.Write([]byte(text))
	copy(n[:], mac.Sum(nil))
	return n, nil
}

// idempotencyRecordNonce returns the nonce of the record of an Idempotency-Key.
func idempotencyRecordNonce(n Nonce) Nonce { return hashToNonce(append([]byte("key\x00"), n[:]...)) }

func hashToNonce(data []byte) (n Nonce) {
	sum := sha256.Sum256(data)
	copy(n[:], sum[:])
	return n
}
