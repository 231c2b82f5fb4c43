package resource

import "runtime"

// OwnMemory describes the memory of this process, in bytes.
type OwnMemory struct {
	// Limit is the lowest one of its cgroups and the machine, or 0 if that is unknown.
	Limit int64
	// Resident is its anonymous memory. Free is what it can still get beside the kernel and other processes, including swap space.
	Resident, Free int64
	// CountsSockets is false if the buffers of sockets do not count for the limit, as with cgroup v1. Sockets is their size, if that is known.
	CountsSockets bool
	Sockets       int64
}

// NewOwnMemoryFunc returns a function that measures the OwnMemory. It must not be called concurrently. If it cannot read the
// limit, as without a free descriptor, it repeats its last result.
func NewOwnMemoryFunc() func() OwnMemory {
	limit := MemoryLimit()
	last := OwnMemory{Limit: limit, Free: limit, CountsSockets: true}
	if runtime.GOOS != "linux" || limit == 0 { // macOS swaps
		return func() OwnMemory { return last }
	}
	h := NewMemoryHeadroom().limit
	m := h.memory
	if m.locate() == nil && !m.v2 {
		_, err := m.readFile(m.dirs[0] + "/memory.stat") // gVisor has none, and keeps its sockets in the sandbox's memory
		last.CountsSockets = err != nil
	}
	return func() OwnMemory {
		free, limit := h.Free()
		status, err := m.readFile("proc/self/status")
		if limit == 0 || err != nil {
			return last
		}
		kibibytes, known := numberInLine(status, "RssAnon:", 0)
		if !known {
			kibibytes, _ = numberInLine(status, "VmRSS:", 0)
		}
		last.Resident, last.Free, last.Limit = int64(kibibytes<<10), free+h.FreeSwap(), memoryLimit(m)
		if m.v2 && len(m.dirs) > 0 {
			stat, _ := m.readFile(m.dirs[0] + "/memory.stat")
			sockets, _ := statField(stat, "sock")
			last.Sockets = int64(sockets)
		}
		return last
	}
}
