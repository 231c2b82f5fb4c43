// Package queuetest has a storage.Store in memory for tests, and the tests that every Store must pass.
package queuetest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Config has the settings of a Memory. Zero values have the defaults below.
type Config struct {
	// Lease is that of storage.Store. The default is 15 seconds.
	Lease time.Duration
	// Window is how long the key of a Put is known. The default is 2 minutes.
	Window time.Duration
	// MaxData limits the size of an item. The default is 1 MiB. MaxItems limits the number of items, and
	// MaxLane that of one lane. 0 means no limit.
	MaxData, MaxItems, MaxLane int
	// MaxBytes limits the size of all items, and LetterBytes that of the dead letters. 0 means no limit.
	MaxBytes, LetterBytes int64
	// Format is that of its items. The default is storage.FormatVersion.
	Format int
	// CanPutOnce is that of storage.Store. It is true for the embedded store, and false for external servers.
	CanPutOnce bool
	// FailBefore is called before a method of the store does anything. If it returns an error, the method
	// returns that error and does nothing.
	FailBefore func(method string, lane storage.Lane) error
	// FailAfter is called after a method has succeeded. The method returns its error.
	FailAfter func(method string, lane storage.Lane) error
}

// Memory has the data of a store. Each instance of weir gets its own Store.
type Memory struct {
	cfg    Config
	secret [32]byte

	mu         sync.Mutex
	seq        uint64
	items      map[uint64]*item
	lanes      map[storage.Lane]*lane
	keys       map[string]storedKey
	records    map[storage.Nonce]record
	letters    []storage.StoredDeadLetter // by Seq
	lastLetter uint64
	lastRecord uint64
	stores     []*Store
	now        func() time.Time
}

type item struct {
	storage.Item
	times int
	// until is the end of the lease or of the delay.
	until time.Time
}

type lane struct {
	// queued has the items that were never delivered, oldest first. Some may have been removed.
	queued []*item
	// The others are in delivered, sorted byUntil, or after that time in due, sorted bySeq.
	delivered, due []*item
	items          int
	// changed is closed when there may be more to deliver.
	changed chan struct{}
}

type storedKey struct {
	seq   uint64
	until time.Time
}

type record struct {
	id     storage.ID
	number uint64
	data   []byte
	until  time.Time // zero means forever
}

// NewMemory returns an empty Memory.
func NewMemory(cfg Config) *Memory {
	cfg.Lease = cmp.Or(cfg.Lease, 15*time.Second)
	cfg.Window = cmp.Or(cfg.Window, 2*time.Minute)
	cfg.MaxData = cmp.Or(cfg.MaxData, 1<<20)
	cfg.Format = cmp.Or(cfg.Format, storage.FormatVersion)
	m := &Memory{
		cfg: cfg, items: map[uint64]*item{}, lanes: map[storage.Lane]*lane{}, keys: map[string]storedKey{},
		records: map[storage.Nonce]record{}, now: time.Now,
	}
	copy(m.secret[:], "queuetest: the secret of a store")
	return m
}

// Store returns a new Store with this data.
func (m *Memory) Store() *Store {
	s := &Store{m: m, notifications: make(chan []byte, notificationBuffer)}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stores = append(m.stores, s)
	return s
}

// Items returns the number of items in all lanes.
func (m *Memory) Items() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.items)
}

// ForgetTimes resets the number of deliveries of all items, as a server may do when it is killed.
func (m *Memory) ForgetTimes() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, it := range m.items {
		it.times = 0
	}
}

func (m *Memory) lane(name storage.Lane) *lane {
	l := m.lanes[name]
	if l == nil {
		l = &lane{}
		m.lanes[name] = l
	}
	return l
}

func bySeq(a, b *item) int   { return cmp.Compare(a.Seq, b.Seq) }
func byUntil(a, b *item) int { return cmp.Or(a.until.Compare(b.until), bySeq(a, b)) }

func insertSorted(items []*item, it *item, order func(a, b *item) int) []*item {
	i, _ := slices.BinarySearchFunc(items, it, order)
	return slices.Insert(items, i, it)
}

func deleteSorted(items []*item, it *item, order func(a, b *item) int) []*item {
	if i, found := slices.BinarySearchFunc(items, it, order); found {
		return slices.Delete(items, i, i+1)
	}
	return items
}

func (l *lane) forgetDelivery(it *item) {
	l.delivered, l.due = deleteSorted(l.delivered, it, byUntil), deleteSorted(l.due, it, bySeq)
}

// redeliverAt sets the end of the lease or of the delay of an item that was delivered.
func (l *lane) redeliverAt(it *item, until time.Time) {
	l.forgetDelivery(it)
	it.until = until
	l.delivered = insertSorted(l.delivered, it, byUntil)
}

func (l *lane) notify() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

func (l *lane) wait() <-chan struct{} {
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	return l.changed
}

