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
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/proctable"
)

const (
	// The file is written and read in chunks, by so many readers at once. Their buffers are all the memory that a
	// wake-up needs beyond the processes' own. They are one huge page, into which virtual disks read three times as fast.
	readers    = 4
	bufferSize = 2 << 20
	chunkSize  = bufferSize/readers - 64<<10 // whole pages of any size, with room for a tag
	// The file leaves 1/freeShare of its file system free, as the default of min_disk does.
	freeShare = 100
	tagSize   = 16
)

// store is the file. It has no name, and is encrypted with a key that only this process has: so the blocks that it
// leaves on the disk tell nothing, and nobody can change it unnoticed.
type store struct {
	dir    string
	file   *os.File
	direct bool // the file bypasses the page cache
	cipher cipher.AEAD
	chunks []chunk
}

type chunk struct {
	pid          int
	ranges       []pages
	offset, size uint64
	tag          [tagSize]byte
}

// CheckDir returns an error if the file cannot be in dir.
func CheckDir(dir string) error {
	var s store
	defer s.close()
	return s.open(dir)
}

func (s *store) close() { _ = s.file.Close() }

func (s *store) open(dir string) error {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) == nil && (fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC) {
		return fmt.Errorf("the directory %q is in memory, so a file there would free nothing", dir)
	}
	f, err := os.OpenFile(dir, os.O_RDWR|os.O_EXCL|unix.O_TMPFILE, 0)
	if errors.Is(err, unix.EOPNOTSUPP) { // NFS, and overlayfs before Linux 6.10
		if f, err = os.OpenFile(filepath.Join(dir, ".fwatchdog-"+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0); err == nil {
			_ = os.Remove(f.Name())
		}
	}
	if err != nil {
		return fmt.Errorf("no file can be made in the directory %q: %w", dir, errors.Unwrap(err))
	}
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT)
	s.dir, s.file, s.direct = dir, f, err == nil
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
				part := pages{Start: r.Start, End: r.Start + min(r.Size(), chunkSize-c.size), Code: r.Code}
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
	var fs unix.Statfs_t
	if unix.Fstatfs(int(s.file.Fd()), &fs) == nil && fs.Bavail < total/uint64(max(fs.Bsize, 1))+fs.Blocks/freeShare {
		return 0, fmt.Errorf("the disk of the directory %q is too full", s.dir)
	}
	return int64(total), s.eachChunk(1, func(c *chunk, data []byte) error {
		if err := cmp.Or(ctx.Err(), step("copy"), proctable.ReadMemory(c.pid, data, c.ranges...)); err != nil {
			return fmt.Errorf("its memory cannot be read: %w", err)
		}
		c.tag = [tagSize]byte(s.cipher.Seal(data[:0], c.nonce(), data, nil)[c.size:])
		_, err := s.file.WriteAt(data, int64(c.offset))
		if err = cmp.Or(err, step("write")); err == nil && !s.direct {
			err = s.file.Sync() // only then can its cache be dropped
		}
		if err != nil {
			return fmt.Errorf("the file in %q cannot be written: %w", s.dir, cmp.Or(errors.Unwrap(err), err))
		}
		return nil
	})
}

// restore writes the pages back.
func (s *store) restore() error {
	return s.eachChunk(readers, func(c *chunk, data []byte) error {
		_, err := s.file.ReadAt(data, int64(c.offset))
		if err = cmp.Or(err, step("read")); err != nil {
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
func (c *chunk) nonce() []byte {
	return binary.NativeEndian.AppendUint64(make([]byte, 4, 12), c.offset)
}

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
	buffer[0] = 0                                              // or each goroutine would get one, and all but one drop it
	_ = unix.Fadvise(int(s.file.Fd()), 0, 0, unix.FADV_RANDOM) // what is read ahead would stay in the cache
	var next atomic.Int64
	var running sync.WaitGroup
	errs := make([]error, goroutines)
	for g := range errs {
		running.Go(func() {
			for i := next.Add(1) - 1; errs[g] == nil && i < int64(len(s.chunks)); i = next.Add(1) - 1 {
				c := &s.chunks[i]
				errs[g] = do(c, buffer[g*bufferSize/readers:][:c.size])
				_ = unix.Fadvise(int(s.file.Fd()), int64(c.offset), int64(c.size), unix.FADV_DONTNEED)
			}
		})
	}
	running.Wait()
	_ = unix.Fadvise(int(s.file.Fd()), 0, 0, unix.FADV_DONTNEED) // a large page of the cache may span two chunks
	return cmp.Or(errs...)
}
