package ptrace

import "golang.org/x/sys/unix"

const (
	nativeArch   = unix.AUDIT_ARCH_X86_64
	sysEpollWait = unix.SYS_EPOLL_WAIT
)

// The calls for isResumable and clones that arm64 lacks.
var (
	olderWaits  = []uint64{unix.SYS_POLL, unix.SYS_SELECT, unix.SYS_EPOLL_WAIT, unix.SYS_PAUSE}
	olderClones = []uint64{unix.SYS_FORK, unix.SYS_VFORK}
)

// RestartUnlessHandled is the result ERESTARTNOHAND of a system call.
const RestartUnlessHandled = 1<<64 - 514

// HideInterruption keeps a held thread from getting EINTR without a signal, as it would from epoll_wait and some
// other calls; see signal(7). They begin anew. Only epoll ends a limited wait instead, or timers would be late.
func HideInterruption(tid int) {
	var r unix.PtraceRegs
	if err := Transfer(unix.PTRACE_GETREGSET, tid, &r); err != nil {
		return
	}
	interrupted := int64(r.Orig_rax) >= 0 && int64(r.Rax) == -int64(unix.EINTR)
	if !interrupted || r.Orig_rax == unix.SYS_CLOSE {
		return
	}
	r.Rax = RestartUnlessHandled
	if isLimitedEpoll(r.Orig_rax, r.R10) {
		r.Rax = 0
	}
	_ = Transfer(unix.PTRACE_SETREGSET, tid, &r)
}

func (call) hideInterruption(tid int) { HideInterruption(tid) }
