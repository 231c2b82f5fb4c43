package embedded

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
)

const (
	// Beside its last block, a stream may always keep 1/blockCacheDivisor of the memory limit in memory, and at least one block.
	blockCacheDivisor = 16
	// It may borrow spare memory for further blocks, but leaves 1/spareDivisor of the limit to requests and calls.
	spareDivisor = 4
	// With less than largeBlocksMemory, new blocks are small. Beside the loaded blocks, the server has the buffers of about six in
	// its pools, which only a collection empties.
	largeBlocksMemory = 256 << 20
	// blockLoadTime is about the least time in which the server loads or fills a block. The blocks are counted again when they can have
	// exceeded their limit, and at least after maxCountInterval, because the limit changes too.
	blockLoadTime    = 2 * time.Millisecond
	maxCountInterval = 100 * time.Millisecond
	// maxLookupBlocks applies to the lookups of queued calls however much memory there is. Ten of them a second would keep 1 GiB loaded.
	maxLookupBlocks = 8
)

// blockCache limits the memory for the blocks of one stream, by unloading the least recently used ones. Without it, a burst of
// large writes fills the memory, and so do reads in a random order, such as the retries of callbacks.
type blockCache struct {
	// loaded is the last count, and nextCount the time of the next one.
	loaded    atomic.Int64
	nextCount atomic.Pointer[time.Time]

	mu    sync.Mutex
	store natsfile.Store
	// lookedUp has the blocks of the last lookups, oldest first.
	lookedUp []natsfile.Block
}

// attach must follow each start of the server.
func (c *blockCache) attach(store natsfile.Store) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.store = store
	c.lookedUp = nil
}

func (c *blockCache) isDue() bool {
	next := c.nextCount.Load()
	return next == nil || !time.Now().Before(*next)
}

// LimitBlocks is called after each request that may have loaded or filled a block of a stream. Its callers wait for each other, so
// they cannot load blocks faster than it unloads them.
func (e *Server) LimitBlocks(stream string) {
	c := e.caches[stream]
	if !c.isDue() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isDue() {
		return
	}
	blocks := c.store.Loaded()
	c.loaded.Store(int64(len(blocks)))
	most := e.mostBlocks(len(blocks))
	for ; len(blocks) > most; blocks = blocks[1:] {
		blocks[0].Unload()
	}
	c.loaded.Store(int64(len(blocks)))
	pause := min(time.Duration(1+most-len(blocks))*blockLoadTime, maxCountInterval)
	c.nextCount.Store(new(time.Now().Add(pause)))
}

// mostBlocks returns how many blocks a stream may keep that has so many now.
func (e *Server) mostBlocks(loaded int) int {
	held := e.index.bytes.Load()
	for _, c := range e.caches {
		held += c.loaded.Load() * e.blockSize()
	}
	limit := e.cfg.MemoryLimit()
	borrowable := e.cfg.SpareMemory(held) - limit/spareDivisor
	return max(1, int(limit/blockCacheDivisor/e.blockSize()), loaded+int(borrowable/e.blockSize()))
}

// sparseBlocks returns how many more blocks a stream has than its bytes need.
func (e *Server) sparseBlocks(stream string, bytes int64) int64 {
	c := e.caches[stream]
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(0, int64(c.store.FullBlocks())-bytes/e.blockSize())
}

func (e *Server) blockSize() int64 {
	if e.cfg.MemoryLimit() < largeBlocksMemory {
		return natsfile.SmallBlockSize
	}
	return natsfile.BlockSize
}

// LimitLookups is LimitBlocks for the queue, after an item was read by its number.
func (e *Server) LimitLookups(seq uint64) {
	e.caches[e.cfg.Queue].countLookup(seq)
	e.LimitBlocks(e.cfg.Queue)
}

func (c *blockCache) countLookup(seq uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	block, ok := c.store.BlockOf(seq)
	if !ok {
		return
	}
	c.lookedUp = append(slices.DeleteFunc(c.lookedUp, func(b natsfile.Block) bool { return b == block }), block)
	if len(c.lookedUp) > maxLookupBlocks {
		c.lookedUp[0].Unload()
		c.lookedUp = c.lookedUp[1:]
	}
}
