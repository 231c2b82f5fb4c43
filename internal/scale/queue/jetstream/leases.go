package jetstream

import (
	"sync"
	"time"
)

// leases has the items that this instance is processing or has delayed, and when their lease or
// delay ends. The server counts an expired item as delivered until it is fetched again. Backlogs
// uses the leases to correct this number.
type leases struct {
	mu   sync.Mutex
	ends map[uint64]time.Time
}

func (l *leases) add(seq uint64, end time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ends == nil {
		l.ends = map[uint64]time.Time{}
	}
	l.ends[seq] = end
}

// extend does nothing if the item was removed.
func (l *leases) extend(seq uint64, end time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.ends[seq]; ok {
		l.ends[seq] = end
	}
}

func (l *leases) remove(seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.ends, seq)
	if len(l.ends) == 0 {
		l.ends = nil // free the memory: a map does not shrink
	}
}

// removeExpired removes items that expired before the given time.
func (l *leases) removeExpired(before time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for seq, end := range l.ends {
		if end.Before(before) {
			delete(l.ends, seq)
		}
	}
}

func (l *leases) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ends = nil
}

func (l *leases) len() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return int64(len(l.ends))
}

// count returns the number of items, and how many of them have expired.
func (l *leases) count(now time.Time) (all, expired int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, end := range l.ends {
		if !end.After(now) {
			expired++
		}
	}
	return len(l.ends), expired
}
