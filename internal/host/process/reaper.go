package process

import (
	"errors"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// ErrClosed is returned by Start after Close.
var ErrClosed = errors.New("reaper closed")

// Reaper starts children and waits for them in a single goroutine, which SIGCHLD
// wakes up. No goroutine, thread or descriptor is needed for a running child.
//
// PID 1 must reap orphans, or their zombies use up the process limit. But a loop of
// wait4(-1) also takes the statuses for which os/exec waits, and storing them for later
// mixes them up when a pid is reused. A separate init would double the memory. Therefore:
//
//   - The loop finds exited processes without reaping them. It reaps its own children, and
//     others only if it was created to reap orphans.
//   - An unknown zombie is reaped only while no Start is between its fork and the registration
//     of its child, so that a child that exits at once is not mistaken for an orphan.
//   - A pid is used only while it certainly belongs to the child: reaping and signaling exclude
//     each other by Child.mu. Once the leader of a group is reaped and the group is empty,
//     another process can get its ID; orphanedGroup signals such a group safely.
//   - Daemons, filters and the server behind a wrapper are found in /proc, and signaled by
//     their pid immediately afterwards.
//
// BenchmarkStart compares starting and waiting with os/exec.
type Reaper struct {
	// OnDenied, if set, is called when a signal could not be sent for lack of permission.
	OnDenied func(sig os.Signal, err error)
	// OOMKilled, if set, is asked for the cause when a child, or the last command of its shell, has died of SIGKILL.
	OOMKilled func() bool

	oomScore   oomScore
	stopSignal atomic.Int32 // of SetStopSignal, or 0

	apache  atomic.Bool // see hasRunApache
	orphans bool
	wake    chan os.Signal // SIGCHLD, also sent by Close
	done    chan struct{}

	// forks is locked for reading from before a fork until the child is in children.
	// If the loop finds an exited process that is not there, it looks again with the
	// write lock: only then it is certain that Start did not start the process.
	forks sync.RWMutex

	mu       sync.Mutex
	children map[int]*Child
	orphaned []*Child // reaped, but their group still has processes
	null     *os.File
	closed   bool
	spared   []int  // the process groups of IgnoreExistingDaemons
	mark     string // after IgnoreExistingDaemons, only processes with this coredumpFilterMark are stopped; "" stops all

	terminating sync.Mutex
	terminated  map[int]bool // the targets of kill(2) by which daemons have received SIGTERM
}

// NewReaper starts the loop. If orphans is true, it also reaps children of this
// process that it did not start, as PID 1 and a subreaper must. In that case it must
// be the only Reaper, and os/exec cannot be used.
func NewReaper(orphans bool) *Reaper {
	// At the first call, package os tests the kernel with a child that shares this process's memory. Stop would take that
	// child for an orphan, and its SIGTERM would reach this process's signal handlers.
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Release()
	}
	r := &Reaper{
		orphans:  orphans,
		wake:     make(chan os.Signal, 1),
		done:     make(chan struct{}),
		children: make(map[int]*Child),

		terminated: make(map[int]bool),
	}
	signal.Notify(r.wake, syscall.SIGCHLD)
	r.wakeLoop() // for children that have exited before
	go r.loop()
	return r
}

// Close kills the groups of all children, waits until those that it may kill are reaped, and
// stops the loop. Start returns ErrClosed from then on.
func (r *Reaper) Close() {
	r.forks.Lock()
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.forks.Unlock()
	for _, c := range r.liveChildren() {
		_ = c.Kill() // fails if the group has exited
	}
	r.wakeLoop()
	<-r.done
}

func (r *Reaper) wakeLoop() {
	select {
	case r.wake <- syscall.SIGCHLD:
	default: // the loop is going to run already
	}
}

func (r *Reaper) loop() {
	defer close(r.done)
	defer signal.Stop(r.wake)
	for range r.wake {
		r.reapExited()
		if r.cleanUp() {
			return
		}
	}
}

// cleanUp forgets the groups that have no processes any more. If the Reaper is closed
// and all children are reaped, it releases everything and returns true.
func (r *Reaper) cleanUp() (finished bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	finished = r.closed
	for pid := range r.children {
		finished = finished && isSignalDenied(pid)
	}
	r.orphaned = slices.DeleteFunc(r.orphaned, func(c *Child) bool {
		if errors.Is(c.Signal(0), os.ErrProcessDone) {
			return true
		}
		if finished {
			c.mu.Lock()
			c.orphans.close()
			c.mu.Unlock()
		}
		return finished
	})
	if finished && r.null != nil {
		_ = r.null.Close()
		r.null = nil
	}
	return finished
}

// reapEach checks each child separately.
func (r *Reaper) reapEach() {
	r.mu.Lock()
	all := make([]*Child, 0, len(r.children))
	for _, c := range r.children {
		all = append(all, c)
	}
	r.mu.Unlock()
	for _, c := range all {
		if hasExited(c.pid) {
			r.reap(c)
		}
	}
}

// reap reaps a child that is a zombie.
func (r *Reaper) reap(c *Child) {
	r.mu.Lock()
	delete(r.children, c.pid)          // before the kernel can reuse the pid
	r.orphaned = append(r.orphaned, c) // at once, or the rest of its group would seem daemons
	r.mu.Unlock()

	c.mu.Lock()
	c.orphans = newOrphanedGroup(c.pid)
	ws, err := wait4(c.pid)
	c.status = statusOf(ws, err)
	groupErr := c.orphans.signal(0)
	c.mu.Unlock()
	c.status.OOM = c.status.ExitCode() == 128+int(syscall.SIGKILL) && !c.killed.Load() && r.OOMKilled != nil && r.OOMKilled()

	if errors.Is(groupErr, os.ErrProcessDone) {
		r.mu.Lock()
		r.orphaned = slices.DeleteFunc(r.orphaned, func(other *Child) bool { return other == c })
		r.mu.Unlock()
	}
	close(c.done)
}

func (r *Reaper) child(pid int) *Child {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.children[pid]
}

// unknownExitCode is the exit code if other code in this process has reaped the child.
const unknownExitCode = 255

func statusOf(ws syscall.WaitStatus, err error) Status {
	switch {
	case err != nil:
		return Status{Code: unknownExitCode}
	case ws.Signaled():
		return Status{Signal: ws.Signal(), Core: ws.CoreDump()}
	default:
		return Status{Code: ws.ExitStatus()}
	}
}

func wait4(pid int) (ws syscall.WaitStatus, err error) {
	for {
		_, err = syscall.Wait4(pid, &ws, 0, nil)
		if !errors.Is(err, syscall.EINTR) {
			return ws, err
		}
	}
}
