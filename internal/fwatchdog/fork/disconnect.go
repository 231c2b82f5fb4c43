package fork

import (
	"cmp"
	"context"
	"net/http"
	"time"
)

// A script that is stopped between two steps, such as a debit and its credit, leaves its data broken. So the process of a
// request that may change something runs to its end although its client has left, and its output is dropped. An incomplete
// body still stops it, and so do its time limits.

// defaultMaxUnattendedTime limits a process without a client and without a deadline, which might never end.
const defaultMaxUnattendedTime = 5 * time.Minute

// outlivesClient is false for an asynchronous call: weir leaves only if the call was canceled, or will run again.
func (c *call) outlivesClient() bool {
	switch c.r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return false
	}
	return c.w.AsyncStderr() == nil
}

// continueWithoutClient is called when the client has left or cannot be written to. finish returns the reason, unless the process fails.
func (c *call) continueWithoutClient(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clientErr != nil {
		return
	}
	c.clientErr = reason
	if !c.isFinished() {
		c.goroutines.Go(c.limitUnattendedTime)
	}
}

// limitUnattendedTime applies the limits that the context of the request can no longer signal.
func (c *call) limitUnattendedTime() {
	c.h.addWork(&c.h.work.abandoned, 1)
	defer c.h.addWork(&c.h.work.abandoned, -1)
	limit := cmp.Or(c.h.unattendedTime, defaultMaxUnattendedTime)
	var expired <-chan time.Time
	if c.deadline.IsZero() {
		expired = time.After(limit)
	}
	select {
	case <-c.over:
	case <-c.w.SilenceExceeded():
		c.killIfRunning(context.DeadlineExceeded)
	case <-expired:
		c.h.logf("%.20s %.200s lost its client %s ago, and its process still runs: stopping it. If the work takes that long, set exec_timeout",
			c.r.Method, c.r.URL.EscapedPath(), limit)
		c.killIfRunning(context.Canceled)
	}
}

// dropOutput reads the rest of the output, so that the process neither blocks nor gets SIGPIPE.
func (c *call) dropOutput(buf []byte) {
	for {
		if _, err := c.readStdout(buf); err != nil {
			return
		}
		c.w.RecordProgress()
	}
}
