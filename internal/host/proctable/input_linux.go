package proctable

import (
	"errors"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// HasNullInput reports whether the standard input of p is known to be /dev/null.
func (p Process) HasNullInput() bool {
	path, err := os.Readlink(ProcPath(p.PID, "fd/0"))
	var owner unix.Stat_t
	if errors.Is(err, os.ErrPermission) && os.Geteuid() == 0 && unix.Stat(ProcPath(p.PID, "fd"), &owner) == nil {
		// Root in a container lacks CAP_SYS_PTRACE, but may access files as the user that gosu has changed to. These calls
		// affect only this thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer unix.Setfsgid(os.Getegid())
		defer unix.Setfsuid(0)
		_, _ = unix.Setfsgid(int(owner.Gid)), unix.Setfsuid(int(owner.Uid))
		path, _ = os.Readlink(ProcPath(p.PID, "fd/0"))
	}
	return path == os.DevNull
}
