package jetstream

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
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
		case deleted[i] && errors.Is(err, storage.ErrNotFound):
		case err != nil || deleted[i] || item.Seq != seqs[i] || !bytes.Equal(item.Data, data):
			t.Fatalf("item %d (deleted: %t): got %d bytes, %v", i, deleted[i], len(item.Data), err)
		}
	}
	// Beside the eight blocks that may be loaded, the server keeps the last one, and one more is being replaced.
	if got, limit := heapSize()-before, int64(8+2)*8<<20; got > limit {
		t.Errorf("got %d MiB of blocks in memory, want at most %d", got>>20, limit>>20)
	}
}

// The server gives a block up at a collection, but its buffer stays live for two more. So this test runs without any.
//
//test:slow
func TestLookupsLimitMemory(t *testing.T) { // not parallel: it measures the memory of the process
	const blocks, inBlock = 12, 256
	data := bytes.Repeat([]byte("x"), natsfile.BlockSize/inBlock)
	cfg := Config{Dir: t.TempDir(), MemoryLimit: func() int64 { return 128 << 20 }}
	s := open(t, cfg)
	idOf := func(i int) storage.ID { return storage.ID{Nonce: storage.Nonce{1}, Seq: uint64(i + 1)} }
	for i := range blocks * inBlock {
		if err := errors.Join(s.Save(t.Context(), idOf(i), data, time.Hour), s.AddDeadLetter(t.Context(), lane, idOf(i), data)); err != nil {
			t.Fatal(err)
		}
	}
	s.Close()
	s = open(t, cfg)
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // the pool of buffers keeps one for each processor
	for name, read := range map[string]func(storage.ID) error{
		"results":      func(id storage.ID) error { _, err := s.Load(t.Context(), id); return err },
		"dead letters": func(id storage.ID) error { _, err := s.LoadDeadLetter(t.Context(), id); return err },
	} {
		before := heapSize()
		for _, block := range rand.Perm(blocks) {
			if err := read(idOf(block*inBlock + inBlock/2)); err != nil {
				t.Fatal(err)
			}
		}
		var after runtime.MemStats
		runtime.ReadMemStats(&after)
		if got := int64(after.HeapAlloc) - before; got > (blocks-2)*natsfile.BlockSize {
			t.Errorf("%s: one read in each of %d blocks has taken %d MiB", name, blocks, got>>20)
		}
	}
}

// The server would keep each block that it has written and then read for ten seconds, whatever the collector needs.
//
//test:slow
func TestDeliveredItemsLimitMemory(t *testing.T) { // not parallel: it measures the memory of the process
	const items, limit = 100, 128 << 20
	s := open(t, Config{Dir: t.TempDir(), MemoryLimit: func() int64 { return limit }})
	data := make([]byte, 1_000_000)
	before := heapSize()
	for range items {
		if _, _, err := s.Put(t.Context(), lane, data, ""); err != nil {
			t.Fatal(err)
		}
		if deliveries, err := s.FetchWithin(t.Context(), lane, 1, len(data), time.Minute); len(deliveries) != 1 {
			t.Fatalf("got %d items, %v", len(deliveries), err)
		}
	}
	if got := heapSize() - before; got > limit/4 {
		t.Errorf("%d items of 1 MB have taken %d MiB", items, got>>20)
	}
}

func heapSize() int64 {
	var m runtime.MemStats
	runtime.GC() // the second call empties pools of buffers
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
