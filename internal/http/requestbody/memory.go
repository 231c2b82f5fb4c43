package requestbody

import (
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
)

// MemoryError means that a body does not fit into the free memory.
type MemoryError struct {
	// Size is the length of the body as far as it is known, in bytes.
	Size int64
	// Crowded means that it might fit without the bodies of other requests.
	Crowded bool
}

func (e *MemoryError) Error() string {
	advice := "raise the memory limit, or stream it with " + contract.SettingName("mode") + "=streaming, or " + contract.SettingName("mode") + "=http without " + contract.SettingName("http_buffer_req_body")
	if e.Crowded {
		advice = "other bodies use it, so retry later, lower " + contract.SettingName("max_inflight") + " or raise the memory limit"
	}
	return fmt.Sprintf("not enough memory to buffer %d bytes or more; %s", e.Size, advice)
}

// Buffers leave half as much memory free as they hold, within these bounds. It is for the heap, for sockets, and
// for starting the handler.
const minHeadroom, maxHeadroom = 1 << 20, 12 << 20

// Allocator gives Buffers their blocks while enough memory is free. It is safe for concurrent use.
type Allocator struct {
	// Free returns how many bytes this process can still allocate. It is not called concurrently. nil means no limit.
	Free func() int64

	mu        sync.Mutex
	held      int64 // by all Buffers
	allowed   int64 // may be taken without calling Free again
	collected time.Time
}

// fits reports whether Buffers may hold that many more bytes. The caller holds mu.
func (m *Allocator) fits(more int64) bool {
	if m.Free == nil || more <= m.allowed {
		return true
	}
	spare := min(max((m.held+more)/2, minHeadroom), maxHeadroom)
	room := m.Free() - spare
	if more > room && time.Since(m.collected) > time.Second {
		debug.FreeOSMemory()
		m.collected, room = time.Now(), m.Free()-spare
	}
	m.allowed = min(room, maxBlockSize)
	return more <= room
}

// GCIfMemoryLow frees the garbage of the heap if half of the spare memory is gone. Call it often while you produce much
// garbage beside a long body: the runtime does not know how little memory is left.
func (m *Allocator) GCIfMemoryLow() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Free != nil && m.Free() < maxHeadroom/2 {
		debug.FreeOSMemory()
	}
}

// checkFits returns a *MemoryError if size bytes would not fit even after all Buffers were closed. It reserves
// nothing, because a client could otherwise take the memory without sending a body.
func (m *Allocator) checkFits(size int64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if size > m.held && !m.fits(size-m.held) {
		return &MemoryError{Size: size}
	}
	return nil
}

// appendBlock appends an empty block to blocks. If that does not fit, it frees all of them before another Buffer can
// fail for the same reason.
func (m *Allocator) appendBlock(blocks [][]byte, size int) ([][]byte, *MemoryError) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fits(int64(size)) {
		if block, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_SHARED); err == nil {
			for i := 0; i < size; i += os.Getpagesize() {
				block[i] = 0 // Free counts only pages that were used
			}
			m.held += int64(size)
			m.allowed -= int64(size)
			return append(blocks, block[:0]), nil
		}
	}
	m.freeLocked(blocks)
	return nil, &MemoryError{Crowded: m.held > 0}
}

func (m *Allocator) free(blocks [][]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.freeLocked(blocks)
}

func (m *Allocator) freeLocked(blocks [][]byte) {
	for _, block := range blocks {
		m.held -= int64(cap(block))
		_ = unix.Munmap(block[:cap(block)])
	}
}

// evictFromRSS removes a block from the resident size of this process. It keeps its content, because the mapping is
// shared. If the handler then uses up the memory, the kernel does not take this process for the largest, and kill it.
func evictFromRSS(block []byte) { _ = unix.Madvise(block, unix.MADV_DONTNEED) }
