package resource

import (
	"errors"
	"math"
	"runtime"
	"syscall"
)

// MemoryLimit returns the lowest limit on the memory of this process, or 0 if it is unknown.
func MemoryLimit() (bytes int64) { return memoryLimit(newMemorySource(newHostFS())) }

func memoryLimit(source Source) (bytes int64) {
	var samples []Sample
	if m, ok := source.(*memorySource); !ok {
		samples, _ = source.Read(nil)
	} else {
		samples, _ = m.readCgroups(nil)
		if len(samples) > 0 || m.topCgroupIsV2Root() {
			samples = append(samples, Sample{Limit: m.hostTotal}) // not what is available at this moment
		}
	}
	var lowest uint64
	for _, s := range samples {
		if lowest == 0 || 0 < s.Limit && s.Limit < lowest {
			lowest = s.Limit
		}
	}
	return int64(min(lowest, math.MaxInt64))
}

// HasMemoryLimit reports whether a cgroup limits the memory of this process to less than the machine has.
func HasMemoryLimit() bool {
	m, ok := newMemorySource(newHostFS()).(*memorySource)
	if !ok {
		return false
	}
	samples, _ := m.readCgroups(nil)
	_, limit := NearestLimit(samples)
	return limit > 0
}

// NewFreeMemoryFunc returns a function that measures how many bytes this process can still allocate, including caches
// that the kernel would drop, and swap space.
// The result is math.MaxInt64 if that is unknown. It must not be called concurrently.
func NewFreeMemoryFunc() (freeBytes func() int64) {
	if runtime.GOOS != "linux" { // macOS swaps
		return func() int64 { return math.MaxInt64 }
	}
	limit := NewOOMHeadroom()
	limit.memory.share.measure = nil
	return func() int64 {
		free, _ := limit.Free()
		return free + min(limit.FreeSwap(), math.MaxInt64-free)
	}
}

// NearestLimit returns the amount below the nearest limit, and that limit. Without one, they are math.MaxInt64 and 0.
func NearestLimit(samples []Sample) (free, limit int64) {
	free = math.MaxInt64
	for _, s := range samples {
		if left := int64(s.Limit - min(s.Limit, s.Used)); s.Limit > 0 && left < free {
			free, limit = left, int64(s.Limit)
		}
	}
	return free, limit
}

// NewDescriptorCountFunc returns a function that counts the descriptors of this process, 0 if that is impossible, and
// says how many its limit and t allow. It must not be called concurrently.
func NewDescriptorCountFunc(t Threshold) func() (used, allowed int) {
	own := descriptorCounter{fileReader: fileReader{root: newHostFS()}}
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
		if threshold, ok := MaxUsed(t, allowed); ok {
			allowed = min(allowed, threshold)
		}
		return int(used), int(allowed)
	}
}
