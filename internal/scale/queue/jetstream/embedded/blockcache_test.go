package embedded

import "testing"

func TestBlocksBorrowSpareMemory(t *testing.T) {
	t.Parallel()
	const limit, budget = 512 << 20, 400 << 20
	var requests int64
	cache := &blockCache{}
	e := &Server{index: &indexKeeper{}, caches: map[string]*blockCache{"records": cache}, cfg: Config{
		MemoryLimit: func() int64 { return limit },
		SpareMemory: func(held int64) int64 { return budget - requests - held },
	}}
	for _, c := range []struct {
		requests     int64
		loaded, want int
	}{{0, 0, 34}, {0, 34, 34}, {80 << 20, 34, 24}, {budget, 34, 4}} {
		requests = c.requests
		cache.loaded.Store(int64(c.loaded))
		if got := e.mostBlocks(c.loaded); got != c.want {
			t.Errorf("%d loaded blocks beside %d MiB of requests: got a limit of %d, want %d", c.loaded, c.requests>>20, got, c.want)
		}
	}
}
