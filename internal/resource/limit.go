package resource

import "math"

// MemoryLimit returns the lowest limit on the memory of this process, or 0 if it is unknown.
func MemoryLimit() int64 {
	samples, _ := newMemory(newHostFS()).read(nil)
	var lowest uint64
	for _, s := range samples {
		if lowest == 0 || 0 < s.limit && s.limit < lowest {
			lowest = s.limit
		}
	}
	return int64(min(lowest, math.MaxInt64))
}

// NewFreeMemory returns a function that measures how many bytes this process can still allocate, including caches
// that the kernel would drop. The result is math.MaxInt64 if that is unknown. It must not be called concurrently.
func NewFreeMemory() func() int64 {
	memory := newMemory(newHostFS())
	var samples []sample
	return func() int64 {
		samples, _ = memory.read(samples[:0])
		free := uint64(math.MaxInt64)
		for _, s := range samples {
			if s.limit > 0 {
				free = min(free, s.limit-min(s.limit, s.used))
			}
		}
		return int64(free)
	}
}
