package queuetest

import (
	"context"
	"math"

	"github.com/weir-run/weir/internal/scale/queue"
)

// ItemUsage implements queue.Store. Without a limit, it counts nothing.
func (s *Store) ItemUsage(context.Context) (queue.Usage, error) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	return s.m.itemUsage(), nil
}

// DeadLetterUsage implements queue.Store. Without a limit, it counts nothing.
func (s *Store) DeadLetterUsage(context.Context) (queue.Usage, error) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	return s.m.letterUsage(), nil
}

func (m *Memory) itemUsage() queue.Usage {
	u := queue.Usage{Items: map[queue.Lane]int{}, MaxItems: m.cfg.MaxLane, MaxBytes: m.cfg.MaxBytes, DiskFree: math.MaxInt64}
	if u.MaxBytes > 0 {
		for _, it := range m.items {
			u.Items[it.Lane]++
			u.Bytes += int64(len(it.Data))
		}
	}
	return u
}

func (m *Memory) letterUsage() queue.Usage {
	u := queue.Usage{Items: map[queue.Lane]int{}, MaxBytes: m.cfg.LetterBytes, DiskFree: math.MaxInt64}
	if u.MaxBytes > 0 {
		for _, l := range m.letters {
			u.Items[l.Lane]++
			u.Bytes += int64(len(l.Data))
		}
	}
	return u
}

func exceeds(u queue.Usage, data []byte) bool {
	return u.MaxBytes > 0 && u.Bytes+int64(len(data)) > u.MaxBytes
}
