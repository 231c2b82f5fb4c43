package process

import (
	"errors"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// A filter is a process that reads the output of others from a pipe, such as tee in
// "exec > >(tee log)", or a descendant of one. It exits by itself at the end of its input,
// and a signal would lose the output that it still has. Filters are therefore stopped last.

// groupAndOutputWriters returns the processes of the child's group, and others that write to its output,
// directly or through a filter.
func (c *Child) groupAndOutputWriters() []proctable.Process {
	hasGroup := c.Signal(0) == nil // otherwise the ID may be that of another group
	found := proctable.SelectOwnDescendants(func(pid int) bool {
		if group, err := syscall.Getpgid(pid); hasGroup && err == nil && group == c.pid {
			return true
		}
		return c.writesOutput(pid)
	})
	var inputs []proctable.Pipe
	for _, p := range found {
		// A FIFO is on another device. Unrelated processes may write to it.
		if id := proctable.PipeAt(p.PID, 0); id != (proctable.Pipe{}) && id != c.pipes[0] && id.Device == c.pipes[1].Device {
			inputs = append(inputs, id)
		}
	}
	if len(inputs) == 0 || c.server { // Reaper.Stop takes care of the daemons of a server
		return found
	}
	return append(found, proctable.SelectOwnDescendants(func(pid int) bool {
		return proctable.PipeAt(pid, 1).IsOneOf(inputs...) && !proctable.Contains(found, pid)
	})...)
}

func (c *Child) writesOutput(pid int) bool { return proctable.PipeAt(pid, 1).IsOneOf(c.pipes[1:]...) }

func (c *Child) pipeFilterProcesses(members []proctable.Process) []proctable.Process {
	found := proctable.WithDescendants(members, func(p proctable.Process) bool {
		input := proctable.PipeAt(p.PID, 0)
		return p.PID != c.pid && input != proctable.Pipe{} && input != c.pipes[0]
	})
	if c.server && len(found) > 0 {
		listening := proctable.Listeners()
		found = slices.DeleteFunc(found, func(p proctable.Process) bool { return p.Listens(listening) })
	}
	return found
}

// RemainingProcesses describes the processes that remain after a child has exited.
type RemainingProcesses struct {
	// Filter is set if one of them reads from a pipe, and Background if one does not.
	Filter, Background bool
	// Busy is set if one of them computes, or has input that it has not read yet.
	Busy bool
	// Script is set if a background process is a shell, which may have more commands to run.
	Script bool
	// Input is the number of bytes that the filters have read. It changes while they work, also if
	// none of them is busy at this moment.
	Input uint64
}

// RemainingProcesses examines the rest of the child's group, and the processes that write to its output.
func (c *Child) RemainingProcesses() (l RemainingProcesses) {
	members := c.groupAndOutputWriters()
	filters := c.pipeFilterProcesses(members)
	for _, p := range members {
		if proctable.Contains(filters, p.PID) {
			l.Filter, l.Busy = true, l.Busy || p.Busy || proctable.PipeAt(p.PID, 0) != proctable.Pipe{} && p.HasPendingStdin()
			l.Input += p.BytesRead()
		} else {
			l.Background, l.Busy, l.Script = true, l.Busy || p.Busy, l.Script || p.IsShell()
		}
	}
	return l
}

// Terminate sends SIGTERM to the child's group, except to the filters of the child's output. It
// does so only once, because many programs abort their cleanup after a second SIGTERM.
func (c *Child) Terminate() {
	c.terminateOnce(func() {
		if c.server {
			c.terminateExcept(c.pipeFilterProcesses)
			return
		}
		// The later commands of a pipeline are not spared: they would take the end of their
		// input for a regular one.
		redirected := slices.DeleteFunc([]proctable.Pipe{proctable.PipeAt(c.pid, 1), proctable.PipeAt(c.pid, 2)}, func(id proctable.Pipe) bool {
			return id == proctable.Pipe{} || id.IsOneOf(c.pipes[:]...)
		})
		if len(redirected) == 0 {
			_ = c.Signal(syscall.SIGTERM) // fails if the group has exited
			return
		}
		c.terminateExcept(func(members []proctable.Process) []proctable.Process {
			return proctable.WithDescendants(members, func(p proctable.Process) bool { return proctable.PipeAt(p.PID, 0).IsOneOf(redirected...) })
		})
	})
}

// TerminateBackground is Terminate for a child that has exited. It spares all filters.
func (c *Child) TerminateBackground() {
	c.terminateOnce(func() { c.terminateExcept(c.pipeFilterProcesses) })
}

func (c *Child) terminateOnce(send func()) {
	c.terminate.Do(func() {
		send()
		c.reaper.reportDenied(syscall.SIGTERM, c.checkSignalPermission())
	})
}

func (c *Child) terminateExcept(filters func(members []proctable.Process) []proctable.Process) {
	c.spared = filters(c.groupAndOutputWriters())
	c.signalBackground(syscall.SIGTERM)
}

// KillBackground sends SIGKILL to the processes that have received SIGTERM.
func (c *Child) KillBackground() {
	c.TerminateBackground()
	c.signalBackground(syscall.SIGKILL)
}

func (c *Child) signalBackground(sig syscall.Signal) {
	if len(c.spared) == 0 {
		_ = c.Signal(sig)
		return
	}
	_, others := c.remainingFiltersAndOthers()
	for _, p := range others {
		_ = syscall.Kill(p.PID, sig)
	}
}

// remainingFiltersAndOthers returns the filters that were spared and still run, and the processes that they
// may wait for.
func (c *Child) remainingFiltersAndOthers() (filters, others []proctable.Process) {
	members := c.groupAndOutputWriters()
	filters = proctable.WithDescendants(members, func(p proctable.Process) bool { return proctable.Contains(c.spared, p.PID) })
	return filters, slices.DeleteFunc(members, func(p proctable.Process) bool {
		return proctable.Contains(filters, p.PID) || p.Group != c.pid && c.writesOutput(p.PID)
	})
}

// Stop calls Terminate, and kills what still runs after grace. Filters then have filterTime to
// finish, and get SIGTERM and grace too. Stop returns when the child was reaped or may not be signaled,
// and reports whether SIGKILL was needed.
func (c *Child) Stop(grace, filterTime time.Duration) (killed bool) {
	c.Terminate()
	if len(c.spared) > 0 {
		killed = !pollUntil(grace, nil, func() bool { _, others := c.remainingFiltersAndOthers(); return len(others) == 0 })
		if killed {
			c.KillBackground()
		}
		pollUntil(filterTime, nil, func() bool { filters, _ := c.remainingFiltersAndOthers(); return len(filters) == 0 })
		_ = c.Signal(syscall.SIGTERM)
	}
	if !pollUntil(grace, c.done, c.isUnsignalable) {
		killed = true
		_ = c.Kill()
		pollUntil(killTimeout, c.done, c.isUnsignalable)
	}
	_ = c.Kill() // a child that has left its group, or a process that GroupExited has missed
	if !isSignalDenied(c.pid) {
		<-c.done
	}
	return killed
}

// StopDetachedWriters stops the processes that have left the child's group and still write to its output,
// such as the command of timeout(1). Call it after Stop.
func (c *Child) StopDetachedWriters(grace time.Duration) {
	stopProcesses(c.groupAndOutputWriters, grace)
}

// StopStdoutWriters stops the processes that an exited child has left in its process group, if their stdout or stderr
// still leads to the child's stdout pipe. Those that have redirected both keep running.
func (c *Child) StopStdoutWriters(grace time.Duration) {
	stopProcesses(func() []proctable.Process {
		return slices.DeleteFunc(c.groupAndOutputWriters(), func(p proctable.Process) bool {
			writes := proctable.PipeAt(p.PID, 1).IsOneOf(c.pipes[1]) || proctable.PipeAt(p.PID, 2).IsOneOf(c.pipes[1])
			return p.Group != c.pid || !writes
		})
	}, grace)
}

// stopProcesses sends SIGTERM to the processes that find returns, and SIGKILL to those that it returns after grace.
func stopProcesses(find func() []proctable.Process, grace time.Duration) {
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		for _, p := range find() {
			_ = syscall.Kill(p.PID, sig)
		}
		if pollUntil(grace, nil, func() bool { return len(find()) == 0 }) {
			return
		}
		grace = killTimeout
	}
}

