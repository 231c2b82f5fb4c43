//go:build !darwin

package resource

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
)

// newMachineMemory reads the proc file system that is mounted at the absolute path proc. It makes little garbage,
// because OOMHeadroom reads for each MiB of a buffered body. gopsutil would also subtract the watermarks of the host from the
// memory of a container without MemAvailable, and fail at any line that it cannot parse.
func newMachineMemory(proc string) machineMemory { return withZFSCache(proc, newMeminfoParser(proc)) }

func newMeminfoParser(proc string) machineMemory {
	f, meminfo := fileReader{root: newHostFS()}, path.Join(proc[1:], "meminfo")
	return func() (total, available uint64, err error) {
		text, err := f.readFile(meminfo)
		if err != nil {
			return 0, 0, err
		}
		total, _ = numberInLine(text, "MemTotal:", 0)
		available, ok := numberInLine(text, "MemAvailable:", 0)
		if !ok { // some sandboxes
			cached, _ := numberInLine(text, "Cached:", 0)
			available, ok = numberInLine(text, "MemFree:", 0)
			available += cached
		}
		if total == 0 || !ok {
			return 0, 0, fmt.Errorf("%s: %w", meminfo, errFormat)
		}
		return total << 10, available << 10, nil
	}
}

// withZFSCache counts what ZFS frees on demand as available.
func withZFSCache(proc string, read machineMemory) machineMemory {
	f, arcstats := fileReader{root: newHostFS()}, path.Join(proc[1:], "spl/kstat/zfs/arcstats")
	var noZFS resultTTL
	return func() (total, available uint64, err error) {
		total, available, err = read()
		if err != nil {
			return 0, 0, err
		}
		if !noZFS.isValid() {
			text, err := f.readFile(arcstats)
			if errors.Is(err, fs.ErrNotExist) {
				noZFS = newResultTTL(readsPerCgroupLookup - 1)
			}
			available += zfsReclaimableBytes(text, total)
		}
		return total, min(total, available), nil
	}
}

// zfsReclaimableBytes returns the bytes that ZFS frees on demand, which MemAvailable leaves out. In LXC, total is the limit of
// the container, while the cache is the host's and frees nothing below that limit.
func zfsReclaimableBytes(arcstats []byte, total uint64) uint64 {
	if host, _ := numberInLine(arcstats, "memory_all_bytes ", 1); host > total+total/100 {
		return 0
	}
	size, _ := numberInLine(arcstats, "size ", 1)
	least, _ := numberInLine(arcstats, "c_min ", 1)
	return size - min(size, least)
}
