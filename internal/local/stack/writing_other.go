//go:build !linux

package stack

// isBeingWritten reports whether a process is known to have a file open for writing.
func isBeingWritten(path string) bool { return false }