// GroupExited reports whether the child and all processes of its group have exited.
func (c *Child) GroupExited() bool {
	if !c.exited() {
		return false
	}
	if errors.Is(c.Signal(0), os.ErrProcessDone) {
		return true
	}
	if c.reaper.orphans {
		return false
	}
	// Zombies stay in the group until another init reaps them.
	seen := false
	return len(proctable.Select(func(pid int) bool {
		seen = true
		group, err := syscall.Getpgid(pid)
		return err == nil && group == c.pid
	})) == 0 && seen
}

const (
	// killTimeout limits the wait for processes that have received SIGKILL.
	killTimeout = time.Second
	// The interval of await grows from minPollInterval to maxPollInterval.
	minPollInterval = time.Millisecond
	maxPollInterval = 50 * time.Millisecond
)

// pollUntil polls until done returns true, at most for limit. It also polls when wake is closed.
func pollUntil(limit time.Duration, wake <-chan struct{}, done func() bool) (succeeded bool) {
	deadline := time.Now().Add(limit)
	for interval := minPollInterval; !done(); interval = min(2*interval, maxPollInterval) {
		left := time.Until(deadline)
		if left <= 0 {
			return false
		}
		select {
		case <-wake:
			wake, interval = nil, minPollInterval/2
		case <-time.After(min(interval, left)):
		}
	}
	return true
}
