//go:build amd64 || arm64

package process

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// TryCall makes a system call, given as its number and four arguments, in a copy of this process. It returns the
// call's error number, or EPERM if a seccomp filter has killed the copy for it.
//
//go:norace
func TryCall(call [5]uint64) (syscall.Errno, error) {
	// The copy sends no signal at its end, and so the Reaper does not see it. It must call nothing that needs Go's runtime.
	pid, _, errno := syscall.RawSyscall6(unix.SYS_CLONE, 0, 0, 0, 0, 0, 0)
	if errno != 0 {
		return 0, errno
	} else if pid == 0 {
		_, _, errno = syscall.RawSyscall6(uintptr(call[0]), uintptr(call[1]), uintptr(call[2]), uintptr(call[3]), uintptr(call[4]), 0, 0)
		_, _, _ = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, uintptr(errno), 0, 0, 0, 0, 0)
	}
	var status syscall.WaitStatus
	for {
		switch _, err := syscall.Wait4(int(pid), &status, unix.WALL, nil); {
		case err == syscall.EINTR:
		case err != nil || status.Exited():
			return syscall.Errno(status.ExitStatus()), err
		case status.Signal() == syscall.SIGSYS:
			return syscall.EPERM, nil
		default:
			return 0, syscall.EINTR
		}
	}
}
