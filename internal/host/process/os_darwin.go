package process

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// BecomeSubreaper does nothing, because macOS has no subreapers. The orphans of a child
// are killed with its process group.
func BecomeSubreaper() error { return nil }

// reapExited reaps the children that have exited. Other processes cannot become children
// of this one.
func (r *Reaper) reapExited() {
	// The signal of a child can arrive before Start has registered it.
	r.forks.Lock()
	defer r.forks.Unlock()
	r.reapEach()
}

// statusZombie is SZOMB of <sys/proc.h>.
const statusZombie = 5

// hasExited reports whether a child of this process has exited but was not reaped. waitid
// cannot be used, because it also returns children that are stopped.
func hasExited(pid int) bool {
	info, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	return err == nil && info.Proc.P_stat == statusZombie
}

const (
	// errOnlyZombies is the errno of kill for a group whose members have all exited.
	errOnlyZombies = syscall.EPERM
	// errBadFormat is an additional errno of exec for files that are no programs.
	errBadFormat = syscall.EBADMACHO
)

func openPidfd(pid int) (fd int, err error) { return -1, syscall.ENOSYS }

func signalPidfdGroup(fd int, sig syscall.Signal) error { return syscall.ENOSYS }
