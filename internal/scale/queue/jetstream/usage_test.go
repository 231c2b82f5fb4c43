package jetstream

import (
	"errors"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestFullStoreGetsAReserveAndLosesNothing(t *testing.T) {
	t.Parallel()
	dir, stored := t.TempDir(), 0
	for _, limit := range []int64{2 << 20, 2 << 20, 1 << 20} {
		s := open(t, Config{Dir: dir, MaxBytes: limit})
		if u, err := s.ItemUsage(t.Context()); err != nil || u.Items[lane] != stored || u.Bytes < int64(stored)<<15 || u.MaxBytes != limit {
			t.Fatalf("limit %d: got %+v, %v, want %d items", limit, u, err, stored)
		}
		for before := stored; ; stored++ {
			if _, _, err := s.Put(t.Context(), lane, make([]byte, 1<<15), ""); errors.Is(err, storage.ErrFull) && stored > before {
				break
			} else if err != nil {
				t.Fatalf("limit %d: %v", limit, err)
			}
		}
		s.Close()
	}
}
