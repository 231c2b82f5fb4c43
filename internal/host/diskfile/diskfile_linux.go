// Package diskfile makes temporary files that have no name, and take no memory.
package diskfile

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// File ends when it is closed, or with this process. Nobody has a permission to open it. Buffers, offsets and sizes
// must be multiples of the page size.
type File struct {
	*os.File
	Dir    string
	direct bool // it bypasses the page cache
}

// CheckDir returns the error that Create would.
func CheckDir(dir string) error {
	f, err := Create(dir)
	f.Remove()
	return err
}

// Remove ends the file, which may be nil. That takes long for a large one.
func (f *File) Remove() {
	if f != nil {
		_ = f.Close()
	}
}

// Create makes a file in dir. It refuses a directory that is in memory.
func Create(dir string) (*File, error) {
	file, err := os.OpenFile(dir, os.O_RDWR|os.O_EXCL|unix.O_TMPFILE, 0)
	if errors.Is(err, unix.EOPNOTSUPP) { // NFS, FUSE, and overlayfs before Linux 6.10
		file, err = os.OpenFile(filepath.Join(dir, ".fwatchdog-"+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0)
		if err == nil {
			_ = os.Remove(file.Name())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("no file can be made in the directory %q: %w", dir, errors.Unwrap(err))
	}
	_, err = unix.FcntlInt(file.Fd(), unix.F_SETFL, unix.O_DIRECT)
	_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_RANDOM) // what is read ahead would stay in the cache
	f := &File{file, dir, err == nil}
	if f.inMemory() {
		f.Remove()
		return nil, fmt.Errorf("the directory %q is in memory, so a file there would free nothing", dir)
	}
	return f, nil
}

// inMemory tries whether a page of the file stays. The type of the file system would miss an overlay on a tmpfs.
func (f *File) inMemory() bool {
	size := os.Getpagesize()
	zeros, err := unix.Mmap(-1, 0, size, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(zeros) }()
	if f.Store(zeros, 0) == unix.EINVAL { // an overlay accepts O_DIRECT before it asks the file system below
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETFL, 0)
		f.direct = false
		_ = f.Store(zeros, 0) // later writes report an error
	}
	page, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(page) }()
	resident := func() bool {
		var state byte
		_, _, _ = unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&page[0])), uintptr(size), uintptr(unsafe.Pointer(&state)))
		return state&1 != 0
	}
	if resident() { // some file systems accept O_DIRECT, and use the cache regardless
		f.direct = false
		_ = f.Store(zeros, 0)
	}
	return resident()
}

// Store writes data, and leaves none of it in the page cache.
func (f *File) Store(data []byte, offset int64) error {
	defer f.dropCache()
	_, err := f.WriteAt(data, offset)
	if err == nil && !f.direct {
		err = f.Sync() // only then can its cache be dropped
	}
	return cmp.Or(errors.Unwrap(err), err)
}

// Load reads data, and leaves none of it in the page cache.
func (f *File) Load(data []byte, offset int64) error {
	defer f.dropCache()
	_, err := f.ReadAt(data, offset)
	return err
}

func (f *File) dropCache() {
	if !f.direct {
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	}
}
