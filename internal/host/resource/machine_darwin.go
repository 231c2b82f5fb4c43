package resource

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func newMachineMemory(proc string) machineMemory { return readMachineMemory }

// readMachineMemory returns the kernel's measure, which memory_pressure prints too. It has steps of 1 %.
// gopsutil starts vm_stat for each sample if cgo is off. It also counts active caches and memory that
// can be compressed as used, so that a healthy Mac looks much fuller than it is.
func readMachineMemory() (total, available uint64, err error) {
	total, err = unix.SysctlUint64("hw.memsize")
	if err != nil {
		return 0, 0, fmt.Errorf("sysctl hw.memsize: %w", err)
	}
	percent, err := unix.SysctlUint32("kern.memorystatus_level")
	if err != nil {
		return 0, 0, fmt.Errorf("sysctl kern.memorystatus_level: %w", err)
	}
	if percent == 0 { // its value until the kernel first calculates it
		return 0, 0, ErrNoData
	}
	return total, total * uint64(percent) / 100, nil
}
