package queuetest

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// notificationBuffer is how many notifications an instance can have before more are lost.
const notificationBuffer = 1024

// Store is the store of one instance of weir. Its methods implement storage.Store.
type Store struct {
	m             *Memory
	notifications chan []byte
}

var _ storage.Store = (*Store)(nil)

// Put implements storage.Store.
func (s *Store) Put(ctx context.Context, lane storage.Lane, data []byte, key string) (seq uint64, duplicate bool, err error) {
	err = s.m.call(ctx, "Put", lane, func() (err error) {
		seq, duplicate, err = s.m.put(lane, data, key)
		return err
	})
	if err != nil {
		return 0, false, err
	}
	return seq, duplicate, nil
}

// CanPutOnce implements storage.Store.
func (s *Store) CanPutOnce() bool { return s.m.cfg.CanPutOnce }

// PutOnce implements storage.Store. Injected failures see it as Put.
func (s *Store) PutOnce(ctx context.Context, lane storage.Lane, call []byte, nonce storage.Nonce, _ storage.Ahead) (seq uint64, duplicate bool, err error) {
	err = s.m.call(ctx, "Put", lane, func() (err error) {
		if r, err := s.m.record(nonce); err == nil {
			seq = r.id.Seq
			duplicate = true
			return nil
		}
		seq, duplicate, err = s.m.put(lane, call, nonce.String())
		return err
	})
	if err != nil {
		return 0, false, err
	}
	return seq, duplicate, nil
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, seq uint64) (found storage.Item, err error) {
	err = s.m.call(ctx, "Get", "", func() error {
		it := s.m.items[seq]
		if it == nil {
			return storage.ErrNotFound
		}
		found = it.Item
		return nil
	})
	return found, err
}

// Remove implements storage.Store.
func (s *Store) Remove(ctx context.Context, seq uint64) error {
	return s.m.call(ctx, "Remove", "", func() error {
		if !s.m.remove(seq) {
			return storage.ErrNotFound
		}
		return nil
	})
}

// RemoveOldest implements storage.Store. Injected failures see it as Remove.
func (s *Store) RemoveOldest(ctx context.Context, name storage.Lane, first, last uint64) (removed bool, err error) {
	err = s.m.call(ctx, "Remove", name, func() error {
		for seq := uint64(1); seq <= last; seq++ {
			if it := s.m.items[seq]; it != nil && it.Lane == name {
				if seq < first {
					return nil
				}
				s.m.remove(seq)
			}
		}
		removed = true
		return nil
	})
	return removed, err
}

// OldestItem implements storage.Store.
func (s *Store) OldestItem(ctx context.Context, name storage.Lane, after uint64) (found storage.Item, err error) {
	err = s.m.call(ctx, "Oldest", name, func() error {
		for seq := after + 1; seq <= s.m.seq; seq++ {
			if it := s.m.items[seq]; it != nil && (name == "" || it.Lane == name) {
				found = it.Item
				return nil
			}
		}
		return storage.ErrNotFound
	})
	return found, err
}

// FetchWithin implements storage.Store. It returns no error if ctx ends while it waits. Injected failures see it as Fetch.
func (s *Store) FetchWithin(ctx context.Context, name storage.Lane, n, maxBytes int, wait time.Duration) (taken []storage.Delivery, err error) {
	deadline := s.m.now().Add(wait)
	for {
		var due time.Time
		var changed <-chan struct{}
		if err := s.m.call(ctx, "Fetch", name, func() error {
			taken, due = s.m.deliver(name, n, maxBytes)
			changed = s.m.lane(name).wait()
			return nil
		}); err != nil {
			return nil, err
		}
		left := deadline.Sub(s.m.now())
		if len(taken) > 0 || left <= 0 {
			return taken, nil
		}
		if !due.IsZero() {
			left = min(left, due.Sub(s.m.now()))
		}
		timer := time.NewTimer(left)
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, nil
		}
		timer.Stop()
	}
}

// AckAll implements storage.Store. Injected failures see it as Ack.
func (s *Store) AckAll(ctx context.Context, deliveries []storage.Delivery) error {
	return s.m.call(ctx, "Ack", deliveries[0].Item().Lane, func() error {
		for _, d := range deliveries {
			s.m.remove(d.Item().Seq)
		}
		return nil
	})
}

