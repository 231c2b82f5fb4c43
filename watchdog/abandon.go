package watchdog

import (
	"cmp"
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/proxy"
)

// Mode http: a handler may work on after the client has left or timed out. Such a request is followed until the handler
// answers or closes. With max_inflight it keeps its slot meanwhile, and otherwise only the resource guard counts it.

const (
	// abandonedFactor is how many times its time limit an abandoned request is followed. That outlasts a job that
	// is merely too slow, and still frees the slot of one that will never be answered.
	abandonedFactor = 10
	// maxSlotless is how many requests are followed without a slot. Each needs a file descriptor.
	maxSlotless = 64
	// cancelTime is how long a 504 waits for the handler to cancel, so that the client's next request finds the slot free.
	cancelTime = 50 * time.Millisecond
	// reactionTime is how long an answer counts as a reaction to the disconnect, and not as the end of slow work.
	reactionTime = 250 * time.Millisecond
)

// abandonedWork follows the abandoned requests of a Watchdog.
type abandonedWork struct {
	w        *Watchdog
	limit    time.Duration
	slotless atomic.Int32
}

func (w *Watchdog) newAbandonedWork() *abandonedWork {
	timeout := cmp.Or(w.timeouts.exec, w.cfg.WriteTimeout)
	return &abandonedWork{w: w, limit: abandonedFactor * min(timeout, maxDuration/abandonedFactor)}
}

// Follow implements proxy.Follower.
func (b *abandonedWork) Follow(rw http.ResponseWriter, r *http.Request, a *proxy.Abandoned) {
	c := clockOf(rw)
	if c == nil || !c.response.isLoad() { // ready_path has no clock
		a.Drop()
		return
	}
	r, a.Cause = r.Clone(context.Background()), c.explain(a.Cause)
	start := c.response.ticket.Start
	if b.w.cfg.MaxInflight > 0 {
		b.followInSlot(rw, r, a, start)
		return
	}
	if b.slotless.Add(1) > maxSlotless {
		b.slotless.Add(-1)
		a.Drop()
		return
	}
	ended := b.w.admission.Detach(&c.response.ticket)
	go func() {
		b.wait(r, a, start)
		b.slotless.Add(-1)
		ended()
	}()
}

// followInSlot keeps the slot of a request, which keeps the handler awake.
func (b *abandonedWork) followInSlot(rw http.ResponseWriter, r *http.Request, a *proxy.Abandoned, start time.Time) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.wait(r, a, start)
	}()
	httpserver.WillBlock(rw)
	select {
	case <-done:
	case <-time.After(cancelTime):
		holdSlot(rw, done) // rw is not recycled, because the proxy has watched the context of its request
	}
}

// wait waits for the end of a request that reached the handler at start. Its cause is the limit that it has exceeded,
// context.Canceled if its client has left, or a *requestbody.Error.
func (b *abandonedWork) wait(r *http.Request, a *proxy.Abandoned, start time.Time) {
	// Clients of a hung handler may all leave before its time limit.
	if t := &b.w.timeouts; !isOwnTimeout(a.Cause) {
		if timeout := cmp.Or(t.exec, t.write, t.silence.value); timeout > 0 {
			overdue := time.AfterFunc(max(reactionTime, timeout-time.Since(start)), b.w.unanswered.add)
			defer overdue.Stop()
		}
	}
	b.w.unanswered.open.Add(1)
	defer b.w.unanswered.open.Add(-1)
	abandoned := time.Now()
	switch how := a.Wait(b.limit); {
	case how == proxy.Answered && time.Since(abandoned) > reactionTime:
		b.w.unanswered.reset()
	case how == proxy.Overdue && b.w.cfg.MaxInflight > 0:
		b.w.log.warnf("%.20s %.200s was abandoned %s ago (%v), and the handler has not answered: freeing its slot. If the work takes that long, raise exec_timeout",
			r.Method, r.URL.EscapedPath(), b.limit, a.Cause)
	}
}
