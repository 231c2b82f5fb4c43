package fork

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A job is a background process that a successful script has let go, as in "nohup job >/dev/null &". It runs on without a
// slot, until it ends or the Reaper stops it. A process that keeps the script's stdout open is no job; see leftovers.go.

// jobPollInterval is how often a job is checked for its end, which only its parent learns directly.
const jobPollInterval = 250 * time.Millisecond

// jobCount counts the calls whose process group still has a job.
type jobCount struct {
	mu      sync.Mutex
	running int
}

// inputDeadline returns until when the rest of the input is written after the script has ended.
func (c *call) inputDeadline() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil && c.jobAwaitsInput() {
		return time.Now().Add(bodyDrainTimeout)
	}
	return expiredDeadline
}

// jobAwaitsInput reports whether a process has stdin open while a part of the input is still unwritten. It must not be let go
// then, because it would take the closing of the pipe for the end of the body.
func (c *call) jobAwaitsInput() (awaits bool) {
	if c.stdin == nil {
		return false
	}
	raw, err := c.stdin.SyscallConn()
	if err != nil {
		return false
	}
	_ = raw.Control(func(fd uintptr) { // fails if the input is complete, and the pipe closed
		poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}
		_, _ = unix.Poll(poll, 0)
		awaits = poll[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0
	})
	return awaits
}

// releaseJobs closes the pipes of a successful call, except that stderr is logged for as long as a job has it open.
func (c *call) releaseJobs() {
	if c.h.OnJobs != nil && !c.child.GroupExited() {
		c.h.addJobs(1)
		go func() {
			for !c.child.GroupExited() {
				time.Sleep(jobPollInterval)
			}
			c.h.addJobs(-1)
		}()
	}
	if stderr := c.stderr; stderr != nil && stderr.hasWriters() {
		c.closePipesExceptStderr()
		go func() {
			c.logging.Wait()
			_ = stderr.Close()
		}()
		return
	}
	c.flushStderrLog()
	c.closePipes()
}

func (h *Handler) addJobs(n int) {
	h.jobs.mu.Lock()
	defer h.jobs.mu.Unlock()
	hadAny := h.jobs.running > 0
	h.jobs.running += n
	if hasAny := h.jobs.running > 0; hasAny != hadAny {
		h.OnJobs(hasAny)
	}
}
