//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/host/resource"
)

const (
	// The file is written and read in chunks, by so many readers at once. Their buffers are all the memory that a
	// wake-up needs beyond the processes' own. They are one huge page, into which virtual disks read three times as fast.
	numChunkReaders = 4
	bufferSize      = 2 << 20
	chunkSize       = bufferSize/numChunkReaders - 64<<10 // whole pages of any size, with room for a tag
	aeadTagSize     = 16
)

// pageStore is the file. It has no name, and is encrypted with a key that only this process has: so the blocks that it
// leaves on the disk tell nothing, and nobody can change it unnoticed.
type pageStore struct {
	file   *diskfile.File
	cipher cipher.AEAD
	size   uint64
	// Each chunk is in one of these; see splitByHugePage.
	scattered, blocks []*chunk
}

type chunk struct {
	pid          int
	ranges       []pageRange
	offset, size uint64
	tag          [aeadTagSize]byte
}

func (s *pageStore) open(dir string) (err error) {
	s.file, err = diskfile.Create(dir)
	if err != nil {
		return err
	}
	key := make([]byte, 16)
	_, _ = rand.Read(key)
	block, _ := aes.NewCipher(key)
	s.cipher, err = cipher.NewGCM(block)
	if err != nil {
		return err
	}
	return testHookStep("open")
}

func (s *pageStore) planChunks(processes []*process) {
	for _, p := range processes {
		blocks, scattered := splitByHugePage(p.saved)
		s.scattered = append(s.scattered, s.allocateChunks(p.pid, scattered)...)
		s.blocks = append(s.blocks, s.allocateChunks(p.pid, blocks)...)
		p.saved = nil
		p.mappings = nil
	}
}

// allocateChunks returns chunks for the ranges, at the end of the file.
func (s *pageStore) allocateChunks(pid int, ranges []pageRange) (chunks []*chunk) {
	var c *chunk
	for _, r := range ranges {
		for r.size() > 0 {
			if c == nil || c.size == chunkSize || !c.sameRestoreTarget(pid, r) {
				c = &chunk{pid: pid, offset: s.size}
				chunks = append(chunks, c)
			}
			part := r.subrange(0, min(r.size(), chunkSize-c.size))
			c.ranges = append(c.ranges, part)
			c.size += part.size()
			s.size += part.size()
			r.start = part.end
		}
	}
	return chunks
}

// sameRestoreTarget reports whether r is written back to the same process as c, and in the same way.
func (c *chunk) sameRestoreTarget(pid int, r pageRange) bool {
	return c.pid == pid && c.ranges[0].code == r.code
}

// save writes the pages of the processes, and returns their size.
func (s *pageStore) save(ctx context.Context, processes []*process) (savedBytes int64, _ error) {
	s.planChunks(processes)
	if !resource.HasDiskSpaceFor(s.file.Dir, s.size) {
		return 0, fmt.Errorf("the disk of the directory %q is too full", s.file.Dir)
	}
	all := slices.Concat(s.scattered, s.blocks)
	slices.SortFunc(all, func(a, b *chunk) int { return cmp.Compare(a.offset, b.offset) })
	tried := new(chunk) // the last one that was written back as a test
	err := eachChunk(all, 1, func(c *chunk, data []byte) error {
		canceled := ctx.Err()
		stepErr := testHookStep("copy")
		readErr := readMemory(c.pid, data, c.ranges...)
		err := cmp.Or(canceled, stepErr, readErr)
		if err == nil && !tried.sameRestoreTarget(c.pid, c.ranges[0]) {
			err = writeMemory(c.pid, data, c.ranges...) // or the way back would be tried too late
			tried = c
		}
		if err != nil {
			return processError(c.pid, fmt.Errorf("cannot be copied with process_vm_readv and process_vm_writev: %w", err))
		}
		return s.write(c, data)
	})
	return int64(s.size), err
}

// write encrypts data in place, and puts it into the file.
func (s *pageStore) write(c *chunk, data []byte) error {
	sealed := s.cipher.Seal(data[:0], c.nonce(), data, nil)
	c.tag = [aeadTagSize]byte(sealed[c.size:])
	storeErr := s.file.Store(data, int64(c.offset))
	stepErr := testHookStep("write")
	if err := cmp.Or(storeErr, stepErr); err != nil {
		return fmt.Errorf("the file in %q cannot be written: %w", s.file.Dir, err)
	}
	return nil
}

// read fills data from the file, and decrypts it in place.
func (s *pageStore) read(c *chunk, data []byte) error {
	loadErr := s.file.Load(data, int64(c.offset))
	stepErr := testHookStep("read")
	if err := cmp.Or(loadErr, stepErr); err != nil {
		return fmt.Errorf("the file with its memory cannot be read: %w", err)
	}
	sealed := append(data, c.tag[:]...)
	if _, err := s.cipher.Open(data[:0], c.nonce(), sealed, nil); err != nil {
		return errors.New("the file with its memory is damaged")
	}
	return nil
}

// restore writes the pages of some chunks back.
func (s *pageStore) restore(chunks []*chunk) error {
	return eachChunk(chunks, numChunkReaders, func(c *chunk, data []byte) error {
		if err := s.read(c, data); err != nil {
			return err
		}
		stepErr := testHookStep("restore")
		writeErr := writeMemory(c.pid, data, c.ranges...)
		if err := cmp.Or(stepErr, writeErr); err != nil {
			return fmt.Errorf("the memory of its process %d cannot be restored: %w", c.pid, err)
		}
		return nil
	})
}

// nonce is unique, because each key is used for one file.
func (c *chunk) nonce() []byte { return binary.BigEndian.AppendUint64(make([]byte, 4), c.offset) }

// eachChunk calls do for all chunks, in that many goroutines.
func eachChunk(chunks []*chunk, goroutines int, do func(c *chunk, data []byte) error) error {
	if len(chunks) == 0 {
		return nil
	}
	// Unlike Go's memory, this can be aligned, and leaves no secrets behind.
	memory, err := unix.Mmap(-1, 0, 2*bufferSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(memory) }()
	padding := -uintptr(unsafe.Pointer(&memory[0])) % bufferSize
	buffer := memory[padding:][:bufferSize]
	_ = unix.Madvise(buffer, unix.MADV_HUGEPAGE)
	buffer[0] = 0 // or each goroutine would get one, and all but one drop it
	var next atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, goroutines)
	for g := range errs {
		running.Go(func() {
			own := buffer[g*bufferSize/numChunkReaders:]
			for {
				i := next.Add(1) - 1
				if errs[g] != nil || i >= int64(len(chunks)) {
					return
				}
				c := chunks[i]
				errs[g] = do(c, own[:c.size])
			}
		})
	}
	running.Wait()
	return cmp.Or(errs...)
}
