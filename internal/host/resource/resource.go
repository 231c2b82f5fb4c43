// Package resource measures the memory, file descriptors, processes and disk space that a process uses, and its limits.
//
// It asks the kernel itself. gopsutil does not read cgroup v2, leaves out the machine's threads, counts descriptors by listing them,
// and does not say whether a file system is read-only.
//
// Files are not kept open between samples: that would halve the cost of a sample, but use the descriptors that are being measured.
package resource

// MemorySource measures the bytes of this process's cgroups, without caches. If they have no limit, the last sample is the
// memory of this process and its descendants, and its limit is that plus the machine's available memory.
func MemorySource() Source { return newMemorySource(newHostFS()) }

// ProcessesSource counts the processes and threads of this process's cgroups.
func ProcessesSource() Source { return newPidsSource(newHostFS()) }

// OwnDescriptorsSource counts the descriptors of this process.
func OwnDescriptorsSource() Source { return newOwnDescriptors(newHostFS()) }

// HandlerDescriptorsSource counts those of the process pid, or of its descendant that is nearest to its limit. pid returns 0
// while there is no process. As long as starting returns true, each read searches for new descendants.
func HandlerDescriptorsSource(pid func() int, starting func() bool) Source {
	h := newHandlerDescriptors(newHostFS(), pid).(*handlerDescriptors)
	h.starting = starting
	return h
}

// DiskSources measures the file system of path.
func DiskSources(path string) (bytes, inodes Source) { return newDisk(path) }

// DirectorySource compares the bytes of the files below path with size.
func DirectorySource(path string, size uint64) Source { return &directoryUsage{path: path, size: size} }
