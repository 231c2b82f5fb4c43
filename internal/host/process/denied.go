package process

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Without CAP_KILL, even root may not signal the processes of another user. Nothing waits for such a process.

// isSignalDenied reports whether kill(2) may not signal target: a process, or all processes of a group.
func isSignalDenied(target int) bool {
	return errors.Is(translateKillError(syscall.Kill(target, 0)), syscall.EPERM)
}

func signalDeniedError(pid int) error {
	return fmt.Errorf("not permitted to signal the handler (process or group %d), which runs as another user, so it continues to run: "+
		"add the capability CAP_KILL (--cap-add KILL), or run fwatchdog as that user", pid)
}

// checkSignalPermission returns an error if a process of the child's group may not be signaled. kill(2) hides that if another one may be.
func (c *Child) checkSignalPermission() error {
	err := c.Signal(0)
	if errors.Is(err, syscall.EPERM) {
		return signalDeniedError(c.pid)
	}
	if err == nil {
		for _, p := range proctable.SelectOwnDescendants(func(pid int) bool {
			group, err := syscall.Getpgid(pid)
			return err == nil && group == c.pid && isSignalDenied(pid)
		}) {
			return signalDeniedError(p.PID)
		}
	}
	return nil
}

// CheckSignalPermission returns an error that names the remedy if a process runs that Stop cannot end.
func (r *Reaper) CheckSignalPermission() error {
	for _, c := range r.liveChildren() {
		if err := c.checkSignalPermission(); err != nil {
			return err
		}
	}
	for _, p := range r.daemons() {
		if isSignalDenied(p.PID) {
			return signalDeniedError(p.PID)
		}
	}
	return nil
}

// hasSignalableProcess is AnyRunning for the processes that may be signaled.
func (r *Reaper) hasSignalableProcess() bool {
	daemon := func() bool {
		return slices.ContainsFunc(r.daemons(), func(p proctable.Process) bool { return !isSignalDenied(p.PID) })
	}
	return slices.ContainsFunc(r.liveChildren(), func(c *Child) bool { return !c.isUnsignalable() }) || daemon() || daemon()
}

// isUnsignalable reports whether the child's group has no process left that may be signaled.
func (c *Child) isUnsignalable() bool {
	return c.GroupExited() || errors.Is(c.Signal(0), syscall.EPERM)
}

// reportDenied passes err to OnDenied, unless it is nil.
func (r *Reaper) reportDenied(sig os.Signal, err error) {
	if err != nil && r.OnDenied != nil {
		r.OnDenied(sig, err)
	}
}

// kill is kill(2) with a report.
func (r *Reaper) kill(target int, sig syscall.Signal) {
	if errors.Is(translateKillError(syscall.Kill(target, sig)), syscall.EPERM) {
		r.reportDenied(sig, signalDeniedError(max(target, -target)))
	}
}
