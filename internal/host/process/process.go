// Package process manages child processes: it starts them in process groups of
// their own, signals the groups, copies their output line by line, and reaps them.
// The files named after operating systems contain what differs between them.
//
// While a Reaper runs, no other code in this OS process may call wait4(-1). Waiting
// for a certain pid, as os/exec does, is allowed unless the Reaper reaps orphans.
package process

import (
	"errors"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Spec describes a process to start.
type Spec struct {
	// Path is the program. Without a slash it is searched in the PATH of Env.
	Path string
	// Args are the arguments after argv[0].
	Args []string
	// Env is the complete environment. If a name occurs twice, C programs use the
	// first value.
	Env []string
	// Dir is the working directory, by default that of this process.
	Dir string

	// Stdin, Stdout and Stderr of the child; nil is /dev/null. Start puts them into
	// blocking mode. The caller closes its own copies afterwards.
	Stdin, Stdout, Stderr *os.File

	// Server means that the process listens for connections, or starts one that does. The
	// commands after that one in a pipeline are filters of its output.
	Server bool

	// Terminal, if set, is the controlling terminal of this process: the child's
	// group becomes its foreground group, and this process ignores SIGTTIN and
	// SIGTTOU from then on, so that it can still write to the terminal. It has no
	// effect if this process does not control the terminal.
	Terminal *os.File
}

// Status is how a child exited.
type Status struct {
	// Code is the exit code if Signal is 0.
	Code int
	// Signal is the signal that killed the child, or 0.
	Signal syscall.Signal
	// Core reports whether the kernel wrote a core dump.
	Core bool
	// OOM reports whether the kernel killed it for lack of memory.
	OOM bool
}

// ExitCode returns the code that a shell reports: Code, or 128+n for signal n.
func (s Status) ExitCode() int {
	if s.Signal != 0 {
		return 128 + int(s.Signal)
	}
	return s.Code
}

// String returns the same text as os/exec: "exit status 3", "signal: killed". It adds an OOM kill.
func (s Status) String() string {
	switch {
	case s.OOM:
		return Status{Code: s.Code, Signal: s.Signal}.String() + " (out of memory)"
	case s.Signal == 0:
		return "exit status " + strconv.Itoa(s.Code)
	case s.Core:
		return "signal: " + s.Signal.String() + " (core dumped)"
	default:
		return "signal: " + s.Signal.String()
	}
}

// Child is a process started by a Reaper. It is the leader of its process group.
type Child struct {
	pid    int
	server bool
	reaper *Reaper
	pipes  [3]proctable.Pipe // its standard input, output and error at the start
	done   chan struct{}
	status Status // valid once done is closed

	request     stopRequest // only for a server
	terminate   sync.Once
	spared      []proctable.Process // the filters that have not received SIGTERM; set in terminate
	interrupted atomic.Bool
	killed      atomic.Bool // by Signal, and therefore not by the kernel

	// mu is locked while a signal is sent and while the child is reaped. Until the
	// child is reaped the kernel does not reuse its pid; afterwards signals are sent
	// through orphans.
	mu      sync.Mutex
	orphans *orphanedGroup // nil until the child is reaped
}

// Pid returns the process ID of the child, which is also the ID of its group.
func (c *Child) Pid() int { return c.pid }

// Done is closed when the child has exited and was reaped.
func (c *Child) Done() <-chan struct{} { return c.done }

// Status returns how the child exited. Call it only after Done is closed.
func (c *Child) Status() Status { return c.status }

// Signal sends a signal to the child's group, even if the child itself has exited.
// It returns os.ErrProcessDone if the group has no processes. Signal 0 only checks
// that.
func (c *Child) Signal(sig syscall.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.orphans != nil {
		return c.orphans.signal(sig)
	}
	if sig == syscall.SIGKILL {
		c.killed.Store(true)
	}
	err := syscall.Kill(-c.pid, sig)
	if errors.Is(err, syscall.ESRCH) {
		// The child has moved to another group.
		err = syscall.Kill(c.pid, sig)
	}
	return translateKillError(err)
}

// signalLeaderOnly is Signal for the child without its group.
func (c *Child) signalLeaderOnly(sig syscall.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.orphans != nil {
		return os.ErrProcessDone
	}
	if sig == syscall.SIGKILL {
		c.killed.Store(true)
	}
	return syscall.Kill(c.pid, sig)
}

// Kill sends SIGKILL to the child's group, like Signal.
func (c *Child) Kill() error { return c.Signal(syscall.SIGKILL) }

// translateKillError translates the errors that mean that the group has no processes.
func translateKillError(err error) error {
	if errors.Is(err, syscall.ESRCH) || errors.Is(err, errOnlyZombies) {
		return os.ErrProcessDone
	}
	return err
}

// orphanedGroup is a process group whose leader was reaped. The kernel does not reuse
// the leader's pid while the group has members, but it can as soon as the last one
// has exited. A pidfd that was opened before the leader was reaped always refers to
// the original group, so that a signal cannot reach an unrelated process.
type orphanedGroup struct {
	pid   int
	pidfd int // -1 if closed, or if the kernel cannot signal groups by pidfd
	// byPid is set on Linux before 6.9 and on other systems; see signalByPid.
	byPid bool
}

// newOrphanedGroup must be called while the leader is a zombie.
func newOrphanedGroup(pid int) *orphanedGroup {
	fd, err := openPidfd(pid)
	if err != nil {
		return &orphanedGroup{pid: pid, pidfd: -1, byPid: true}
	}
	return &orphanedGroup{pid: pid, pidfd: fd}
}

// signal returns os.ErrProcessDone if the group has no processes, and from then on
// always.
func (g *orphanedGroup) signal(sig syscall.Signal) error {
	if g.pidfd >= 0 {
		err := signalPidfdGroup(g.pidfd, sig)
		switch {
		case errors.Is(err, syscall.EINVAL), errors.Is(err, syscall.ENOSYS):
			g.close()
			g.byPid = true
		case errors.Is(err, syscall.ESRCH):
			g.close()
			return os.ErrProcessDone
		default:
			return err
		}
	}
	if !g.byPid {
		return os.ErrProcessDone
	}
	err := g.signalByPid(sig)
	if errors.Is(err, syscall.ESRCH) {
		g.byPid = false
	}
	return translateKillError(err)
}

// signalByPid does not signal the group if a process has the leader's pid, because
// then the kernel has reused it. One case remains undetected: since the last call a
// new process got the pid, created a group, and exited before other members of it.
func (g *orphanedGroup) signalByPid(sig syscall.Signal) error {
	if err := syscall.Kill(g.pid, 0); !errors.Is(err, syscall.ESRCH) {
		return syscall.ESRCH
	}
	return syscall.Kill(-g.pid, sig)
}

// close releases the pidfd. signal returns os.ErrProcessDone from then on.
func (g *orphanedGroup) close() {
	g.byPid = false
	if g.pidfd >= 0 {
		_ = unix.Close(g.pidfd)
		g.pidfd = -1
	}
}
