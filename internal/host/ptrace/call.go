//go:build linux && (amd64 || arm64)

package ptrace

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// call is a system call as a thread has made it. It is laid out as in struct ptrace_syscall_info.
type call struct {
	pc, sp, number uint64
	args           [6]uint64
}

// readCall is for a thread at a CallStop. At the exit, number is the result instead.
func readCall(tid int) (c call, entry bool, err error) {
	var info struct {
		op   uint8
		arch uint32
		call
	}
	err = Request(unix.PTRACE_GET_SYSCALL_INFO, tid, unsafe.Sizeof(info), uintptr(unsafe.Pointer(&info)))
	if err == nil && info.arch != nativeArch {
		err = errors.ErrUnsupported
	}
	return info.call, info.op == unix.PTRACE_SYSCALL_INFO_ENTRY, err
}

// waitingCall returns the call in which a thread waits, if there is one. See proc_pid_syscall(5).
func waitingCall(tid int) (c call) {
	text, _ := os.ReadFile(proctable.File(tid, "syscall"))
	_, _ = fmt.Sscan(string(text), &c.number, &c.args[0], &c.args[1], &c.args[2], &c.args[3], &c.args[4], &c.args[5], &c.sp, &c.pc)
	return c
}

// isResumable reports whether an interruption can be hidden. Others would return only a part of their data, or wait for
// their whole timeout again.
func (c call) isResumable() bool {
	switch c.number {
	case unix.SYS_FUTEX, unix.SYS_NANOSLEEP, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_RESTART_SYSCALL, unix.SYS_RT_SIGSUSPEND,
		unix.SYS_PPOLL, unix.SYS_PSELECT6, unix.SYS_EPOLL_PWAIT, unix.SYS_EPOLL_PWAIT2,
		unix.SYS_ACCEPT, unix.SYS_ACCEPT4, unix.SYS_FLOCK, unix.SYS_FCNTL, unix.SYS_SEMOP, unix.SYS_WAIT4, unix.SYS_WAITID:
		return true
	case unix.SYS_SEMTIMEDOP:
		return c.args[3] == 0
	}
	return slices.Contains(olderWaits, c.number)
}

func (c call) connects() bool {
	return c.number == unix.SYS_CONNECT || c.number == unix.SYS_ACCEPT || c.number == unix.SYS_ACCEPT4
}

// conflicts reports whether a call prepares another trace, or a seccomp filter; see HasOwnFilter.
func (c call) conflicts() bool {
	if c.number == unix.SYS_PRCTL {
		return c.args[0] == unix.PR_SET_PTRACER || c.args[0] == unix.PR_SET_SECCOMP
	}
	return c.number == unix.SYS_PTRACE || c.number == unix.SYS_SECCOMP
}

// clones reports whether a call starts a thread or a process.
func (c call) clones() bool {
	return c.number == unix.SYS_CLONE || c.number == unix.SYS_CLONE3 || slices.Contains(olderClones, c.number)
}

// isLimitedEpoll reports whether a call is a wait of epoll with a timeout, which is its fourth argument.
func isLimitedEpoll(number, timeout uint64) bool {
	switch number {
	case sysEpollWait, unix.SYS_EPOLL_PWAIT:
		return int32(timeout) >= 0
	case unix.SYS_EPOLL_PWAIT2:
		return timeout != 0
	}
	return false
}
