package ptrace

import "golang.org/x/sys/unix"

const (
	nativeArch   = unix.AUDIT_ARCH_AARCH64
	sysEpollWait = 1<<64 - 1 // it has none
)

var olderWaits, olderClones []uint64

// HideInterruption cannot repeat a call that returns EINTR, because that has replaced its first argument.
func HideInterruption(int) {}

// hideInterruption does what HideInterruption does on amd64, if c is the call that the thread has just left.
func (c call) hideInterruption(tid int) {
	const instructionSize = 4
	var r unix.PtraceRegs
	if err := Transfer(unix.PTRACE_GETREGSET, tid, &r); err != nil || int64(r.Regs[0]) != -int64(unix.EINTR) {
		return
	}
	r.Regs[0] = c.args[0]
	switch {
	case c != call{r.Pc, r.Sp, r.Regs[8], [6]uint64(r.Regs[:6])}, c.number == unix.SYS_CLOSE:
		return
	case isLimitedEpoll(c.number, c.args[3]):
		r.Regs[0] = 0
	default:
		r.Pc -= instructionSize
	}
	_ = Transfer(unix.PTRACE_SETREGSET, tid, &r)
}
