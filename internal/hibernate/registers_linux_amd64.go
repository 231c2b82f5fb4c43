package hibernate

import "golang.org/x/sys/unix"

const (
	callCode, callAlignment = "\x0f\x05", 1 // syscall
	callKeepsRegisters      = true
)

type registers unix.PtraceRegs

// inCall reports whether the thread was stopped in a system call. The kernel rewinds it only after the stop.
func (r *registers) inCall(*process) (waits, rewound bool) { return int64(r.Orig_rax) >= 0, false }

func (r registers) forCall(at, number, a, b, c uint64) registers {
	r.Rip, r.Rax, r.Rdi, r.Rsi, r.Rdx = at, number, a, b, c
	r.Orig_rax = ^uint64(0) // there is nothing to restart
	return r
}

func (r *registers) result() int64 { return int64(r.Rax) }

// selectTimeout returns the address of the timeout of an interrupted select or ppoll, or 0.
func (r *registers) selectTimeout(bool) uint64 {
	const restartUnlessHandled = -514 // ERESTARTNOHAND
	if r.result() != restartUnlessHandled {
		return 0
	}
	return map[uint64]uint64{unix.SYS_SELECT: r.R8, unix.SYS_PSELECT6: r.R8, unix.SYS_PPOLL: r.Rdx}[r.Orig_rax]
}
