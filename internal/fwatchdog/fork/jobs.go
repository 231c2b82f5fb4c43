package fork

import (
	"sync"
	"time"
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
