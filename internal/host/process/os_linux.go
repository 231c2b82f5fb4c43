package process

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// BecomeSubreaper makes this process the parent of its orphaned descendants, like
// PID 1. A Reaper that reaps orphans must run.
func BecomeSubreaper() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	return nil
}

// reapExited reaps everything that has exited. It looks for exited processes without
// reaping them first, so that it never takes the status of a process that os/exec or
// another Reaper waits for.
func (r *Reaper) reapExited() {
	for {
		pid, err := findExited(unix.P_ALL, 0)
		if err == errTraced {
			time.AfterFunc(time.Millisecond, r.wakeLoop) // that thread hides all others until its tracer has seen it
		}
		if err != nil || pid == 0 {
			return
		}
		if c := r.child(pid); c != nil {
			r.reap(c)
			continue
		}
		// Either Start did not start it, or Start has not registered it yet.
		r.forks.Lock()
		c := r.child(pid)
		if c == nil && r.orphans {
			_, _ = wait4(pid)
		}
		r.forks.Unlock()
		switch {
		case c != nil:
			r.reap(c)
		case !r.orphans:
			// As long as its owner does not reap it, findExited returns only this one.
			r.reapEach()
			return
		}
	}
}

// hasExited reports whether a child of this process has exited but was not reaped.
func hasExited(pid int) bool {
	found, err := findExited(unix.P_PID, pid)
	return err == nil && found == pid
}

// siginfo is siginfo_t with the fields that waitid sets.
type siginfo struct {
	_    [2]int32
	code int32
	_    [unsafe.Sizeof(uintptr(0)) - 4]byte
	pid  int32
	_    [128]byte
}

// cldTrapped is CLD_TRAPPED. The stops of threads that this process traces are reported although nobody asks for them.
const cldTrapped = 4

var errTraced = errors.New("a traced thread has stopped")

// findExited returns the pid of a child that has exited, without reaping it. It
// returns 0 if none has exited, and ECHILD if there are no children. The arguments are
// those of waitid.
func findExited(idType, id int) (pid int, err error) {
	for {
		var info siginfo
		err := unix.Waitid(idType, id, (*unix.Siginfo)(unsafe.Pointer(&info)),
			unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil)
		if err == nil && info.code == cldTrapped {
			return 0, errTraced
		}
		if !errors.Is(err, syscall.EINTR) {
			return int(info.pid), err
		}
	}
}

// errOnlyZombies is an errno of kill that Linux does not use.
var errOnlyZombies = errors.New("group of zombies")

// errBadFormat is an additional errno of exec for files that are no programs.
const errBadFormat = syscall.ELIBBAD

func openPidfd(pid int) (fd int, err error) { return unix.PidfdOpen(pid, 0) }

func signalPidfdGroup(fd int, sig syscall.Signal) error {
	return unix.PidfdSendSignal(fd, sig, nil, unix.PIDFD_SIGNAL_PROCESS_GROUP)
}
