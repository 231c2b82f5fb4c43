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

// workCount counts the work that outlives its request.
type workCount struct {
	mu        sync.Mutex
	jobs      int // calls whose process group still has a job
	abandoned int // scripts that run on without their client; see disconnect.go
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
	if c.h.OnWork != nil && !c.child.GroupExited() {
		c.h.addWork(&c.h.work.jobs, 1)
		go func() {
			for !c.child.GroupExited() {
				time.Sleep(jobPollInterval)
			}
			c.h.addWork(&c.h.work.jobs, -1)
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

// addWork adds n, which is 1 or -1, to a count of h.work.
func (h *Handler) addWork(count *int, n int) {
	h.work.mu.Lock()
	defer h.work.mu.Unlock()
	hadAny := *count > 0
	*count += n
	if hasAny := *count > 0; hasAny != hadAny && h.OnWork != nil {
		h.OnWork(h.work.jobs > 0, h.work.abandoned > 0)
	}
}