// Backlogs implements storage.Store.
func (s *Store) Backlogs(ctx context.Context) (all map[storage.Lane]storage.Backlog, err error) {
	err = s.m.call(ctx, "Backlogs", "", func() error {
		all = map[storage.Lane]storage.Backlog{}
		now := s.m.now()
		for name, l := range s.m.lanes {
			if l.items == 0 {
				continue
			}
			b := storage.Backlog{Items: l.items}
			for _, it := range l.delivered {
				if it.until.After(now) {
					b.Delivered++
				}
			}
			all[name] = b
		}
		return nil
	})
	return all, err
}

// Save implements storage.Store.
func (s *Store) Save(ctx context.Context, id storage.ID, data []byte, keep time.Duration) error {
	return s.SaveAll(ctx, []storage.EncodedRecord{{ID: id, Data: data}}, keep)
}

// SaveAll implements storage.Store. Injected failures see it as Save.
func (s *Store) SaveAll(ctx context.Context, records []storage.EncodedRecord, keep time.Duration) error {
	return s.m.call(ctx, "Save", "", func() error {
		for _, r := range records {
			s.m.save(r.ID, r.Data, keep)
		}
		return nil
	})
}

// SaveUnlessEnded implements storage.Store. Injected failures see it as Save.
func (s *Store) SaveUnlessEnded(ctx context.Context, id storage.ID, data []byte, keep time.Duration, ended func([]byte) bool) error {
	return s.m.call(ctx, "Save", "", func() error {
		if stored, err := s.m.record(id.Nonce); err == nil && stored.id == id && ended(stored.data) {
			return storage.ErrEnded
		}
		s.m.save(id, data, keep)
		return nil
	})
}

// save stores a record. The caller holds mu.
func (m *Memory) save(id storage.ID, data []byte, keep time.Duration) {
	m.lastRecord++
	r := record{id: id, number: m.lastRecord, data: slices.Clone(data)}
	if keep > 0 {
		r.until = m.now().Add(keep)
	}
	m.records[id.Nonce] = r
}

// record returns a record that has not expired. The caller holds mu.
func (m *Memory) record(nonce storage.Nonce) (record, error) {
	r, ok := m.records[nonce]
	if !ok {
		return r, storage.ErrNotFound
	}
	if !r.until.IsZero() && !m.now().Before(r.until) {
		delete(m.records, nonce)
		return r, storage.ErrNotFound
	}
	return r, nil
}

