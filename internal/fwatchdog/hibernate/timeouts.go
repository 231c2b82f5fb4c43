//go:build linux && (amd64 || arm64)

package hibernate

import (
	"encoding/binary"
	"time"
)

// subtractPauseFromTimeouts subtracts the pause from what is left of the timeouts of select and ppoll. All other timeouts count
// it by themselves. For these, the kernel has stored the rest in the process, and would wait that long again.
func (p *process) subtractPauseFromTimeouts(pause time.Duration) {
	passed := uint64(pause / time.Second)
	for _, at := range p.timeouts {
		seconds, err := readWord(p.pid, at)
		if err != nil || pause < time.Second {
			continue
		}
		left := make([]byte, 16) // a timespec or timeval of 0
		if seconds >= passed {
			left = binary.NativeEndian.AppendUint64(nil, seconds-passed)
		}
		_ = writeMemory(p.pid, left, pageRange{start: at, end: at + uint64(len(left))}) // or it waits longer
	}
}
