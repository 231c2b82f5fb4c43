//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/proctable"
)

// holdTime is how long a thread may take to stop. One that waits for a disk cannot.
const holdTime = 5 * time.Second

// tracer has the process of each held thread. Only the thread that has traced them may use it.
type tracer map[int]int

// stuckError is the ID of a thread that is traced, but has not stopped.
type stuckError int

func (stuckError) Error() string { return "has a thread that does not stop, as one in disk I/O" }

// holdAll returns when all threads of all processes are held, so that none can start another.
func (t tracer) holdAll(ctx context.Context, list func() []int) error {
	const maxPasses = 80
	for pass, complete := 0, false; !complete && ctx.Err() == nil; pass++ {
		if pass == maxPasses {
			return errors.New("it keeps starting threads, or a process of it has lost its main thread")
		}
		time.Sleep(time.Duration(pass/2) * time.Millisecond) // a thread that has exited counts until it is reaped
		maps.DeleteFunc(t, func(tid, _ int) bool { return !isHeld(tid) })
		partial := slices.DeleteFunc(list(), func(pid int) bool {
			return sharesOwnMemory(pid) || strconv.Itoa(len(t.threads(pid))) == proctable.ReadStatus(pid)["Threads"]
		})
		complete = len(partial) == 0
		for _, pid := range partial {
			for _, tid := range slices.Backward(proctable.Threads(pid)) {
				if err := t.hold(pid, tid); err != nil {
					return describe(pid, err)
				}
			}
		}
	}
	if ctx.Err() == nil && (len(t) == 0 || t.check() != nil) {
		return fmt.Errorf("it %w", errChanged)
	}
	return ctx.Err()
}

// hold stops a thread, unless it is held or exits first. The main thread must come last: it takes the signals until
// then, and a thread that calls execve takes its ID.
func (t tracer) hold(pid, tid int) error {
	switch s := proctable.ReadStatus(tid); {
	case s.Exited() || isHeld(tid):
		return nil
	case s["TracerPid"] == strconv.Itoa(unix.Gettid()): // under its former ID
	case s["Uid"] != ownStatus()["Uid"]:
		return errors.New("runs as another user")
	case s["TracerPid"] != "0":
		return errors.New("has another tracer, such as a debugger")
	case step("hold") != nil || ptrace(unix.PTRACE_SEIZE, tid, 0, unix.PTRACE_O_EXITKILL|unix.PTRACE_O_TRACESYSGOOD) != nil:
		if proctable.ReadStatus(tid).Exited() {
			return nil
		}
		return fmt.Errorf("may not be traced: a seccomp profile, kernel.yama.ptrace_scope or the program itself forbids ptrace, or it %w", errChanged)
	}
	err := cmp.Or(unix.PtraceInterrupt(tid), awaitHeld(tid, time.Now().Add(holdTime)))
	if err == nil {
		t[tid] = pid
		hideInterruption(tid)
	} else if err == unix.ESRCH {
		return nil
	}
	return err
}

// sharesOwnMemory is true for a child of vfork, which Go also starts on its own. To free its pages would free these.
func sharesOwnMemory(pid int) bool {
	return proctable.CommandLine(pid) == proctable.CommandLine(os.Getpid())
}

var ownStatus = sync.OnceValue(func() proctable.Status { return proctable.ReadStatus(os.Getpid()) })

// isHeld can become false only through SIGKILL and execve.
func isHeld(tid int) bool {
	_, err := unix.PtraceGetEventMsg(tid)
	return err == nil
}

func (t tracer) check() error {
	for tid, pid := range t {
		if !isHeld(tid) {
			return fmt.Errorf("its process %d has ended", pid)
		}
	}
	return step("check")
}

func (t tracer) pids() []int { return slices.Compact(slices.Sorted(maps.Values(t))) }

func (t tracer) threads(pid int) []int {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(t)), func(tid int) bool { return t[tid] != pid })
}

// release lets the threads of a process continue, and waits until they rest. The main thread takes the signals that
// have arrived, as it would have: Python, for one, does not notice them in another.
func (t tracer) release(pid int, deadline time.Time) {
	_ = unix.PtraceDetach(pid) // fails if it has been killed
	wait.Poll(time.Now().Add(maxCatchUp), func() bool {
		s := proctable.ReadStatus(pid)
		return !s.Busy() || s.Signals("ShdPnd")&^s.Signals("SigBlk") == 0
	})
	tids := t.threads(pid)
	for _, tid := range tids {
		_ = unix.PtraceDetach(tid)
		delete(t, tid)
	}
	wait.Poll(deadline, func() bool {
		return !slices.ContainsFunc(tids, func(tid int) bool { return proctable.ReadStatus(tid).Busy() })
	})
}

// kill ends the processes. Their threads stay traced, and so cannot run before they die.
func (t tracer) kill() {
	for tid, pid := range t {
		if proctable.ReadStatus(tid)["TracerPid"] == strconv.Itoa(unix.Gettid()) { // otherwise its ID may be another's by now
			_ = unix.Kill(pid, unix.SIGKILL)
		}
	}
	clear(t)
}

// A stop is a signal that is about to be delivered, or one of these.
type stop int32

const callStop = stop(unix.SIGTRAP | 0x80) // at the entry or the exit of a system call

func (s stop) isHeld() bool { return s>>8 == unix.PTRACE_EVENT_STOP }

// awaitHeld waits for the effect of PTRACE_INTERRUPT. A signal that comes first is delivered, but its handler does not run yet.
func awaitHeld(tid int, deadline time.Time) error {
	for {
		s, err := awaitStop(tid, deadline)
		if err != nil || s.isHeld() {
			return err
		}
		if err := interruptAndContinue(tid, s); err != nil {
			return err
		}
	}
}

// interruptAndContinue takes a stopped thread to PTRACE_EVENT_STOP, before it executes an instruction.
func interruptAndContinue(tid int, signal stop) error {
	return cmp.Or(unix.PtraceInterrupt(tid), unix.PtraceCont(tid, int(signal)))
}

// awaitStop returns ESRCH if the thread exits. It leaves that exit to the Reaper.
func awaitStop(tid int, deadline time.Time) (s stop, err error) {
	const trapped = 4 // CLD_TRAPPED
	polls := 0
	if !wait.Poll(deadline, func() bool {
		var info [32]int32 // siginfo_t
		failure := unix.Waitid(unix.P_PID, tid, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WSTOPPED|unix.WNOHANG|unix.WALL, nil)
		// After execve in another thread, the ID may be that of a child that is not traced.
		if polls++; failure == unix.ECHILD || polls%16 == 0 && proctable.ReadStatus(tid)["TracerPid"] == "0" {
			err = unix.ESRCH
		}
		s = stop(info[6])
		return err != nil || info[2] == trapped
	}) {
		return 0, stuckError(tid)
	}
	return s, err
}

//go:uintptrescapes
func ptrace(request, tid int, addr, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(tid), addr, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