// put adds an item. The caller holds mu.
func (m *Memory) put(name storage.Lane, data []byte, key string) (uint64, bool, error) {
	now := m.now()
	if key != "" {
		key = string(name) + "\x00" + key
		if k, ok := m.keys[key]; ok && now.Before(k.until) {
			return k.seq, true, nil
		}
	}
	l := m.lane(name)
	switch {
	case len(data) > m.cfg.MaxData:
		return 0, false, fmt.Errorf("%w: %d bytes, at most %d", storage.ErrTooLarge, len(data), m.cfg.MaxData)
	case m.cfg.MaxItems > 0 && len(m.items) >= m.cfg.MaxItems:
		return 0, false, fmt.Errorf("%w: it has %d items", storage.ErrFull, len(m.items))
	case exceeds(m.itemUsage(), data):
		return 0, false, fmt.Errorf("%w: it takes %d bytes", storage.ErrFull, m.cfg.MaxBytes)
	case m.cfg.MaxLane > 0 && l.items >= m.cfg.MaxLane:
		return 0, false, fmt.Errorf("%w: lane %s has %d items", storage.ErrFull, name, l.items)
	}
	m.seq++
	it := &item{Item: storage.Item{Lane: name, Seq: m.seq, Data: slices.Clone(data), Stored: now, Format: m.cfg.Format}}
	m.items[it.Seq] = it
	l.queued = append(l.queued, it)
	l.items++
	if key != "" {
		m.keys[key] = storedKey{it.Seq, now.Add(m.cfg.Window)}
	}
	l.notify()
	return it.Seq, false, nil
}

// remove removes an item. The caller holds mu.
func (m *Memory) remove(seq uint64) bool {
	it := m.items[seq]
	if it == nil {
		return false
	}
	delete(m.items, seq)
	l := m.lane(it.Lane)
	l.forgetDelivery(it)
	l.items--
	return true
}

// deliver delivers up to n items within maxBytes. due is when a delivered one can be delivered again, or zero. The caller
// holds mu.
func (m *Memory) deliver(name storage.Lane, n, maxBytes int) (taken []storage.Delivery, due time.Time) {
	now := m.now()
	l := m.lane(name)
	for len(l.delivered) > 0 && !l.delivered[0].until.After(now) {
		l.due = insertSorted(l.due, l.delivered[0], bySeq)
		l.delivered[0], l.delivered = nil, l.delivered[1:]
	}
	if len(l.delivered) > 0 {
		due = l.delivered[0].until
	}
	fits := func(it *item) bool { return len(taken) == 0 || len(it.Data) <= maxBytes }
	give := func(it *item) {
		maxBytes -= len(it.Data)
		it.times++
		l.redeliverAt(it, now.Add(m.cfg.Lease))
		taken = append(taken, &delivery{m, it.Item, it.times})
	}
	for len(taken) < n && len(l.due) > 0 {
		if !fits(l.due[0]) {
			return taken, due
		}
		give(l.due[0])
	}
	for len(taken) < n && len(l.queued) > 0 && fits(l.queued[0]) {
		it := l.queued[0]
		l.queued[0] = nil
		l.queued = l.queued[1:]
		if m.items[it.Seq] == it {
			give(it)
		}
	}
	return taken, due
}

type delivery struct {
	m     *Memory
	item  storage.Item
	times int
}

func (d *delivery) Item() storage.Item { return d.item }
func (d *delivery) DeliveryCount() int { return d.times }

func (d *delivery) WasLeased() bool { return d.times > 1 }

// Ack implements storage.Delivery. It also removes the item after the end of the lease.
func (d *delivery) Ack(ctx context.Context) error {
	return d.m.call(ctx, "Ack", d.item.Lane, func() error {
		d.m.remove(d.item.Seq)
		return nil
	})
}

// current returns the item, or nil if its lease has ended or it was delivered again. The caller holds mu.
func (d *delivery) current() *item {
	it := d.m.items[d.item.Seq]
	if it == nil || it.times != d.times || !it.until.After(d.m.now()) {
		return nil
	}
	return it
}

func (d *delivery) Retry(ctx context.Context, delay time.Duration) error {
	return d.m.call(ctx, "Retry", d.item.Lane, func() error {
		if it := d.current(); it != nil {
			d.m.lane(it.Lane).redeliverAt(it, d.m.now().Add(max(0, delay)))
			d.m.lane(d.item.Lane).notify()
		}
		return nil
	})
}

func (d *delivery) Receipt() storage.Receipt { return storage.Receipt{Seq: d.item.Seq} }

// RedeliverNow implements storage.Store. Like NATS, it also ends the lease of a later delivery.
func (s *Store) RedeliverNow(lane storage.Lane, receipts []storage.Receipt) error {
	return s.m.call(context.Background(), "Recall", lane, func() error {
		for _, r := range receipts {
			if it := s.m.items[r.Seq]; it != nil && !it.until.IsZero() {
				s.m.lane(it.Lane).redeliverAt(it, s.m.now())
			}
		}
		s.m.lane(lane).notify()
		return nil
	})
}

func (d *delivery) Extend() error {
	return d.m.call(context.Background(), "Extend", d.item.Lane, func() error {
		if it := d.current(); it != nil {
			d.m.lane(it.Lane).redeliverAt(it, d.m.now().Add(d.m.cfg.Lease))
		}
		return nil
	})
}

// call runs f with m locked, between FailBefore and FailAfter.
func (m *Memory) call(ctx context.Context, method string, lane storage.Lane, f func() error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
	}
	if m.cfg.FailBefore != nil {
		if err := m.cfg.FailBefore(method, lane); err != nil {
			return err
		}
	}
	m.mu.Lock()
	err := f()
	m.mu.Unlock()
	if err == nil && m.cfg.FailAfter != nil {
		err = m.cfg.FailAfter(method, lane)
	}
	return err
}
