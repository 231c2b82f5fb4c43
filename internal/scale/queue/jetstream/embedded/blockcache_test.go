package embedded

import (
	"context"
	"slices"
	"testing"
)

func TestLeastRecentlyUsedBlockIsUnloaded(t *testing.T) {
	t.Parallel()
	firstSeqOfBlock := func(seq uint64) (uint64, bool) { return max(1, seq/100*100), seq < 1000 }
	var unloaded []uint64
	fails := map[uint64]bool{}
	most := 8
	blocks := loadedBlocks{firstSeqOfBlock: firstSeqOfBlock, most: func(int) int { return most }, unload: func(_ context.Context, start uint64) bool {
		unloaded = append(unloaded, start)
		return !fails[start]
	}}
	load := func(seqs ...uint64) {
		t.Helper()
		for _, seq := range seqs {
			if err := blocks.load(t.Context(), seq); err != nil {
				t.Fatalf("%d: %v", seq, err)
			}
		}
	}
	load(1, 199, 200, 350, 410, 500, 699, 700, 1000, 2000) // the last block does not count
	load(50)
	if len(unloaded) > 0 {
		t.Fatalf("got unloaded blocks %v, want none", unloaded)
	}
	load(850)
	fails[200] = true
	load(950)
	if want := []uint64{100, 200, 300}; !slices.Equal(unloaded, want) {
		t.Errorf("got unloaded blocks %v, want %v", unloaded, want)
	}
	most = 3
	load(950)
	if len(blocks.blocks) != most {
		t.Errorf("got %d loaded blocks after the limit has fallen to %d", len(blocks.blocks), most)
	}
}

func TestResultsBorrowSpareMemory(t *testing.T) {
	t.Parallel()
	const limit, budget = 512 << 20, 400 << 20
	var requests int64
	e := &Server{index: &indexKeeper{}, cfg: Config{
		MemoryLimit: func() int64 { return limit },
		SpareMemory: func(held int64) int64 { return budget - requests - held },
	}}
	for _, c := range []struct {
		requests     int64
		loaded, want int
	}{{0, 0, 34}, {0, 34, 34}, {80 << 20, 34, 24}, {budget, 34, 8}} {
		requests = c.requests
		if got := e.mostRecordBlocks(c.loaded); got != c.want {
			t.Errorf("%d loaded blocks beside %d MiB of requests: got a limit of %d, want %d", c.loaded, c.requests>>20, got, c.want)
		}
	}
}
