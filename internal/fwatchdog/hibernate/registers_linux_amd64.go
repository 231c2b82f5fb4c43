package hibernate

import (
	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/ptrace"
)

const (
	callCode           = "\x0f\x05" // syscall
	callAlignment      = 1
	callKeepsRegisters = true
)

type registers unix.PtraceRegs

// inCall reports whether the thread was stopped in a system call. The kernel rewinds it only after the stop.
func (r *registers) inCall(*process) (waits, rewound bool) { return int64(r.Orig_rax) >= 0, false }

func (r registers) forCall(at uint64, c call) registers {
	r.Rip = at
	r.Rax = c[0]
	r.Rdi = c[1]
	r.Rsi = c[2]
	r.Rdx = c[3]
	r.R10 = c[4]
	r.R8 = c[5]
	r.Orig_rax = ^uint64(0) // there is nothing to restart
	return r
}

func (r *registers) result() int64 { return int64(r.Rax) }

// selectTimeout returns the address of the timeout of an interrupted select or ppoll, or 0.
func (r *registers) selectTimeout(bool) uint64 {
	if r.Rax != ptrace.RestartUnlessHandled {
		return 0
	}
	switch r.Orig_rax {
	case unix.SYS_SELECT, unix.SYS_PSELECT6:
		return r.R8
	case unix.SYS_PPOLL:
		return r.Rdx
	}
	return 0
}
