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
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/diskfile"
	"github.com/weir-run/weir/internal/host/proctable"
)

const (
	// The file is written and read in chunks, by so many readers at once. Their buffers are all the memory that a
	// wake-up needs beyond the processes' own. They are one huge page, into which virtual disks read three times as fast.
	readers    = 4
	bufferSize = 2 << 20
	chunkSize  = bufferSize/readers - 64<<10 // whole pages of any size, with room for a tag
	tagSize    = 16
)

// store is the file. It has no name, and is encrypted with a key that only this process has: so the blocks that it
// leaves on the disk tell nothing, and nobody can change it unnoticed.
type store struct {
	file   *diskfile.File
	cipher cipher.AEAD
	chunks []chunk
}

type chunk struct {
	pid          int
	ranges       []pages
	offset, size uint64
	tag          [tagSize]byte
}

func (s *store) open(dir string) (err error) {
	if s.file, err = diskfile.Create(dir); err != nil {
		return err
	}
	key := make([]byte, 16)
	_, _ = rand.Read(key)
	block, _ := aes.NewCipher(key)
	s.cipher, err = cipher.NewGCM(block)
	return cmp.Or(err, step("open"))
}

// plan divides the pages into chunks, and returns their size.
func (s *store) plan(processes []*process) (total uint64) {
	for _, p := range processes {
		for _, r := range p.saved {
			for r.Size() > 0 {
				n := len(s.chunks) - 1
				if n < 0 || s.chunks[n].pid != p.pid || s.chunks[n].size == chunkSize || s.chunks[n].ranges[0].Code != r.Code {
					s.chunks, n = append(s.chunks, chunk{pid: p.pid, offset: total}), n+1
				}
				c := &s.chunks[n]
				part := r.Part(0, min(r.Size(), chunkSize-c.size))
				c.ranges, c.size, total, r.Start = append(c.ranges, part), c.size+part.Size(), total+part.Size(), part.End
			}
		}
		p.saved, p.mappings = nil, nil
	}
	return total
}

// save writes the pages of the processes, and returns their size.
func (s *store) save(ctx context.Context, processes []*process) (int64, error) {
	total := s.plan(processes)
	if !s.file.Fits(total) {
		return 0, fmt.Errorf("the disk of the directory %q is too full", s.file.Dir)
	}
	last := new(chunk)
	return int64(total), s.eachChunk(1, func(c *chunk, data []byte) error {
		err := cmp.Or(ctx.Err(), step("copy"), proctable.ReadMemory(c.pid, data, c.ranges...))
		if err == nil && (c.pid != last.pid || c.ranges[0].Code != last.ranges[0].Code) {
			err, last = proctable.WriteMemory(c.pid, data, c.ranges...), c // or the way back would be tried too late
		}
		if err != nil {
			return describe(c.pid, fmt.Errorf("cannot be copied with process_vm_readv and process_vm_writev: %w", err))
		}
		c.tag = [tagSize]byte(s.cipher.Seal(data[:0], c.nonce(), data, nil)[c.size:])
		if err := cmp.Or(s.file.Store(data, int64(c.offset)), step("write")); err != nil {
			return fmt.Errorf("the file in %q cannot be written: %w", s.file.Dir, err)
		}
		return nil
	})
}

// restore writes the pages back.
func (s *store) restore() error {
	return s.eachChunk(readers, func(c *chunk, data []byte) error {
		if err := cmp.Or(s.file.Load(data, int64(c.offset)), step("read")); err != nil {
			return fmt.Errorf("the file with its memory cannot be read: %w", err)
		}
		if _, err := s.cipher.Open(data[:0], c.nonce(), append(data, c.tag[:]...), nil); err != nil {
			return errors.New("the file with its memory is damaged")
		}
		if err := cmp.Or(step("restore"), proctable.WriteMemory(c.pid, data, c.ranges...)); err != nil {
			return fmt.Errorf("the memory of its process %d cannot be restored: %w", c.pid, err)
		}
		return nil
	})
}

// nonce is unique, because each key is used for one file.
func (c *chunk) nonce() []byte { return binary.BigEndian.AppendUint64(make([]byte, 4), c.offset) }

// eachChunk calls do for all chunks, in that many goroutines.
func (s *store) eachChunk(goroutines int, do func(c *chunk, data []byte) error) error {
	// Unlike Go's memory, this can be aligned, and leaves no secrets behind.
	memory, err := unix.Mmap(-1, 0, 2*bufferSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(memory) }()
	buffer := memory[-uintptr(unsafe.Pointer(&memory[0]))%bufferSize:][:bufferSize]
	_ = unix.Madvise(buffer, unix.MADV_HUGEPAGE)
	buffer[0] = 0 // or each goroutine would get one, and all but one drop it
	var next atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, goroutines)
	for g := range errs {
		running.Go(func() {
			for i := next.Add(1) - 1; errs[g] == nil && i < int64(len(s.chunks)); i = next.Add(1) - 1 {
				c := &s.chunks[i]
				errs[g] = do(c, buffer[g*bufferSize/readers:][:c.size])
			}
		})
	}
	running.Wait()
	return cmp.Or(errs...)
}
