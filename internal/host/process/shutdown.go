package process

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// liveChildren returns the children that run, or whose group does.
func (r *Reaper) liveChildren() []*Child {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := slices.Clone(r.orphaned)
	for _, c := range r.children {
		all = append(all, c)
	}
	return all
}

// AnyRunning reports whether a child, a process of its group or a daemon runs.
func (r *Reaper) AnyRunning() bool {
	// A process that forks and exits while /proc is read can hide its child once.
	return slices.ContainsFunc(r.liveChildren(), func(c *Child) bool { return !c.GroupExited() }) ||
		len(r.daemons()) > 0 || len(r.daemons()) > 0
}

// SetStopSignal makes the command of a server get sig in place of SIGTERM.
func (r *Reaper) SetStopSignal(sig syscall.Signal) { r.stopSignal.Store(int32(sig)) }

// StopSignal returns the signal that the command of a server gets.
func (r *Reaper) StopSignal() syscall.Signal {
	return cmp.Or(syscall.Signal(r.stopSignal.Load()), syscall.SIGTERM)
}

// AnyHandlesStopSignal reports whether a process catches a signal of Terminate, or blocks it, as for sigwait or signalfd.
func (r *Reaper) AnyHandlesStopSignal() bool {
	return slices.ContainsFunc(r.Processes(), func(p proctable.Process) bool {
		status := proctable.ReadStatus(p.PID)
		return (status.SignalMask("SigCgt")|status.SignalMask("SigBlk"))&(1<<(r.StopSignal()-1)|1<<(syscall.SIGTERM-1)) != 0
	})
}

// Terminate asks all processes to exit. The command of a server gets the stop signal first; see stopRequest. When it has
// exited, the groups of all children and the daemons get SIGTERM. Call Terminate repeatedly during a stop: it sends
// the signals that have become due, and none twice.
func (r *Reaper) Terminate() {
	if !r.advanceStopRequests() {
		return
	}
	for _, c := range r.liveChildren() {
		c.interrupted.Store(true)
		c.Terminate()
	}
	r.terminateDaemons()
}

// advanceStopRequests advances the stopRequest of each server, and reports whether all are over.
func (r *Reaper) advanceStopRequests() (over bool) {
	over = true
	for _, c := range r.serverChildren() {
		over = c.request.sendDueSignals(c, r.StopSignal()) && over
	}
	return over
}

func (r *Reaper) serverChildren() []*Child {
	return slices.DeleteFunc(r.liveChildren(), func(c *Child) bool { return !c.server })
}

// stopServers takes the stopRequest of each server to its end, by SIGKILL after grace, unless it is aborted. It returns
// the grace of the remaining processes.
func (r *Reaper) stopServers(grace, restGrace time.Duration, aborted func() bool) (left time.Duration, killed bool) {
	deadline := time.Now().Add(grace)
	for _, c := range r.serverChildren() {
		over := func() bool { return aborted() || r.advanceStopRequests() }
		if !pollUntil(time.Until(deadline), c.done, over) && !pollUntil(c.request.extraGrace(), c.done, over) {
			killed = true
			c.request.kill(c)
		}
		left = max(left, time.Until(c.request.endTime().Add(restGrace)))
	}
	return max(left, time.Until(deadline)), killed
}

// Interrupted reports whether Reaper.Terminate has stopped the child.
func (c *Child) Interrupted() bool { return c.interrupted.Load() }

// terminateDaemons sends SIGTERM to the daemons that no other process will stop.
// Call it repeatedly during a stop, because a process can lose its parent at any time.
func (r *Reaper) terminateDaemons() { r.terminateGroups(r.unsupervisedDaemons()) }

// terminateGroups sends SIGTERM to the process groups of daemons. None gets it twice.
func (r *Reaper) terminateGroups(daemons []proctable.Process) {
	r.terminating.Lock()
	defer r.terminating.Unlock()
	own := syscall.Getpgrp()
	for _, p := range daemons {
		target := -p.Group
		if p.Group == own || p.Group <= 1 {
			target = p.PID
		}
		if !r.terminated[target] {
			r.terminated[target] = true
			r.kill(target, syscall.SIGTERM)
		}
	}
}

// Stop calls Terminate, and kills all processes that still run after grace, or when abort is
// closed. The processes that a server's command leaves get SIGTERM only at its end, so they have at least
// restGrace from then on. Filters may take up to killTimeout longer. Stop reports whether grace was too short.
// Denied reports the processes that remain.
func (r *Reaper) Stop(grace, restGrace time.Duration, abort <-chan struct{}) (killed bool) {
	aborted := func() bool {
		select {
		case <-abort:
			return true
		default:
			return false
		}
	}
	r.hasRunApache() // while it runs
	var stopping sync.WaitGroup
	var stubborn atomic.Bool
	grace, serverKilled := r.stopServers(grace, restGrace, aborted)
	if !aborted() {
		r.Terminate()
		for _, c := range r.liveChildren() {
			stopping.Go(func() {
				if c.Stop(grace, max(grace*3/4, killTimeout/2)) {
					stubborn.Store(true)
				}
			})
		}
		killed = !pollUntil(grace, abort, func() bool {
			r.terminateDaemons()
			return aborted() || !r.hasSignalableProcess()
		})
	}
	r.killDaemons()
	pollUntil(killTimeout, abort, func() bool { return aborted() || !r.hasSignalableProcess() })
	for _, c := range r.liveChildren() {
		_ = c.Kill() // fails if the group has exited
	}
	stopping.Wait()
	r.terminating.Lock()
	clear(r.terminated) // the processes of a later Start may get the same IDs
	r.terminating.Unlock()
	return killed || serverKilled || stubborn.Load() && !aborted()
}

// killDaemons repeats SIGKILL until there are none, because they may fork meanwhile.
func (r *Reaper) killDaemons() {
	pollUntil(killTimeout, nil, func() bool {
		killed := slices.DeleteFunc(r.daemons(), func(p proctable.Process) bool { return syscall.Kill(p.PID, syscall.SIGKILL) == syscall.EPERM })
		return len(killed) == 0
	})
}
