package resource

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"
)

// diskSpace is the free space of a file system for this process, in bytes or in
// inodes. Space that is reserved for root counts as used.
type diskSpace struct {
	path   string
	inodes bool
	local  bool      // see IsLocalDisk
	id     unix.Fsid // of the file system that path was last found on; zero if unknown
}

func newDisk(path string) (bytes, inodes Source) {
	return &diskSpace{path: path}, &diskSpace{path: path, inodes: true}
}

func (d *diskSpace) Read(dst []Sample) ([]Sample, error) {
	const readOnly = 1 // ST_RDONLY of Linux and MNT_RDONLY of macOS
	var stat unix.Statfs_t
	err := d.statfs(&stat)
	d.local = err == nil && runtime.GOOS == "linux" && slices.Contains(localFileSystems, uint32(stat.Type))
	if err != nil {
		return dst, fmt.Errorf("file system of %q: %w", d.path, err)
	}
	if stat.Flags&readOnly != 0 { // an image such as squashfs has no free space, and no request can fill it
		return dst, ErrNoData
	}
	total, free := stat.Blocks*uint64(stat.Bsize), stat.Bavail*uint64(stat.Bsize)
	if d.inodes {
		total, free = stat.Files, stat.Ffree
	}
	if total == 0 { // some file systems do not count inodes, and some do not count bytes either
		return dst, ErrNoData
	}
	return append(dst, Sample{Used: total - min(total, free), Limit: total}), nil
}

// statfs uses a directory above path on the same file system if a cleaner has removed path.
func (d *diskSpace) statfs(stat *unix.Statfs_t) error {
	err := unix.Statfs(d.path, stat)
	if err == nil {
		d.id = stat.Fsid
	}
	if !errors.Is(err, unix.ENOENT) || d.id == (unix.Fsid{}) {
		return err
	}
	for dir := d.path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if unix.Statfs(filepath.Dir(dir), stat) == nil && stat.Fsid == d.id {
			return nil
		}
	}
	return err
}

// HasDiskSpaceFor reports whether size more bytes leave as much free on the file system of path as the default of min_disk
// does. It returns true if that is unknown.
func HasDiskSpaceFor(path string, size uint64) bool {
	samples, err := (&diskSpace{path: path}).Read(nil)
	if err != nil {
		return true
	}
	s := samples[0]
	return s.Limit-s.Used >= size+min(s.Limit/100, MaxDiskReserve)
}

// localFileSystems are Linux's numbers for ext4, XFS, Btrfs, tmpfs and overlayfs, which know their free space without I/O.
var localFileSystems = []uint32{0xef53, 0x58465342, 0x9123683e, 0x01021994, 0x794c7630}

// IsLocalDisk reports whether s comes from DiskSources, and its last Read has found a file system that answers at once.
func IsLocalDisk(s Source) bool {
	d, ok := s.(*diskSpace)
	return ok && d.local
}
