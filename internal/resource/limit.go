package resource

import (
	"errors"
	"math"
	"runtime"
	"syscall"
)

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

// DescriptorsPerRequest is how many descriptors of this process the guard reserves for a request.
const DescriptorsPerRequest = watchdogDescriptorsPerRequest

// NewDescriptorCount returns a function that counts the descriptors of this process, 0 if that is impossible, and
// says how many its limit and t allow. It must not be called concurrently.
func NewDescriptorCount(t Threshold) func() (used, allowed int) {
	own := descriptors{files: files{root: newHostFS()}}
	dir := "dev/fd"
	if runtime.GOOS == "linux" {
		dir = "proc/self/fd"
	}
	return func() (int, int) {
		limit := syscall.Rlimit{Cur: math.MaxInt32}
		_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit)
		allowed := min(limit.Cur, math.MaxInt32)
		used, err := own.count(&process{fd: dir})
		if errors.Is(err, syscall.EMFILE) {
			used = allowed
		}
		if threshold, ok := t.used(allowed); ok {
			allowed = min(allowed, threshold)
		}
		return int(used), int(allowed)
	}
}
