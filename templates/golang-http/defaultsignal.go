//go:build ignore

package main

import (
	"syscall"
	"unsafe"
)

// Go's runtime catches SIGTERM only to exit, so fwatchdog would take the program for one that has data to save, and signal it
// while requests run. This restores the default action, which package os/signal cannot. buildhandler.go adds the file on Linux.
func init() {
	const signalSetSize = 8
	var defaultAction [4]uint64 // a struct sigaction of zeros
	_, _, _ = syscall.RawSyscall6(syscall.SYS_RT_SIGACTION, uintptr(syscall.SIGTERM), uintptr(unsafe.Pointer(&defaultAction)), 0, signalSetSize, 0, 0)
}
