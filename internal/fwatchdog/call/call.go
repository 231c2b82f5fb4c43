// Package call takes a request through fwatchdog. A Call is one request, and a Chain has its steps:
//
//	observe       classifies the request, adds the caller's address, recovers panics, and reports the end
//	authenticate  the middleware of Chain.SetAuthMiddleware, if there is one
//	admit         lets package admission decide when the request starts
//	invoke        starts the clock, and calls the Runner of the mode
//	fail          converts each error of the last two steps into a response
package call

import (
	"net/http"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/http/stream"
)

// A Call is one request with all its state. It is also the request's ResponseWriter: see response.go.
type Call struct {
	http.ResponseWriter
	Request *http.Request
	Ticket  admission.Ticket

	// These fields are for the log and the metrics. They are complete when Chain.Done is called.
	Arrival, End time.Time
	Status       int    // 0 until a response has begun
	Bytes        int64  // of the response's body
	Reason       string // explains Status

	chain *Chain
	clock *timeoutClock // nil unless the request is in the step invoke
	progressTracker

	// fromHandler is true while the handler writes the response.
	fromHandler bool
	// fromMonitor is true for a health check or scrape, even if it has to use an ordinary slot.
	fromMonitor bool
	// caller is the value of the request header that addCallerAddress sets.
	caller [1]string
	// lingering, if set, is closed when the work of the request has ended.
	lingering <-chan struct{}
	// holdLimit is how long an abandoned request may linger in ModeProxy, and otherwise 0.
	holdLimit time.Duration
	// marksBefore is Departures.marks at the start of an awaited request.
	marksBefore int
	// kind is how the request counts in Chain.Streams.
	kind stream.Kind

	eventStream   bool
	upgraded      bool // it counts in Chain.Upgraded
	awaited       bool // it counts in Departures.awaited
	writeTimedOut bool
	rejected      bool // the handler has not received the request
	aborted       bool // Status is that of the error, and not the one that the client has received
	// report is nil except for an asynchronous call with its own process.
	report *failureReport
}

// A Runner passes an admitted request to the handler, and writes the response. It ends at the deadlines of the Call, and
// with the context of the request. Its errors are those of the packages fork, handler and proxy.
type Runner func(*Call) error

// hasInflightSlot reports whether the request has a slot of max_inflight.
func (c *Call) hasInflightSlot() bool { return c.Ticket.Class == admission.ClassRegular }

// deadlines returns the deadlines for a Runner; zero means none. Only exec applies to event streams.
func (c *Call) deadlines() (exec, write time.Time) {
	if c.clock == nil { // see Chain.ServeReadinessCheck
		deadline, _ := c.Request.Context().Deadline()
		return deadline, deadline
	}
	return c.clock.exec, c.clock.write
}

// HoldSlotUntil keeps the slot until done is closed, because the work of the request outlasts its response.
func (c *Call) HoldSlotUntil(done <-chan struct{}) { c.lingering = done }

// RecordStartWait records the time in which the request was repeated, because the handler was loading.
func (c *Call) RecordStartWait(d time.Duration) {
	c.chain.Admission.AddWait(&c.Ticket, admission.CauseStart, d)
}