// Load implements storage.Store.
func (s *Store) Load(ctx context.Context, id storage.ID) (data []byte, err error) {
	err = s.m.call(ctx, "Load", "", func() error {
		r, err := s.m.record(id.Nonce)
		if err == nil && r.id != id {
			err = storage.ErrNotFound
		}
		data = slices.Clone(r.data)
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

// FindByNonce implements storage.Store.
func (s *Store) FindByNonce(ctx context.Context, nonce storage.Nonce) (id storage.ID, err error) {
	err = s.m.call(ctx, "Find", "", func() error {
		r, err := s.m.record(nonce)
		if err == nil {
			id = r.id
		}
		return err
	})
	return id, err
}

// OldestRecord implements storage.Store.
func (s *Store) OldestRecord(ctx context.Context, after uint64) (number uint64, found storage.EncodedRecord, err error) {
	err = s.m.call(ctx, "OldestRecord", "", func() error {
		for nonce := range s.m.records {
			if r, err := s.m.record(nonce); err == nil && r.number > after && (number == 0 || r.number < number) {
				number, found = r.number, storage.EncodedRecord{ID: r.id, Data: r.data}
			}
		}
		if number == 0 {
			return storage.ErrNotFound
		}
		return nil
	})
	return number, found, err
}

// MaxRecordSize implements storage.Store.
func (s *Store) MaxRecordSize(uint64) int { return s.MaxItemSize() }

// LastRecordSequence implements storage.Store.
func (s *Store) LastRecordSequence(ctx context.Context) (number uint64, err error) {
	err = s.m.call(ctx, "LastRecord", "", func() error {
		number = s.m.lastRecord
		return nil
	})
	return number, err
}

// letter returns the index of a dead letter. The caller holds mu.
func (m *Memory) letter(id storage.ID) (int, bool) {
	at := slices.IndexFunc(m.letters, func(l storage.StoredDeadLetter) bool { return l.ID == id })
	return at, at >= 0
}

// AddDeadLetter implements storage.Store.
func (s *Store) AddDeadLetter(ctx context.Context, name storage.Lane, id storage.ID, data []byte) error {
	return s.m.call(ctx, "AddDeadLetter", name, func() error {
		if len(data) > s.m.cfg.MaxData {
			return storage.ErrTooLarge
		}
		if _, there := s.m.letter(id); there {
			return nil
		}
		if exceeds(s.m.letterUsage(), data) {
			return storage.ErrFull
		}
		s.m.lastLetter++
		s.m.letters = append(s.m.letters, storage.StoredDeadLetter{Lane: name, ID: id, Seq: s.m.lastLetter, Data: slices.Clone(data)})
		return nil
	})
}

// OldestDeadLetter implements storage.Store.
func (s *Store) OldestDeadLetter(ctx context.Context, name storage.Lane, after uint64) (found storage.StoredDeadLetter, err error) {
	err = s.m.call(ctx, "OldestDeadLetter", name, func() error {
		first, _ := slices.BinarySearchFunc(s.m.letters, after, func(l storage.StoredDeadLetter, after uint64) int { return cmp.Compare(l.Seq, after+1) })
		for _, l := range s.m.letters[first:] {
			if name == "" || l.Lane == name {
				found = l
				return nil
			}
		}
		return storage.ErrNotFound
	})
	return found, err
}

// LoadDeadLetter implements storage.Store.
func (s *Store) LoadDeadLetter(ctx context.Context, id storage.ID) (found storage.StoredDeadLetter, err error) {
	err = s.m.call(ctx, "LoadDeadLetter", "", func() error {
		at, there := s.m.letter(id)
		if !there {
			return storage.ErrNotFound
		}
		found = s.m.letters[at]
		return nil
	})
	return found, err
}

// DeleteDeadLetter implements storage.Store.
func (s *Store) DeleteDeadLetter(ctx context.Context, id storage.ID) error {
	return s.m.call(ctx, "DeleteDeadLetter", "", func() error {
		at, there := s.m.letter(id)
		if !there {
			return storage.ErrNotFound
		}
		s.m.letters = slices.Delete(s.m.letters, at, at+1)
		return nil
	})
}

// DeleteDeadLetters implements storage.Store.
func (s *Store) DeleteDeadLetters(ctx context.Context, name storage.Lane, through uint64) (deleted int, err error) {
	err = s.m.call(ctx, "DeleteDeadLetters", name, func() error {
		before := len(s.m.letters)
		s.m.letters = slices.DeleteFunc(s.m.letters, func(l storage.StoredDeadLetter) bool { return l.Lane == name && l.Seq <= through })
		deleted = before - len(s.m.letters)
		return nil
	})
	return deleted, err
}

// LastSequences implements storage.Store.
func (s *Store) LastSequences(ctx context.Context) (item, letter uint64, err error) {
	err = s.m.call(ctx, "LastNumbers", "", func() error {
		item, letter = s.m.seq, s.m.lastLetter
		return nil
	})
	return item, letter, err
}

// CountDeadLetters implements storage.Store.
func (s *Store) CountDeadLetters(ctx context.Context) (map[storage.Lane]int, error) {
	counts := map[storage.Lane]int{}
	return counts, s.m.call(ctx, "CountDeadLetters", "", func() error {
		for _, l := range s.m.letters {
			counts[l.Lane]++
		}
		return nil
	})
}

// Notify implements storage.Store.
func (s *Store) Notify(message []byte) error {
	return s.m.call(context.Background(), "Notify", "", func() error {
		for _, view := range s.m.stores {
			select {
			case view.notifications <- slices.Clone(message):
			default:
			}
		}
		return nil
	})
}

// Notifications implements storage.Store.
func (s *Store) Notifications() <-chan []byte { return s.notifications }

// Secret implements storage.Store.
func (s *Store) Secret(ctx context.Context) (secret [32]byte, err error) {
	err = s.m.call(ctx, "Secret", "", func() error {
		secret = s.m.secret
		return nil
	})
	return secret, err
}

// MaxItemSize implements storage.Store.
func (s *Store) MaxItemSize() int { return s.m.cfg.MaxData }

// LeaseDuration implements storage.Store.
func (s *Store) LeaseDuration() time.Duration { return s.m.cfg.Lease }
