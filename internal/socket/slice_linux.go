package socket

import (
	"bytes"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// busySlice is the time slice of a busy poller. It is short, because a yield costs a thread the rest of its slice.
const busySlice = 300 * time.Microsecond

// mayShortenSlice reports whether sched_setattr is safe to call. The seccomp filter of a hardened systemd service
// may kill the process for it. The default filters of container runtimes allow it.
var mayShortenSlice = sync.OnceValue(func() bool {
	status, _ := os.ReadFile("/proc/self/status")
	return os.Getpid() == 1 || bytes.Contains(status, []byte("\nSeccomp:\t0\n"))
})

// shortenSlice gives the current thread a time slice of busySlice, on Linux 6.12 or later. Its child
// processes get the default slice.
func shortenSlice() {
	var attr unix.SchedAttr
	_, _, errno := syscall.RawSyscall6(unix.SYS_SCHED_GETATTR, 0, uintptr(unsafe.Pointer(&attr)), unix.SizeofSchedAttr, 0, 0, 0)
	// SCHED_FLAG_RESET_ON_FORK would also reset these settings of the user.
	const fullUtilization = 1024
	tuned := attr.Policy != unix.SCHED_NORMAL || attr.Nice < 0 || attr.Util_min != 0 || attr.Util_max%fullUtilization != 0
	if errno == 0 && !tuned && time.Duration(attr.Runtime) > busySlice {
		_ = unix.SchedSetAttr(0, &unix.SchedAttr{Flags: unix.SCHED_FLAG_RESET_ON_FORK, Nice: attr.Nice, Runtime: uint64(busySlice)}, 0)
	}
}
