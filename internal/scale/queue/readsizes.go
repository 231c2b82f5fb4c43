package queue

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// Each read moves the mean by 1/readSizeWeight of its difference.
	readSizeWeight = 8
	// After a pause of readSizeTTL, the mean says nothing about the next client.
	readSizeTTL = 10 * time.Second
)

// readSizes is a store that estimates the size of the next message that a query reads, which nobody knows before.
//
// The largest possible size is always safe, but lets few queries run at once. That costs nothing with the embedded store, which
// answers immediately. With external servers, each query waits for the network, so there the estimate begins with the largest
// size and then follows the mean of the recent reads. A sudden burst of large reads among small ones can exceed it.
type readSizes struct {
	storage.Store
	followsReads bool

	mu       sync.Mutex
	mean     int
	lastRead time.Time
}

// expected returns the estimate, which is at least 1.
func (s *readSizes) expected() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.expectedLocked()
}

func (s *readSizes) expectedLocked() int {
	if !s.followsReads || time.Since(s.lastRead) > readSizeTTL {
		return max(1, s.MaxItemSize())
	}
	return max(1, s.mean)
}

func (s *readSizes) count(data []byte, err error) {
	if err != nil && !errors.Is(err, storage.ErrNotFound) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	mean := s.expectedLocked()
	s.mean, s.lastRead = mean+(len(data)-mean)/readSizeWeight, time.Now()
}

// Get implements storage.Store.
func (s *readSizes) Get(ctx context.Context, seq uint64) (storage.Item, error) {
	it, err := s.Store.Get(ctx, seq)
	s.count(it.Data, err)
	return it, err
}

// OldestItem implements storage.Store.
func (s *readSizes) OldestItem(ctx context.Context, lane storage.Lane, after uint64) (storage.Item, error) {
	it, err := s.Store.OldestItem(ctx, lane, after)
	s.count(it.Data, err)
	return it, err
}

// Load implements storage.Store.
func (s *readSizes) Load(ctx context.Context, id storage.ID) ([]byte, error) {
	record, err := s.Store.Load(ctx, id)
	s.count(record, err)
	return record, err
}

// OldestRecord implements storage.Store.
func (s *readSizes) OldestRecord(ctx context.Context, after uint64) (uint64, storage.EncodedRecord, error) {
	number, record, err := s.Store.OldestRecord(ctx, after)
	s.count(record.Data, err)
	return number, record, err
}

// LoadDeadLetter implements storage.Store.
func (s *readSizes) LoadDeadLetter(ctx context.Context, id storage.ID) (storage.StoredDeadLetter, error) {
	letter, err := s.Store.LoadDeadLetter(ctx, id)
	s.count(letter.Data, err)
	return letter, err
}

// OldestDeadLetter implements storage.Store.
func (s *readSizes) OldestDeadLetter(ctx context.Context, lane storage.Lane, after uint64) (storage.StoredDeadLetter, error) {
	letter, err := s.Store.OldestDeadLetter(ctx, lane, after)
	s.count(letter.Data, err)
	return letter, err
}
