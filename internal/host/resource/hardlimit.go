package resource

import (
	"io/fs"
	"math"
)

// OOMHeadroom measures how far this process is from an OOM kill. It needs Linux, and is used by one goroutine.
type OOMHeadroom struct {
	memory      *memorySource
	samples     []Sample
	machineSwap func() uint64 // free bytes
}

// NewOOMHeadroom ignores memory.high, at which the kernel kills nothing.
func NewOOMHeadroom() *OOMHeadroom { return newOOMHeadroom(newHostFS()) }

func newOOMHeadroom(root fs.FS) *OOMHeadroom {
	h := &OOMHeadroom{memory: newMemorySource(root).(*memorySource)}
	h.machineSwap = func() uint64 {
		text, _ := h.memory.readFile("proc/meminfo")
		kibibytes, _ := numberInLine(text, "SwapFree:", 0)
		return kibibytes << 10
	}
	h.memory.ignoreHigh = true
	return h
}

// Free returns the bytes below the nearest limit, and that limit. They are math.MaxInt64 and 0 if they are unknown.
func (h *OOMHeadroom) Free() (free, limit int64) {
	h.samples, _ = h.memory.Read(h.samples[:0])
	return NearestLimit(h.samples)
}

// FreeSwap returns how many bytes the kernel would move to swap space before it kills a process. Call it after Free.
func (h *OOMHeadroom) FreeSwap() (freeBytes int64) {
	m, free := h.memory, h.machineSwap()
	if free == 0 {
		return 0
	}
	left := func(limitFile, usedFile string) uint64 {
		limit, err := m.readNumber(limitFile)
		if err != nil { // "max", or swap is not accounted
			return math.MaxUint64
		}
		used, _ := m.readNumber(usedFile)
		return limit - min(limit, used)
	}
	swappiness := "proc/sys/vm/swappiness"
	for i, dir := range m.dirs {
		name := dir + "/memory."
		if m.v2 {
			free = min(free, left(name+"swap.max", name+"swap.current"))
			continue
		}
		if i == 0 {
			swappiness = name + "swappiness"
		}
		// Version 1 limits the sum of memory and swap.
		if both := left(name+"memsw.limit_in_bytes", name+"memsw.usage_in_bytes"); both < noLimit/2 {
			free = min(free, both-min(both, left(name+"limit_in_bytes", name+"usage_in_bytes")))
		}
	}
	if n, err := m.readNumber(swappiness); err == nil && n == 0 {
		return 0
	}
	return int64(free)
}
