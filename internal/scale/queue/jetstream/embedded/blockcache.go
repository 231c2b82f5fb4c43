package embedded

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/jetstream/natsfile"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

const (
	// blockCacheTTL is how long a block counts as loaded after a read. The margin keeps it counted until the server has freed it.
	blockCacheTTL = memory.StoreCacheTime + 2*time.Second
	// The loaded blocks of one stream may take 1/blockCacheDivisor of the memory limit, but there can always be minLoadedBlocks.
	blockCacheDivisor = 8
	minLoadedBlocks   = 2
	// Many clients read results, so their blocks may also borrow spare memory, but leave 1/spareDivisor of the limit to requests.
	spareDivisor = 4
	// maxLoadedItemBlocks applies to the queue however much memory there is, because only the lookups of clients read it at random.
	maxLoadedItemBlocks = 8
	// The block of a message above largeMessageSize is left to the garbage collector. Reading the message makes about as much
	// garbage as the block takes, so a collection comes in time, and unloading it would copy two more such messages.
	largeMessageSize = natsfile.BlockSize / 4
	// blockLoadTimeout is how long Get waits until another block can be loaded.
	blockLoadTimeout = 2 * time.Second
)

// loadedBlocks limits the memory for the blocks of one stream that the server has loaded for reads in a random order. Without
// a limit, ten such reads a second would keep up to 1 GiB in memory, and weir would reject requests for lack of it. If there
// are too many blocks, the server must unload the least recently used one. It unloads a block if its first two
// items are read in reverse order, because that looks like the end of a scan.
type loadedBlocks struct {
	// firstSeqOfBlock is natsfile.BlockList.FirstSeqOfBlock, and is called with mu.
	firstSeqOfBlock func(seq uint64) (firstSeq uint64, ok bool)
	// most returns how many blocks may be loaded. It gets their present number.
	most   func(loaded int) int
	unload func(ctx context.Context, start uint64) bool

	mu     sync.Mutex
	blocks []loadedBlock // least recently used first
}

type loadedBlock struct {
	firstSeq uint64
	unloaded time.Time
}

func (e *Server) limitLoadedBlocks() {
	e.itemBlocks = e.newLoadedBlocks(e.streams.Queue, func(int) int { return min(e.shareOfBlocks(), maxLoadedItemBlocks) })
	e.recordBlocks = e.newLoadedBlocks(e.streams.RecordsByID, e.mostRecordBlocks)
	e.letterBlocks = e.newLoadedBlocks(e.streams.Letters, func(int) int { return minLoadedBlocks }) // they are mostly read in order
}

func (e *Server) shareOfBlocks() int {
	return max(minLoadedBlocks, int(e.cfg.MemoryLimit()/blockCacheDivisor/natsfile.BlockSize))
}

func (e *Server) mostRecordBlocks(loaded int) int {
	spare := e.cfg.SpareMemory(e.index.bytes.Load() + int64(loaded)*natsfile.BlockSize)
	borrowable := spare - e.cfg.MemoryLimit()/spareDivisor
	return max(e.shareOfBlocks(), loaded+int(borrowable/natsfile.BlockSize))
}

func (e *Server) newLoadedBlocks(stream jetstream.Stream, most func(loaded int) int) *loadedBlocks {
	list := &natsfile.BlockList{Stream: e.Files(stream.CachedInfo().Config.Name)}
	return &loadedBlocks{
		firstSeqOfBlock: list.FirstSeqOfBlock,
		most:            most,
		unload:          func(ctx context.Context, firstSeq uint64) bool { return unloadBlock(ctx, stream, firstSeq) },
	}
}

// AwaitItemBlock waits until the block of an item of the queue may be loaded.
func (e *Server) AwaitItemBlock(ctx context.Context, seq uint64) error {
	return e.itemBlocks.load(ctx, seq)
}

// CountRecordBlock counts the block of a record that was found by its subject.
func (e *Server) CountRecordBlock(ctx context.Context, msg *jetstream.RawStreamMsg) {
	e.recordBlocks.noteRead(ctx, msg)
}

// CountLetterBlock is CountRecordBlock for a dead letter.
func (e *Server) CountLetterBlock(ctx context.Context, msg *jetstream.RawStreamMsg) {
	e.letterBlocks.noteRead(ctx, msg)
}

// noteRead is load for a message whose block was unknown before.
func (l *loadedBlocks) noteRead(ctx context.Context, msg *jetstream.RawStreamMsg) {
	if len(msg.Data) > largeMessageSize {
		return
	}
	ctx, cancel := withTimeout(context.WithoutCancel(ctx)) // the block is loaded, even if its reader has left
	defer cancel()
	_ = l.load(ctx, msg.Sequence) // the read has succeeded, and the server frees the block after blockCacheTTL
}

// load waits until the block of an item may be loaded.
func (l *loadedBlocks) load(ctx context.Context, seq uint64) error {
	deadline := time.Now().Add(blockLoadTimeout) // includes the wait for others that load a block
	l.mu.Lock()
	defer l.mu.Unlock()
	firstSeq, ok := l.firstSeqOfBlock(seq)
	if !ok {
		return nil
	}
	most := l.most(len(l.blocks))
	for {
		now := time.Now()
		l.blocks = slices.DeleteFunc(l.blocks, func(b loadedBlock) bool { return b.firstSeq == firstSeq || !now.Before(b.unloaded) })
		if len(l.blocks) < most || l.unloadDownTo(ctx, most-1) {
			l.blocks = append(l.blocks, loadedBlock{firstSeq, now.Add(blockCacheTTL)})
			return nil
		}
		if now.After(deadline) {
			return fmt.Errorf("item %d: %w: too many calls of a long queue are read at once; try again", seq, storage.ErrUnavailable)
		}
		if wait.Sleep(ctx, retryInterval) != nil {
			return fmt.Errorf("item %d: %w: %w", seq, storage.ErrUnavailable, ctx.Err())
		}
	}
}

// unloadDownTo unloads the least recently used blocks until n are left, and reports whether it has unloaded any.
func (l *loadedBlocks) unloadDownTo(ctx context.Context, n int) (unloadedAny bool) {
	for i := 0; i < len(l.blocks) && len(l.blocks) > n; {
		if l.unload(ctx, l.blocks[i].firstSeq) {
			l.blocks, unloadedAny = slices.Delete(l.blocks, i, i+1), true
		} else {
			i++
		}
	}
	return unloadedAny
}

// unloadBlock makes the server unload a block.
func unloadBlock(ctx context.Context, stream jetstream.Stream, firstSeq uint64) (unloaded bool) {
	if readBackwards(ctx, stream, firstSeq) {
		return true
	}
	msg, err := stream.GetMsg(ctx, firstSeq, jetstream.WithGetMsgSubject(">"))
	return err == nil && readBackwards(ctx, stream, msg.Sequence)
}

func readBackwards(ctx context.Context, stream jetstream.Stream, firstSeq uint64) (foundFirst bool) {
	_, _ = stream.GetMsg(ctx, firstSeq+1) // the item may be deleted
	_, err := stream.GetMsg(ctx, firstSeq)
	return err == nil
}
