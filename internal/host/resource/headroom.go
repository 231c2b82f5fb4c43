package resource

import "runtime"

// MemoryHeadroom measures how much memory further programs can get. It is used by one goroutine.
type MemoryHeadroom struct{ limit *OOMHeadroom }

// NewMemoryHeadroom takes memory.high for a limit, because programs stall above it.
func NewMemoryHeadroom() MemoryHeadroom {
	if runtime.GOOS != "linux" { // macOS swaps
		return MemoryHeadroom{}
	}
	limit := NewOOMHeadroom()
	limit.memory.ignoreHigh, limit.memory.share.measure = false, nil
	return MemoryHeadroom{limit}
}

// Read returns the bytes that both the cgroups of this process and the machine have free, and the usable swap space.
func (h MemoryHeadroom) Read() (free, swap int64, known bool) {
	if h.limit == nil {
		return 0, 0, false
	}
	free, limit := h.limit.Free()
	_, available, err := h.limit.memory.host()
	if err == nil {
		free = min(free, int64(available))
	} else if limit == 0 {
		return 0, 0, false
	}
	return free, h.limit.FreeSwap(), true
}
