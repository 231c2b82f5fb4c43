package queuetest

import (
	"context"
	"math"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// ItemUsage implements storage.Store. Without a limit, it counts nothing.
func (s *Store) ItemUsage(context.Context) (storage.Usage, error) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	return s.m.itemUsage(), nil
}

// DeadLetterUsage implements storage.Store. Without a limit, it counts nothing.
func (s *Store) DeadLetterUsage(context.Context) (storage.Usage, error) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	return s.m.letterUsage(), nil
}

func (m *Memory) itemUsage() storage.Usage {
	u := storage.Usage{Items: map[storage.Lane]int{}, MaxItems: m.cfg.MaxLane, MaxBytes: m.cfg.MaxBytes, DiskFree: math.MaxInt64}
	if u.MaxBytes > 0 {
		for _, it := range m.items {
			u.Items[it.Lane]++
			u.Bytes += int64(len(it.Data))
		}
	}
	return u
}

func (m *Memory) letterUsage() storage.Usage {
	u := storage.Usage{Items: map[storage.Lane]int{}, MaxBytes: m.cfg.LetterBytes, DiskFree: math.MaxInt64}
	if u.MaxBytes > 0 {
		for _, l := range m.letters {
			u.Items[l.Lane]++
			u.Bytes += int64(len(l.Data))
		}
	}
	return u
}

func exceeds(u storage.Usage, data []byte) bool {
	return u.MaxBytes > 0 && u.Bytes+int64(len(data)) > u.MaxBytes
}
