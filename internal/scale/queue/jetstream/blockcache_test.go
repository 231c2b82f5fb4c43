package jetstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue"
)

// Reads random items of 24 blocks of 8 MiB. The first items of some blocks are deleted.
//
//test:slow
func TestGetLimitsMemory(t *testing.T) { // not parallel: it measures the memory of the process
	const inBlock, items = 128, 24 * 128
	dir := t.TempDir()
	s := open(t, Config{Dir: dir})
	data := bytes.Repeat([]byte("x"), 64<<10)
	seqs := make([]uint64, items)
	for i := range seqs {
		var err error
		if seqs[i], _, err = s.Put(t.Context(), lane, data, ""); err != nil {
			t.Fatal(err)
		}
	}
	deleted := map[int]bool{}
	for i := 5 * inBlock; i < items; i += 5 * inBlock {
		for j := i - 2; j < i+3; j++ {
			deleted[j] = true
			if err := s.Remove(t.Context(), seqs[j]); err != nil {
				t.Fatal(err)
			}
		}
	}
	s.Close()
	s = open(t, Config{Dir: dir})
	before := heapSize()
	for _, i := range rand.Perm(items)[:300] {
		item, err := s.Get(t.Context(), seqs[i])
		switch {
		case deleted[i] && errors.Is(err, queue.ErrNotFound):
		case err != nil || deleted[i] || item.Seq != seqs[i] || !bytes.Equal(item.Data, data):
			t.Fatalf("item %d (deleted: %t): got %d bytes, %v", i, deleted[i], len(item.Data), err)
		}
	}
	if len(s.loaded.blocks) != maxLoadedBlocks {
		t.Errorf("got %d loaded blocks, want %d", len(s.loaded.blocks), maxLoadedBlocks)
	}
	// The server keeps the last block, and one more is being replaced.
	if got, limit := heapSize()-before, int64(maxLoadedBlocks+2)*8<<20; got > limit {
		t.Errorf("got %d MiB of blocks in memory, want at most %d", got>>20, limit>>20)
	}
}

func heapSize() int64 {
	var m runtime.MemStats
	runtime.GC() // the second call empties pools of buffers
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestLeastRecentlyUsedBlockIsUnloaded(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for n, seq := range []uint64{1, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1000} {
		// Each file begins with a deleted record, so the second one has the first sequence number.
		record := make([]byte, recordHeaderSize+checksumSize)
		record[0] = byte(len(record))
		deleted := bytes.Clone(record)
		deleted[4], deleted[11] = 7, 0x40
		record[4], record[5] = byte(seq), byte(seq>>8)
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d.blk", n+1)), append(deleted, record...), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var unloaded []uint64
	fails := map[uint64]bool{}
	blocks := loadedBlocks{dir: dir, unload: func(_ context.Context, start uint64) bool {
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
}
