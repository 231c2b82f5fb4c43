//go:build !linux

package proctable

// HasNullInput reports whether the standard input of p is known to be /dev/null.
func (p Process) HasNullInput() bool { return false }
