//go:build linux && (amd64 || arm64)

package ptrace

import (
	"maps"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

const (
	pollInterval = time.Millisecond
	// restTime is how long Follow waits for a thread that runs, and endTime how long End waits for one that does not stop.
	restTime = 10 * time.Millisecond
	endTime  = time.Second
)

// load is what the tracer has done within a second.
type load struct {
	stops       int
	inConnected time.Duration // by the clock
}

// maxLoad ends a trace. The kernel reports stops in a fixed order, so busy threads would starve others.
var maxLoad = load{stops: 20_000, inConnected: time.Second / 2}

// Follower watches the system calls of running processes, and hides that from them as far as Linux allows. It follows
// new threads and forks, but releases a thread before it runs another program, which would gain no privileges. It ends
// before one prepares a trace or a seccomp filter of its own.
//
// It ends with its thread, at which the kernel releases all others without interrupting them. The same happens if this
// process dies. A process.Reaper that reaps orphans must run, because the kernel hands threads that exit to their tracer.
type Follower struct {
	wanted      func() bool
	connected   func()
	thread      int
	ending      atomic.Bool
	inConnected atomic.Int64 // the CPU time of connected

	load, maxLoad load

	calls       map[int]call // the last of each thread
	interrupted map[int]bool // the threads whose next stop may have an interruption to hide
}

// Follow begins with those threads of the processes that it can trace without harm, and returns nil if there are none. A
// thread that has made or accepted a connection waits while connected runs. The Follower also ends at the first system
// call or signal after wanted has become false.
func Follow(processes []proctable.Process, wanted func() bool, connected func()) *Follower {
	if !survivesPtrace() {
		return nil
	}
	f := &Follower{wanted: wanted, connected: connected, maxLoad: maxLoad, calls: map[int]call{}, interrupted: map[int]bool{}}
	began := make(chan bool)
	f.thread = onSpareThread(func() {
		defer f.ending.Store(true)
		for _, p := range processes {
			for _, tid := range proctable.Threads(p.PID) {
				f.seize(tid)
			}
		}
		began <- len(f.interrupted) > 0
		f.run()
	})
	for {
		select {
		case ok := <-began:
			if !ok {
				return nil
			}
			return f
		case <-time.After(restTime):
			reapThreads(processes)
		}
	}
}

// reapThreads prevents a deadlock: seize waits for a thread in execve, that waits until the other threads of its process
// are reaped, and the Reaper sees none while a stopped thread waits for its tracer.
func reapThreads(processes []proctable.Process) {
	for _, p := range processes {
		for _, tid := range proctable.Threads(p.PID) {
			if tid != p.PID && proctable.ReadStatus(tid).Exited() {
				_, _ = unix.Wait4(tid, nil, unix.WNOHANG|unix.WALL, nil)
			}
		}
	}
}

// Ended reports whether the Follower has ended, or is about to.
func (f *Follower) Ended() bool { return f.ending.Load() }

// Usage is that of the thread that traces. inConnected is the part of its CPU time that connected has taken.
func (f *Follower) Usage() (t proctable.Thread, inConnected time.Duration, ok bool) {
	inConnected = time.Duration(f.inConnected.Load())
	t, ok = proctable.ReadThread(f.thread)
	return t, inConnected, ok && !f.Ended()
}

// End returns when the threads are released, so that a signal reaches the one that would get it without a trace.
func (f *Follower) End() {
	f.ending.Store(true)
	for began := time.Now(); time.Since(began) < endTime && unix.Tgkill(os.Getpid(), f.thread, interruptSignal()) == nil; {
		time.Sleep(pollInterval)
	}
}

// seize takes a thread only while it waits in a call that can be resumed, because a trace begins with an interruption.
func (f *Follower) seize(tid int) {
	for began := time.Now(); proctable.ReadStatus(tid).Busy() && time.Since(began) < restTime; {
		time.Sleep(pollInterval)
	}
	if HasOwnFilter(tid) || proctable.HasChildren(tid) && ignoresChildren(tid) {
		return
	}
	const options = unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_TRACEFORK
	c := waitingCall(tid)
	if c.isResumable() && Request(unix.PTRACE_SEIZE, tid, 0, options) == nil {
		f.calls[tid] = c
		f.interrupt(tid)
	}
}

func (f *Follower) interrupt(tid int) {
	if unix.PtraceInterrupt(tid) == nil {
		f.interrupted[tid] = true
	}
}

// run ends only when no interruption is left to hide. WNOWAIT leaves a signal with its thread, which gets it at the end.
func (f *Follower) run() {
	second := time.Now()
	for !f.isDone() {
		tid, s, err := Wait(unix.P_ALL, 0, unix.WNOWAIT|unix.WNOTHREAD)
		if err == unix.EINTR {
			continue
		} else if err != nil {
			return
		}
		delete(f.interrupted, tid)
		f.load.stops++
		f.endIf(f.load.stops > f.maxLoad.stops || f.load.inConnected > f.maxLoad.inConnected || !f.wanted())
		if time.Since(second) > time.Second {
			second, f.load = time.Now(), load{}
		}
		signal, release := f.inspect(tid, s)
		request := unix.PTRACE_SYSCALL
		if f.isDone() {
			return
		} else if release || f.Ended() && !f.interrupted[tid] {
			request = unix.PTRACE_DETACH
			delete(f.calls, tid)
		}
		_ = Request(request, tid, 0, uintptr(signal)) // fails if it has been killed
	}
}

func (f *Follower) endIf(condition bool) {
	if condition {
		f.ending.Store(true)
	}
}

func (f *Follower) isDone() bool {
	if !f.Ended() {
		return false
	}
	maps.DeleteFunc(f.interrupted, func(tid int, _ bool) bool {
		s := proctable.ReadStatus(tid)
		return s.Exited() || s["TracerPid"] == "0" // after execve in another thread
	})
	return len(f.interrupted) == 0
}

// inspect returns the signal that a stopped thread is to get, and whether it must not be traced any further.
func (f *Follower) inspect(tid int, s Stop) (signal Stop, release bool) {
	switch {
	case s == CallStop:
		return 0, f.inspectCall(tid)
	case s.IsHeld():
		f.hideInterruption(tid, 0)
		f.endIf(s&0xff != Stop(unix.SIGTRAP)) // job control has stopped it
	case s>>8 == 0:
		f.hideInterruption(tid, 1<<(s-1))
		return s, false
	}
	return 0, false
}

// hideInterruption leaves EINTR only to a thread that is about to catch a signal. While it is traced, those that it
// ignores interrupt it too.
func (f *Follower) hideInterruption(tid int, arriving uint64) {
	s := proctable.ReadStatus(tid)
	arriving |= (s.Signals("SigPnd") | s.Signals("ShdPnd")) &^ s.Signals("SigBlk")
	if arriving&s.Signals("SigCgt") == 0 {
		f.calls[tid].hideInterruption(tid)
	}
}

func (f *Follower) inspectCall(tid int) (release bool) {
	c, entry, err := readCall(tid)
	switch result := int64(c.number); {
	case err != nil: // Linux before 5.3, or a 32-bit program, unless the thread has been killed
		f.endIf(err != unix.ESRCH)
	case entry:
		f.calls[tid] = c
		f.endIf(c.conflicts())
		return c.number == unix.SYS_EXECVE || c.number == unix.SYS_EXECVEAT
	case result == -int64(unix.EINTR):
		f.interrupt(tid) // only in the next stop can the call be resumed, and another thread may take the signal
	case f.calls[tid].connects() && !f.Ended() && (result >= 0 || result == -int64(unix.EINPROGRESS)):
		began, before := time.Now(), threadTime()
		f.connected()
		f.load.inConnected += time.Since(began)
		f.inConnected.Add(int64(threadTime() - before))
	case f.calls[tid].clones():
		return isProcess(int(result)) && ignoresChildren(tid)
	}
	return false
}
