//go:build linux && (amd64 || arm64)

package ptrace

import (
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
)

// Who can be traced without harm.

// survivesPtrace is false under a seccomp filter that refuses ptrace, which it may do by killing this process.
var survivesPtrace = sync.OnceValue(func() bool {
	if proctable.OwnStatus()["Seccomp"] == "0" {
		return true
	}
	errno, _ := process.TryCall([5]uint64{unix.SYS_PTRACE, unix.PTRACE_SEIZE})
	return errno == unix.ESRCH
})

// HasOwnFilter reports whether a thread has a seccomp filter that this process lacks. It may be killed for any system
// call that it would not have made by itself, even restart_syscall.
func HasOwnFilter(tid int) bool {
	s := proctable.ReadStatus(tid)
	return s["Seccomp"] != proctable.OwnStatus()["Seccomp"] || s["Seccomp_filters"] != proctable.OwnStatus()["Seccomp_filters"]
}

// ignoresChildren reports whether a thread has no handler for SIGCHLD. Under a trace, that signal would be sent regardless,
// and could interrupt a call of any thread.
func ignoresChildren(tid int) bool {
	return proctable.ReadStatus(tid).Signals("SigCgt")&(1<<(unix.SIGCHLD-1)) == 0
}

func isProcess(id int) bool { return proctable.ReadStatus(id)["Tgid"] == strconv.Itoa(id) }
