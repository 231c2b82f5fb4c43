//go:build !darwin

package resource

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/shirou/gopsutil/v3/common"
	"github.com/shirou/gopsutil/v3/mem"
)

// readMeminfo reads the file meminfo in the directory proc. It ignores the variable HOST_PROC, with which a handler that
// monitors another system would redirect gopsutil.
func readMeminfo(proc string) (*mem.VirtualMemoryStat, error) {
	ctx := context.WithValue(context.Background(), common.EnvKey, common.EnvMap{common.HostProcEnvKey: proc})
	stat, err := mem.VirtualMemoryWithContext(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s/meminfo: %w", proc, err)
	}
	if stat.Total == 0 { // gopsutil reports no error for a file that it cannot open
		return nil, fmt.Errorf("%s/meminfo cannot be opened, or has no MemTotal", proc)
	}
	return stat, nil
}

// freeMachineSwapBytes returns the free bytes of swap space, or 0 if they are unknown.
func freeMachineSwapBytes() uint64 {
	stat, err := readMeminfo("/proc")
	if err != nil {
		return 0
	}
	return stat.SwapFree
}

// newMachineMemory reads the proc file system that is mounted at the absolute path proc.
func newMachineMemory(proc string) machineMemory {
	f, arcstats := fileReader{root: newHostFS()}, path.Join(proc[1:], "spl/kstat/zfs/arcstats")
	var noZFS resultTTL
	return func() (total, available uint64, err error) {
		stat, err := readMeminfo(proc)
		if err != nil {
			return 0, 0, err
		}
		total, available = stat.Total, stat.Available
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
	if arcstat(arcstats, "memory_all_bytes") > total+total/100 {
		return 0
	}
	size, least := arcstat(arcstats, "size"), arcstat(arcstats, "c_min")
	return size - min(size, least)
}

// arcstat returns the value in a line of arcstats, which has a name, a type and a value. It is 0 if there is none.
func arcstat(arcstats []byte, name string) uint64 {
	for line := range bytes.Lines(arcstats) {
		if fields := bytes.Fields(line); len(fields) > 2 && string(fields[0]) == name {
			value, _ := parseNumber(fields[2])
			return value
		}
	}
	return 0
}
