package resource

import (
	"fmt"

	"github.com/shirou/gopsutil/v3/disk"
	"golang.org/x/sys/unix"
)

// diskSpace is the free space of a file system for this process, in bytes or in
// inodes. Space that is reserved for root counts as used.
type diskSpace struct {
	path   string
	inodes bool
}

func newDisk(path string) (bytes, inodes Source) {
	return diskSpace{path: path}, diskSpace{path: path, inodes: true}
}

func (d diskSpace) Read(dst []Sample) ([]Sample, error) {
	if isReadOnly(d.path) { // an image such as squashfs has no free space, and no request can fill it
		return dst, ErrNoData
	}
	usage, err := disk.Usage(d.path)
	if err != nil {
		return dst, fmt.Errorf("file system of %q: %w", d.path, err)
	}
	total, free := usage.Total, usage.Free // usage.Used leaves out the reserved space
	if d.inodes {
		total, free = usage.InodesTotal, usage.InodesFree
	}
	if total == 0 { // some file systems do not count inodes, and some do not count bytes either
		return dst, ErrNoData
	}
	return append(dst, Sample{Used: total - min(total, free), Limit: total}), nil
}

// isReadOnly asks the kernel, because gopsutil has this flag only in its list of all mounts.
func isReadOnly(path string) bool {
	const readOnly = 1 // ST_RDONLY of Linux and MNT_RDONLY of macOS
	var stat unix.Statfs_t
	return unix.Statfs(path, &stat) == nil && stat.Flags&readOnly != 0
}
