//go:build linux && (amd64 || arm64)

package hibernate

import (
	"cmp"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/host/ptrace"
)

// isHeld can become false only through SIGKILL and execve.
func isHeld(tid int) bool {
	_, err := unix.PtraceGetEventMsg(tid)
	return err == nil
}

// awaitHeld waits for the effect of PTRACE_INTERRUPT. A signal that comes first is delivered, but its handler does not run yet.
func awaitHeld(tid int, deadline time.Time) error {
	for {
		s, err := awaitStop(tid, deadline)
		if err != nil || s.IsHeld() {
			return err
		}
		if err := interruptAndContinue(tid, s); err != nil {
			return err
		}
	}
}

// interruptAndContinue takes a stopped thread to PTRACE_EVENT_STOP, before it executes an instruction.
func interruptAndContinue(tid int, signal ptrace.Stop) error {
	interruptErr := unix.PtraceInterrupt(tid)
	continueErr := unix.PtraceCont(tid, int(signal))
	return cmp.Or(interruptErr, continueErr)
}

// awaitStop returns ESRCH if the thread exits. It leaves that exit to the Reaper.
func awaitStop(tid int, deadline time.Time) (s ptrace.Stop, err error) {
	polls := 0
	inTime := poll(deadline, func() bool {
		stopped, stop, failure := ptrace.Wait(unix.P_PID, tid, unix.WNOHANG)
		s = stop
		polls++
		gone := failure == unix.ECHILD
		if !gone && polls%16 == 0 {
			// After execve in another thread, the ID may be that of a child that is not traced.
			gone = proctable.ReadStatus(tid)["TracerPid"] == "0"
		}
		if gone {
			err = unix.ESRCH
			return true
		}
		return stopped != 0
	})
	if !inTime {
		return 0, stuckError(tid)
	}
	return s, err
}

// transfer reads or writes the registers of a thread.
func (r *registers) transfer(request, tid int) error {
	return ptrace.Transfer(request, tid, (*unix.PtraceRegs)(r))
}

func setMask(tid int, mask uint64) error {
	return ptrace.Request(unix.PTRACE_SETSIGMASK, tid, 8, uintptr(unsafe.Pointer(&mask)))
}

func getMask(tid int) (mask uint64, err error) {
	err = ptrace.Request(unix.PTRACE_GETSIGMASK, tid, 8, uintptr(unsafe.Pointer(&mask)))
	return mask, err
}

// rseqArea returns where a thread has its struct rseq.
func rseqArea(tid int) (pages, error) {
	var rseq struct {
		address uint64
		size    uint32
		_       [3]uint32
	}
	err := ptrace.Request(unix.PTRACE_GET_RSEQ_CONFIGURATION, tid, unsafe.Sizeof(rseq), uintptr(unsafe.Pointer(&rseq)))
	return pages{start: rseq.address, end: rseq.address + uint64(rseq.size)}, err
}
