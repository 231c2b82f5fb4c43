//go:build linux && (amd64 || arm64)

package ptrace

import (
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// onSpareThread starts work on a thread that ends with it. That must not be the main thread, which Go keeps, or the parent
// of a process, which may have asked to die with it.
func onSpareThread(work func()) (tid int) {
	thread := make(chan int)
	go func() {
		runtime.LockOSThread()
		_, _, err := Wait(unix.P_ALL, 0, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WNOTHREAD)
		if err == unix.ECHILD && unix.Gettid() != os.Getpid() {
			thread <- unix.Gettid()
			work()
			return
		}
		thread <- onSpareThread(work)
		runtime.UnlockOSThread()
	}()
	return <-thread
}

// threadTime is the CPU time of this thread.
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
	return time.Duration(t.Nano())
}

// interruptSignal makes the system call of a thread of this process fail with EINTR. Go catches and drops each real-time
// signal, but with SA_RESTART.
var interruptSignal = sync.OnceValue(func() unix.Signal {
	const signal, restart, maskSize = 63, 0x10000000, 8
	var action struct{ handler, flags, restorer, mask uint64 }
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, signal, 0, uintptr(unsafe.Pointer(&action)), maskSize, 0, 0)
	action.flags &^= restart
	_, _, _ = unix.RawSyscall6(unix.SYS_RT_SIGACTION, signal, uintptr(unsafe.Pointer(&action)), 0, maskSize, 0, 0)
	return signal
})
