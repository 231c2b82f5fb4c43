// Package ptrace works with the threads of other processes through ptrace(2), on Linux with amd64 or arm64. The kernel
// ties a traced thread to one thread of its tracer, so callers must lock their goroutine to that.
package ptrace
