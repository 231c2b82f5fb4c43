package process

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// TrySyscall makes a system call, given as its number and arguments, in a copy of this process. It returns the
// call's error number, or EPERM if a seccomp filter has killed the copy for it.
//
//go:norace
func TrySyscall(c [5]uint64) (callErrno syscall.Errno, _ error) {
	// The copy sends no signal at its end, and so the Reaper does not see it. It must call nothing that needs Go's runtime.
	pid, _, errno := syscall.RawSyscall6(unix.SYS_CLONE, 0, 0, 0, 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	if pid == 0 {
		_, _, errno = syscall.RawSyscall6(uintptr(c[0]), uintptr(c[1]), uintptr(c[2]), uintptr(c[3]), uintptr(c[4]), 0, 0)
		_, _, _ = syscall.RawSyscall6(unix.SYS_EXIT_GROUP, uintptr(errno), 0, 0, 0, 0, 0)
	}
	var status syscall.WaitStatus
	for {
		_, err := syscall.Wait4(int(pid), &status, unix.WALL, nil)
		switch {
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
