package queue

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/space"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// deadLetterOverhead is the size of a dead letter without its message and without the response.
const deadLetterOverhead = 8 << 10

// maxMessageSize returns how large a call may be, so that it also fits into a dead letter.
func (q *Queue) maxMessageSize() int { return q.cfg.Store.MaxItemSize() - deadLetterOverhead }

// Submit stores a call, and returns when the store has it. It sets m.Nonce, and m.Accepted if it is
// zero. Calls of the same function with the same key within Config.Window are stored once;
// duplicate is true if id is that of an earlier call. If that call has another request, the error is
// ErrKeyReused. It may wait some seconds for space.
func (q *Queue) Submit(ctx context.Context, m *storage.Message, key string) (id storage.ID, duplicate bool, err error) {
	if storage.IsRecordKey(key) {
		return q.submitForwarded(ctx, m, key)
	}
	if key != "" {
		m.Fingerprint, err = q.fingerprintOf(ctx, m)
		if err != nil {
			return storage.ID{}, false, err
		}
	}
	if key != "" && m.IsOfDataset() {
		m.SetRecordKey(key)
	}
	return q.submit(ctx, m, key, space.NewCallShare)
}

func (q *Queue) submit(ctx context.Context, m *storage.Message, key string, s space.Share) (id storage.ID, duplicate bool, err error) {
	if m.Accepted.IsZero() {
		m.Accepted = time.Now()
	}
	if key == "" {
		rand.Read(m.Nonce[:])
		id, _, err = q.put(ctx, m, "", s)
		return id, false, err
	}
	lane := storage.LaneOf(m.Function)
	m.Keyed = true
	m.Nonce, err = q.deriveNonce(ctx, string(lane), key)
	if err != nil {
		return storage.ID{}, false, err
	}
	if q.putsOnce(m) {
		return q.put(ctx, m, "", s)
	}
	switch id, err := q.findRepeatedCall(ctx, m); {
	case err == nil:
		return id, true, nil
	case !errors.Is(err, storage.ErrNotFound):
		return storage.ID{}, false, err
	}
	id, duplicate, err = q.put(ctx, m, m.Nonce.String(), s)
	if err != nil {
		return storage.ID{}, false, err
	}
	if err := q.rememberKey(ctx, m, id); err != nil {
		return storage.ID{}, false, err
	}
	return id, duplicate, nil
}

// put stores a message, and wakes the instances.
func (q *Queue) put(ctx context.Context, m *storage.Message, key string, s space.Share) (id storage.ID, duplicate bool, err error) {
	data := m.Encode()
	if most := q.maxMessageSize(); len(data) > most {
		return storage.ID{}, false, fmt.Errorf("%w: it has %d bytes with its headers, the maximum is %d", storage.ErrTooLarge, len(data), most)
	}
	done, ok := q.spaceWaiters.Take(ctx, m.Lane(), len(data), q.shareFor(s))
	if !ok {
		return storage.ID{}, false, space.ErrShareUsed
	}
	f := q.queueOf(m.Lane())
	f.addReady(1) // before Put, because a fetch subtracts the call
	seq, duplicate, err := q.putItem(ctx, m, data, key)
	done(err == nil && !duplicate)
	if err != nil || duplicate {
		f.addReady(-1)
	}
	if err != nil {
		return storage.ID{}, false, err
	}
	id = storage.ID{Nonce: m.Nonce, Seq: seq}
	if !duplicate {
		q.metrics.submitted.WithLabelValues(q.metrics.ensureSeries(m.Function)).Inc()
		f.announceItem()
	} else if err := q.checkRepeatOfCall(ctx, m, id); err != nil {
		return storage.ID{}, false, err
	}
	return id, duplicate, nil
}

// putsOnce reports whether m is to be stored with PutOnce. That remembers a key for as long as the result, which can exceed
// Config.Window. It is therefore used only for datasets, which never reuse a key.
func (q *Queue) putsOnce(m *storage.Message) bool {
	return m.Keyed && m.IsOfDataset() && q.cfg.ResultTTL >= q.cfg.Window && q.cfg.Store.CanPutOnce()
}

func (q *Queue) putItem(ctx context.Context, m *storage.Message, data []byte, key string) (seq uint64, duplicate bool, err error) {
	if q.putsOnce(m) {
		return q.cfg.Store.PutOnce(ctx, m.Lane(), data, m.Nonce, q.itemSpace.Ahead(m.Lane()))
	}
	return q.cfg.Store.Put(ctx, m.Lane(), data, key)
}

// deriveNonce returns a value that depends only on the arguments, and cannot be guessed without the
// store's secret.
func (q *Queue) deriveNonce(ctx context.Context, lane, text string) (n storage.Nonce, err error) {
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

// shareFor returns s, unless weir is stopping.
func (q *Queue) shareFor(s space.Share) space.Share {
	if q.isDraining() {
		return space.WholeShare
	}
	return s
}
