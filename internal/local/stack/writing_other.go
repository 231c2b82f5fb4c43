//go:build !linux

package stack

// IsBeingWritten reports whether a process is known to have a file open for writing.
func IsBeingWritten(path string) bool { return false }
