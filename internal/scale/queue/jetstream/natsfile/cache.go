package natsfile

import (
	"cmp"
	"reflect"
	"slices"
	"sort"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// The server keeps a whole block in memory until nobody has read or written it for ten seconds, and has no limit for the number
// of such blocks. No option changes that. So Block.Unload backdates the last use of a block, and fires its timer.

const (
	// BlockSize is the size of a file of messages. SmallBlockSize is the next lower size for which the server has buffers.
	BlockSize      = 8 << 20
	SmallBlockSize = 4 << 20
	// cacheTime is the server's defaultCacheBufferExpiration, with a margin for its timer.
	cacheTime = 11 * time.Second
	// longAgo is a time of use, in Unix nanoseconds. To the server, 0 would mean that there was none.
	longAgo = 1
)

// Block is a block of a Store. It can be compared.
type Block struct {
	block any // points to the server's msgBlock
}

// LimitBlockSize lowers the size at which the server begins a new block, until it stops. It reads blocks of any size.
func (s Store) LimitBlockSize(size int64) {
	if !s.files.IsValid() {
		return
	}
	defer lock(s.files)()
	config := field(s.files, "fcfg").Interface().(*server.FileStoreConfig)
	config.BlockSize = min(config.BlockSize, uint64(size))
}

// Loaded returns the blocks that may be in memory, least recently used first. It leaves out the last block, which every write needs.
func (s Store) Loaded() []Block {
	var loaded []Block
	used := map[Block]int64{}
	since := time.Now().Add(-cacheTime).UnixNano()
	s.withFullBlocks(func(blocks reflect.Value) {
		for _, block := range blocks.Seq2() {
			if at := lastUse(block); at > since {
				b := Block{block: block.Interface()}
				loaded = append(loaded, b)
				used[b] = at
			}
		}
	})
	slices.SortStableFunc(loaded, func(a, b Block) int { return cmp.Compare(used[a], used[b]) })
	return loaded
}

// FullBlocks returns the number of all blocks but the last.
func (s Store) FullBlocks() (n int) {
	s.withFullBlocks(func(blocks reflect.Value) { n = blocks.Len() })
	return n
}

func lastUse(block reflect.Value) (unixNanoseconds int64) {
	defer lock(block)()
	return max(field(block, "llts").Elem().Int(), field(block, "lwts").Elem().Int())
}

// BlockOf returns the block of a message. ok is false if that is the last one.
func (s Store) BlockOf(seq uint64) (found Block, ok bool) {
	s.withFullBlocks(func(blocks reflect.Value) {
		i := sort.Search(blocks.Len(), func(i int) bool { return lastSeq(blocks.Index(i)) >= seq })
		if i < blocks.Len() {
			found = Block{block: blocks.Index(i).Interface()}
		}
	})
	return found, found != Block{}
}

func lastSeq(block reflect.Value) uint64 {
	defer lock(block)()
	return field(field(block, "last"), "seq").Elem().Uint()
}

// withFullBlocks calls use with the slice of all blocks but the last.
func (s Store) withFullBlocks(use func(blocks reflect.Value)) {
	if !s.files.IsValid() {
		return
	}
	defer lock(s.files)()
	if blocks := field(s.files, "blks").Elem(); blocks.Len() > 1 {
		use(blocks.Slice(0, blocks.Len()-1))
	}
}

// Unload makes the server give up the memory of a block at once, and use it for the next block that it loads.
func (b Block) Unload() {
	block := reflect.ValueOf(b.block)
	defer lock(block)()
	field(block, "llts").Elem().SetInt(longAgo)
	field(block, "lwts").Elem().SetInt(longAgo)
	if timer := field(block, "ctmr").Elem().Interface().(*time.Timer); timer != nil {
		timer.Reset(0)
	}
}
