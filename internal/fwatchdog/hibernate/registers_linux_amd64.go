package hibernate

import "golang.org/x/sys/unix"

const (
	callCode, callAlignment = "\x0f\x05", 1 // syscall
	callKeepsRegisters      = true
	restartUnlessHandled    = 1<<64 - 514 // ERESTARTNOHAND
)

type registers unix.PtraceRegs

// inCall reports whether the thread was stopped in a system call. The kernel rewinds it only after the stop.
func (r *registers) inCall(*process) (waits, rewound bool) { return int64(r.Orig_rax) >= 0, false }

func (r registers) forCall(at uint64, c call) registers {
	r.Rip, r.Rax, r.Rdi, r.Rsi, r.Rdx, r.R10 = at, c[0], c[1], c[2], c[3], c[4]
	r.Orig_rax = ^uint64(0) // there is nothing to restart
	return r
}

func (r *registers) result() int64 { return int64(r.Rax) }

// selectTimeout returns the address of the timeout of an interrupted select or ppoll, or 0.
func (r *registers) selectTimeout(bool) uint64 {
	if r.Rax != restartUnlessHandled {
		return 0
	}
	return map[uint64]uint64{unix.SYS_SELECT: r.R8, unix.SYS_PSELECT6: r.R8, unix.SYS_PPOLL: r.Rdx}[r.Orig_rax]
}

// hideInterruption keeps a held thread from getting EINTR without a signal, as it would from epoll_wait and some
// other calls; see signal(7). They begin anew. Only epoll ends a limited wait instead, or timers would be late.
func hideInterruption(tid int) {
	var r registers
	if r.transfer(unix.PTRACE_GETREGSET, tid) != nil || r.result() != -int64(unix.EINTR) || int64(r.Orig_rax) < 0 || r.Orig_rax == unix.SYS_CLOSE {
		return
	}
	r.Rax = restartUnlessHandled
	if (r.Orig_rax == unix.SYS_EPOLL_WAIT || r.Orig_rax == unix.SYS_EPOLL_PWAIT) && int32(r.R10) >= 0 || r.Orig_rax == unix.SYS_EPOLL_PWAIT2 && r.R10 != 0 {
		r.Rax = 0
	}
	_ = r.transfer(unix.PTRACE_SETREGSET, tid)
}
