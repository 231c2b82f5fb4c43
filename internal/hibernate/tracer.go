//go:build linux && (amd64 || arm64)

package hibernate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// holdTime is how long a thread may take to stop. One that waits for a disk cannot.
const holdTime = 2 * time.Second

// tracer has the traced threads by their IDs. Only the thread that has traced them may use it.
type tracer map[int]*thread

type thread struct {
	pid  int
	held bool // it is in PTRACE_EVENT_STOP
}

// holdAll returns when all threads of all processes are held, so that none can start another.
func (t tracer) holdAll(ctx context.Context, list func() []int) error {
	for deadline := time.Now().Add(holdTime); ctx.Err() == nil; {
		complete := true
		for _, pid := range list() {
			if s := readStatus(pid); strconv.Itoa(len(t.threads(pid))) == s["Threads"] {
				continue
			} else if err := s.mayTrace(len(t.threads(pid)) > 0); err != nil {
				return describe(pid, err)
			}
			complete = false
			tasks, _ := os.ReadDir(procFile(pid, "task"))
			for _, task := range tasks {
				if tid, _ := strconv.Atoi(task.Name()); t[tid] == nil {
					if err := t.hold(pid, tid); err != nil {
						return describe(pid, err)
					}
				}
			}
		}
		if complete && len(t) > 0 && t.check() == nil {
			return nil
		} else if complete {
			return errChanged
		} else if time.Now().After(deadline) {
			return errors.New("it keeps starting processes or threads")
		}
	}
	return ctx.Err()
}

// hold stops a thread, unless it exits first.
func (t tracer) hold(pid, tid int) error {
	if err := step("hold"); err != nil {
		return err
	}
	if err := ptrace(unix.PTRACE_SEIZE, tid, 0, unix.PTRACE_O_EXITKILL|unix.PTRACE_O_TRACESYSGOOD); err != nil {
		if readStatus(tid).exited() {
			return nil
		}
		return fmt.Errorf("may not be traced (%w): a seccomp profile, kernel.yama.ptrace_scope or the program itself forbids ptrace", err)
	}
	t[tid] = &thread{pid: pid}
	err := ptrace(unix.PTRACE_INTERRUPT, tid, 0, 0)
	if err == nil {
		err = awaitHeld(tid, time.Now().Add(holdTime))
	}
	if t[tid].held = err == nil; err == unix.ESRCH {
		delete(t, tid)
		return nil
	}
	return err
}

// check returns an error unless all threads are still held. Only SIGKILL and execve can change that.
func (t tracer) check() error {
	if err := step("check"); err != nil {
		return err
	}
	for tid, thread := range t {
		if _, err := unix.PtraceGetEventMsg(tid); err != nil {
			return fmt.Errorf("its process %d has ended", thread.pid)
		}
	}
	return nil
}

func (t tracer) pids() []int {
	pids := map[int]bool{}
	for _, thread := range t {
		pids[thread.pid] = true
	}
	return slices.Sorted(maps.Keys(pids))
}

// threads returns the held threads of a process.
func (t tracer) threads(pid int) (tids []int) {
	for tid, thread := range t {
		if thread.pid == pid && thread.held {
			tids = append(tids, tid)
		}
	}
	slices.Sort(tids)
	return tids
}

// release lets the held threads of a process continue, and returns them.
func (t tracer) release(pid int) []int {
	tids := t.threads(pid)
	for _, tid := range tids {
		_ = unix.PtraceDetach(tid) // fails if it has been killed
		delete(t, tid)
	}
	return tids
}

// releaseLate releases the threads that have not stopped in time. Only a stopped thread can be released.
func (t tracer) releaseLate() {
	for tid := range t {
		if awaitHeld(tid, time.Time{}) == nil {
			_ = unix.PtraceDetach(tid)
		}
	}
}

// kill ends the processes. Their threads stay traced, and so cannot run before they die.
func (t tracer) kill() {
	for tid, thread := range t {
		if readStatus(tid)["TracerPid"] == strconv.Itoa(unix.Gettid()) { // otherwise its ID may be another's by now
			_ = unix.Kill(thread.pid, unix.SIGKILL)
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
	if err := ptrace(unix.PTRACE_INTERRUPT, tid, 0, 0); err != nil {
		return err
	}
	return unix.PtraceCont(tid, int(signal))
}

var errStuck = errors.New("has a thread that does not stop, perhaps because it waits for a disk")

// awaitStop returns ESRCH if the thread exits. It leaves that exit to the Reaper.
func awaitStop(tid int, deadline time.Time) (s stop, err error) {
	const trapped = 4 // CLD_TRAPPED
	polls := 0
	if !poll(deadline, func() bool {
		var info [32]int32 // siginfo_t
		failure := unix.Waitid(unix.P_PID, tid, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WSTOPPED|unix.WNOHANG|unix.WALL, nil)
		// After execve in another thread, the ID may be that of a child that is not traced.
		if polls++; failure == unix.ECHILD || polls%16 == 0 && readStatus(tid)["TracerPid"] == "0" {
			err = unix.ESRCH
		}
		s = stop(info[6])
		return err != nil || info[2] == trapped
	}) {
		return 0, errStuck
	}
	return s, err
}

// poll reports whether done has returned true before the deadline, which may be zero. The pauses grow with the time.
func poll(deadline time.Time, done func() bool) bool {
	for began := time.Now(); !done(); {
		if !deadline.IsZero() && time.Now().After(deadline) {
			return false
		}
		pause := unix.NsecToTimespec(int64(min(time.Since(began)/8, 50*time.Millisecond)) + 1)
		_ = unix.Nanosleep(&pause, nil) // Go's timers take a millisecond
	}
	return true
}

//go:uintptrescapes
func ptrace(request, tid int, addr, data uintptr) error {
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, uintptr(request), uintptr(tid), addr, data, 0, 0); errno != 0 {
		return errno
	}
	return nil
}
