//go:build !darwin

package resource

import (
	"context"
	"fmt"

	"github.com/shirou/gopsutil/v3/common"
	"github.com/shirou/gopsutil/v3/mem"
)

func readMachineMemory() (total, available uint64, err error) { return readMeminfo("/proc") }

// readMeminfo names the directory, because gopsutil would follow a HOST_PROC that is meant for the handler.
func readMeminfo(proc string) (total, available uint64, err error) {
	ctx := context.WithValue(context.Background(), common.EnvKey, common.EnvMap{common.HostProcEnvKey: proc})
	stat, err := mem.VirtualMemoryWithContext(ctx)
	if err != nil {
		return 0, 0, fmt.Errorf("%s/meminfo: %w", proc, err)
	}
	if stat.Total == 0 { // gopsutil ignores errors of the file
		return 0, 0, fmt.Errorf("%s/meminfo cannot be read, or has no MemTotal", proc)
	}
	return stat.Total, stat.Available, nil
}
