//go:build !darwin

package resource

import (
	"errors"
	"fmt"
	"io/fs"
)

func newMachineMemory(root fs.FS) machineMemory {
	f := files{root: root}
	var noZFS reuse
	return func() (total, available uint64, err error) {
		text, err := f.text(meminfo)
		if err != nil {
			return 0, 0, err
		}
		total, _ = column(text, "MemTotal:", 0)
		available, ok := column(text, "MemAvailable:", 0)
		if !ok { // some sandboxes
			cached, _ := column(text, "Cached:", 0)
			available, ok = column(text, "MemFree:", 0)
			available += cached
		}
		if total == 0 || !ok {
			return 0, 0, fmt.Errorf("%s: %w", meminfo, errFormat)
		}
		total, available = total<<10, available<<10
		if !noZFS.allowed() {
			text, err = f.text("proc/spl/kstat/zfs/arcstats")
			if errors.Is(err, fs.ErrNotExist) {
				noZFS = reuseFor(locateInterval - 1)
			}
			available += zfsCache(text, total)
		}
		return total, min(total, available), nil
	}
}

// zfsCache returns the bytes that ZFS frees on demand, which MemAvailable leaves out. In LXC, total is the limit of
// the container, while the cache is the host's and makes no room below that limit.
func zfsCache(arcstats []byte, total uint64) uint64 {
	if host, _ := column(arcstats, "memory_all_bytes ", 1); host > total+total/100 {
		return 0
	}
	size, _ := column(arcstats, "size ", 1)
	least, _ := column(arcstats, "c_min ", 1)
	return size - min(size, least)
}
