package fork

import (
	"cmp"
	"errors"
	"os"
	"sync"
	"time"
)

const (
	// defaultOutputIdleTimeout is how long the response waits for an idle background process that
	// has the output open. More output is likely from a shell, which is between two commands, and from a
	// process that has paused before. They get busyOutputIdleFactor times as long.
	defaultOutputIdleTimeout = time.Second
	busyOutputIdleFactor     = 3
	// checksPerOutputIdleTimeout is how often the output is checked for silence in that time.
	checksPerOutputIdleTimeout = 8
	// minOutputIdleTimeout applies if the deadline is near.
	minOutputIdleTimeout = 40 * time.Millisecond
	// exitWaitTimeout is how long Serve waits for processes that it stops. Most exit at once, and
	// the client's next request should find their slot free.
	exitWaitTimeout = 50 * time.Millisecond
)

// backgroundOutputState is the state of a response whose process has exited, while others have its output open.
type backgroundOutputState struct {
	quietSince time.Time // zero after output has arrived
	wrote      bool      // output has arrived after a silence
	input      uint64    // what the filters had read at the last check
	terminated time.Time // when the background processes got SIGTERM
}

// outputIdleTimeout leaves enough time for a response before the deadline.
func (c *call) outputIdleTimeout(factor time.Duration) time.Duration {
	quiet := factor * cmp.Or(c.h.quietTime, defaultOutputIdleTimeout)
	if left := c.timeLeft(); left > 0 {
		quiet = min(quiet, max(left, minOutputIdleTimeout))
	}
	return quiet
}

// timeLeft is the time until the deadline; 0 if there is none.
func (c *call) timeLeft() time.Duration {
	if c.deadline.IsZero() {
		return 0
	}
	return max(time.Until(c.deadline), 1)
}

// scheduleOutputIdleCheck makes read look at the processes that have the output open.
func (c *call) scheduleOutputIdleCheck() {
	c.stdout.setReadTimeout(c.outputIdleTimeout(1) / checksPerOutputIdleTimeout)
}

// readStdout reads the output until all processes have closed it, or only idle background processes
// have it open.
func (c *call) readStdout(p []byte) (int, error) {
	for {
		n, err := c.stdout.Read(p)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			if !c.leftovers.quietSince.IsZero() {
				c.leftovers.quietSince, c.leftovers.wrote = time.Time{}, true
			}
			return n, err
		}
		if c.stdout.bufferedBytes() == 0 {
			c.checkBackgroundProcesses(time.Now())
		}
		c.scheduleOutputIdleCheck()
	}
}

func (c *call) checkBackgroundProcesses(now time.Time) {
	state, l := &c.leftovers, c.child.RemainingProcesses()
	// A filter such as gzip may write nothing for long while it receives input.
	if state.quietSince.IsZero() || c.job.Paused() || l.Input != state.input && state.terminated.IsZero() {
		state.quietSince, state.input = now, l.Input
	}
	quiet := now.Sub(state.quietSince)
	if quiet < c.outputIdleTimeout(1) {
		return
	}
	switch {
	case !state.terminated.IsZero() && l.Filter:
		if l.Background && now.Sub(state.terminated) >= c.h.KillGrace {
			c.child.KillBackground()
		}
	case l.Busy, (l.Script || state.wrote) && quiet < c.outputIdleTimeout(busyOutputIdleFactor), l.Filter && !l.Background:
	case l.Filter: // it waits for the end of its input, which a background process has open
		c.logIdleBackgroundProcess(quiet)
		state.terminated = now
		c.child.TerminateBackground()
	case c.stdout.bufferedBytes() == 0 && c.stdout.hasWriters():
		c.logIdleBackgroundProcess(quiet)
		c.stdout.endAfterBufferedData()
	}
}

func (c *call) logIdleBackgroundProcess(quiet time.Duration) {
	if c.leftovers.terminated.IsZero() {
		c.h.logf("the handler has exited, and a background process with its stdout has written nothing for %s: "+
			"stopping it, and ending the response; wait for that process, or redirect its output to let it go on", quiet.Round(time.Millisecond))
	}
}

// cleanUp stops the remaining processes, except for the jobs of a successful one, and closes the pipes.
func (c *call) cleanUp(failed bool) {
	succeeded := !failed && c.child.Status().ExitCode() == 0
	switch {
	case succeeded && c.jobAwaitsInput():
		c.h.logf("the handler has exited, and a background process with its stdin has not taken the whole request body: " +
			"stopping the background processes; save the body to a file first, or redirect their input")
		c.stopInSlot(func() { c.stopAllProcesses(false) })
	case succeeded && c.stdout.hasWriters():
		c.stopInSlot(func() {
			c.child.StopStdoutWriters(c.h.KillGrace)
			c.releaseJobs()
		})
	case succeeded:
		c.job.Done()
		c.releaseJobs()
	case c.hasLeftovers(failed):
		c.stopInSlot(func() { c.stopAllProcesses(failed) })
	default:
		c.job.Done()
		c.flushStderrLog()
		c.closePipes()
	}
}

func (c *call) hasLeftovers(failed bool) bool {
	if failed && c.stdout.hasWriters() {
		return true
	}
	hasStderrWriters := c.stderr != nil && c.stderr.hasWriters()
	return hasStderrWriters || !c.child.GroupExited()
}

// stopInSlot calls stop, which must close stdout. If that takes longer than exitWaitTimeout, it continues in the background.
func (c *call) stopInSlot(stop func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer c.job.Done()
		c.job.MarkStopping()
		var discarding sync.WaitGroup
		discarding.Go(c.stdout.discard)
		stop()
		discarding.Wait()
	}()
	select {
	case <-done:
	case <-time.After(exitWaitTimeout):
		c.w.HoldSlotUntil(done)
	}
}

func (c *call) stopAllProcesses(failed bool) {
	defer c.closePipes()
	filterTime := c.h.KillGrace / 2
	if !failed {
		c.child.TerminateBackground()
		if c.stderr != nil && c.stderr.hasWriters() {
			filterTime = max(c.h.KillGrace, c.timeLeft())
		}
	}
	c.child.Stop(c.h.KillGrace, filterTime)
	if stdin := c.stdin; stdin != nil { // a process that may not be signaled must not see an incomplete body end
		c.stdin = nil
		go func() { <-c.child.Done(); _ = stdin.Close() }()
	}
	if failed && c.stdout.hasWriters() {
		c.child.StopDetachedWriters(c.h.KillGrace)
	}
	c.flushStderrLog()
}

// flushStderrLog waits until the standard error that was written so far is in the log.
func (c *call) flushStderrLog() {
	if c.stderr != nil {
		c.stderr.endAfterBufferedData()
		c.logging.Wait()
	}
}
