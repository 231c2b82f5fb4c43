//go:build linux && (amd64 || arm64)

package ptrace

import (
	"maps"
	"os"
	"runtime"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
)

// Follower watches the system calls of running processes, and changes neither their results nor their signals. It
// follows new threads, but no new processes, and ends before a thread does what tracing would disturb: running another
// program, which would gain no privileges, or tracing a process itself.
//
// It ends with its thread, at which the kernel releases all others without interrupting them. The same happens if this
// process dies. A process.Reaper that reaps orphans must run, because the kernel hands threads that exit to their tracer.
type Follower struct {
	wanted    func() bool
	connected func()
	thread    atomic.Int64 // 0 after the end

	calls       map[int]call // the last of each thread
	interrupted map[int]bool // the threads whose first stop is still to come
	ending      bool
}

// Follow begins with those threads of the processes that this one may trace, and returns nil if there are none. A thread
// that has made or accepted a connection waits while connected runs. The Follower ends at the first system call or signal
// after wanted has become false.
func Follow(processes []proctable.Process, wanted func() bool, connected func()) *Follower {
	if !survivesPtrace() {
		return nil
	}
	f := &Follower{wanted: wanted, connected: connected, calls: map[int]call{}, interrupted: map[int]bool{}}
	began := make(chan bool)
	onSpareThread(func() {
		f.thread.Store(int64(unix.Gettid()))
		defer f.thread.Store(0)
		for _, p := range processes {
			f.seize(p.PID)
		}
		began <- len(f.interrupted) > 0
		f.run()
	})
	if !<-began {
		return nil
	}
	return f
}

// Thread returns the ID of the thread that does the work, or 0 if f is nil or has ended.
func (f *Follower) Thread() int {
	if f == nil {
		return 0
	}
	return int(f.thread.Load())
}

// survivesPtrace is false under a seccomp filter that refuses ptrace, which it may do by killing this process.
var survivesPtrace = sync.OnceValue(func() bool {
	if proctable.ReadStatus(os.Getpid())["Seccomp"] == "0" {
		return true
	}
	errno, _ := process.TryCall([5]uint64{unix.SYS_PTRACE, unix.PTRACE_SEIZE})
	return errno == unix.ESRCH
})

// onSpareThread starts work on a thread that ends with it. That must not be the main thread, which Go keeps, or the parent
// of a process, which may have asked to die with it.
func onSpareThread(work func()) {
	locked := make(chan struct{})
	go func() {
		runtime.LockOSThread()
		_, _, err := Wait(unix.P_ALL, 0, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WNOTHREAD)
		if err == unix.ECHILD && unix.Gettid() != os.Getpid() {
			close(locked)
			work()
			return
		}
		onSpareThread(work)
		runtime.UnlockOSThread()
		close(locked)
	}()
	<-locked
}

func (f *Follower) seize(pid int) {
	for _, tid := range proctable.Threads(pid) {
		if Request(unix.PTRACE_SEIZE, tid, 0, unix.PTRACE_O_TRACESYSGOOD|unix.PTRACE_O_TRACECLONE) != nil {
			continue
		}
		f.calls[tid] = waitingCall(tid)
		if unix.PtraceInterrupt(tid) == nil {
			f.interrupted[tid] = true
		}
	}
}

// run ends only when no interruption is left to hide. WNOWAIT leaves a signal with its thread, which gets it at the end.
func (f *Follower) run() {
	for {
		tid, s, err := Wait(unix.P_ALL, 0, unix.WNOWAIT|unix.WNOTHREAD)
		if err == unix.EINTR {
			continue
		} else if err != nil {
			return
		}
		delete(f.interrupted, tid)
		f.ending = f.ending || !f.wanted()
		signal, signalFollows := f.inspect(tid, s)
		request := unix.PTRACE_SYSCALL
		if f.ending && !signalFollows {
			maps.DeleteFunc(f.interrupted, func(tid int, _ bool) bool { return proctable.ReadStatus(tid).Exited() })
			if len(f.interrupted) == 0 {
				return
			}
			request = unix.PTRACE_DETACH
		}
		_ = Request(request, tid, 0, uintptr(signal)) // fails if it has been killed
	}
}

// inspect returns the signal that a stopped thread is to get, and whether one is likely to stop it next.
func (f *Follower) inspect(tid int, s Stop) (signal Stop, signalFollows bool) {
	switch {
	case s == CallStop:
		return 0, f.inspectCall(tid)
	case s.IsHeld():
		f.calls[tid].hideInterruption(tid)
		f.ending = f.ending || s&0xff != Stop(unix.SIGTRAP) // job control has stopped it
	case s>>8 == 0:
		if proctable.ReadStatus(tid).Signals("SigCgt")&(1<<(s-1)) == 0 { // only a traced thread is woken for an ignored signal
			f.calls[tid].hideInterruption(tid)
		}
		return s, false
	}
	return 0, false
}

func (f *Follower) inspectCall(tid int) (interrupted bool) {
	c, entry, err := readCall(tid)
	if err != nil { // Linux before 5.3, or a 32-bit program, unless the thread has been killed
		f.ending = f.ending || err != unix.ESRCH
		return false
	}
	if entry {
		f.calls[tid] = c
		f.ending = f.ending || c.number == unix.SYS_EXECVE || c.number == unix.SYS_EXECVEAT || c.number == unix.SYS_PTRACE
		return false
	}
	result := int64(c.number)
	switch f.calls[tid].number {
	case unix.SYS_CONNECT, unix.SYS_ACCEPT, unix.SYS_ACCEPT4:
		if !f.ending && (result >= 0 || result == -int64(unix.EINPROGRESS)) {
			f.connected()
		}
	}
	return result == -int64(unix.EINTR)
}
