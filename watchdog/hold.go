package watchdog

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/host/resource"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// A request that has a slot also needs a ticket of the resource guard. It keeps its slot while it is held back.

const (
	// maxHold limits the wait without max_queue. It is enough for the first steps of the guard with slow requests.
	maxHold = 30 * time.Second
	// maxGatewayHold applies to a request that a gateway can send to another pod.
	maxGatewayHold = 5 * time.Second
)

func (w *Watchdog) guardRequest(r *http.Request) resource.Request {
	writes := r.Method != http.MethodGet && r.Method != http.MethodHead && r.Method != http.MethodDelete
	return resource.Request{Path: r.URL.Path, Writes: writes, Queues: w.cfg.MaxQueue > 0}
}

// tryTicket sets ww.ticket if r may start now.
func (w *Watchdog) tryTicket(ww *response, r *http.Request, now time.Time) bool {
	ww.ticket = w.resources.Gate.Try(w.guardRequest(r), now)
	w.resources.LoadChanged()
	return ww.ticket != nil
}

// longestHold returns how long r may wait for a ticket, or 0 if only the deadline of the queue applies.
func (c *Config) longestHold(r *http.Request) time.Duration {
	movable := r.Header[contract.HeaderStartTime] != nil && 0 <= r.ContentLength && r.ContentLength <= contract.StreamWindow
	switch {
	case movable && (c.MaxQueue == 0 || r.Header[contract.HeaderHandBack] != nil):
		return maxGatewayHold
	case c.MaxQueue == 0:
		return maxHold
	}
	return 0
}

// waitForTicket sets ww.ticket. The error is a resource.Shortage, context.Canceled, or the cause of queueContext.
func (w *Watchdog) waitForTicket(ww *response, r *http.Request, deadline time.Time) (err error) {
	deadline = wait.Earlier(deadline, after(time.Now(), w.cfg.longestHold(r)))
	ctx, stop := w.waitContext(r, deadline, nil)
	defer stop()
	defer w.bufferBody(ww, r)()
	ww.ticket, err = w.resources.Gate.Wait(ctx, w.guardRequest(r), w.resources.RequestSample)
	w.resources.LoadChanged()
	switch {
	case errors.Is(r.Context().Err(), context.Canceled) || httpserver.Disconnected(ww):
		return context.Canceled
	case w.queueContext.Err() != nil:
		return context.Cause(w.queueContext)
	}
	return err
}

// takeTicket removes the ticket from w. The caller must pass it to resources.leave.
func (w *response) takeTicket() (t *resource.Ticket) {
	t, w.ticket = w.ticket, nil
	return t
}

// noteAnswer is called when the handler begins its response. endless is true for a subscription or an upgrade.
func (w *Watchdog) noteAnswer(ww *response, endless bool) {
	if ww.ticket != nil { // probes have none
		// In the fork modes, a stream has a process of its own.
		ww.ticket.Responding(endless && !w.cfg.forks())
	}
}
