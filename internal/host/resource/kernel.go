package resource

import "bytes"

// Estimates of the kernel memory that cannot be freed.
const (
	kernelBytesPerThread  = 32 << 10  // its stack and state
	kernelBytesPerProcess = 128 << 10 // its mappings and first page tables
	pageTableRatio        = 512       // bytes that one byte of a page table maps
)

// recountThresholdBytes is the change of kernel memory after which processes and threads are counted again.
const recountThresholdBytes = 1 << 20

// kernelMemory estimates the kernel's caches in a cgroup of version 1. That version has one number for cached
// directory entries, which can fill the cgroup, and for memory that cannot be freed. Buffers of pipes pass for caches.
type kernelMemory struct {
	tasks   uint64 // bytes for the processes and threads of our cgroup
	counted uint64 // its kernel memory when they were counted
}

// reclaimableBytes returns the bytes that the kernel can free in the cgroup dir, whose processes use mapped bytes.
func (k *kernelMemory) reclaimableBytes(f *fileReader, dir string, own bool, mapped uint64) uint64 {
	all, _ := f.readNumber(dir + "/memory.kmem.usage_in_bytes")
	if own && absDiff(all, k.counted) > recountThresholdBytes {
		lines := func(name string) uint64 {
			text, _ := f.readFile(dir + name)
			return uint64(bytes.Count(text, []byte("\n")))
		}
		k.counted, k.tasks = all, lines("/tasks")*kernelBytesPerThread+lines("/cgroup.procs")*kernelBytesPerProcess
	}
	return all - min(all, k.tasks+mapped/pageTableRatio)
}
