package call

import (
	"context"
	"fmt"
	"net/http"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/stream"
)

// Mode is the kind of a Runner. Time limits and error responses depend on it.
type Mode int

const (
	ModeInProcess Mode = iota // an http.Handler of this program, or static files
	ModeProxy                 // a server
	ModeFork                  // a process for each request
	ModeClassic               // ModeFork with the error responses of classic-watchdog
)

// Chain is the http.Handler for the requests of one handler. Set its fields before the first request; all
// functions are required.
type Chain struct {
	Classifier admission.Classifier
	Admission  *admission.Controller
	Timeouts   Timeouts
	Mode       Mode
	Run        Runner
	// ContentType is that of all responses in ModeFork and ModeClassic.
	ContentType string
	// WatchUploads tells a stalled upload from a hung handler, for Unanswered, even without a limit on silence.
	WatchUploads bool
	// IsReplica means that a weir on this machine sends the requests.
	IsReplica bool

	// While Draining returns true, connections are closed after their response.
	Draining func() bool
	// Rejected is called with the contract.HeaderReject of each rejected request that is load.
	Rejected func(reason string)
	// Done is called at the end of each request. It must not keep the Call.
	Done   func(*Call)
	Errorf func(format string, args ...any)

	// Failure returns why the handler cannot start again, or nil. The field may be nil.
	Failure func() error
	// Responds is called when the handler begins a response. The field may be nil.
	Responds func(r *http.Request, status int)

	// The Chain counts these for the drain and the liveness probe.
	Streams    stream.Counter // has GETs only in a replica, because no other stop tells them from other requests
	AsyncCalls AsyncCalls
	Unanswered Unanswered
	// Abandoned counts the requests that have timed out or lost their client, and still have a slot of max_inflight.
	Abandoned atomic.Int64
	// AbandonedCompleted counts the abandoned requests that a server has answered later, with a status below 500.
	AbandonedCompleted atomic.Int64
	// Upgraded counts the open WebSockets and other upgraded connections.
	Upgraded atomic.Int64

	authenticated http.Handler     // nil without SetAuthMiddleware
	closes        closeRateLimiter // of askClientToReconnect
	calls         sync.Pool        // in ModeProxy
}

// SetAuthMiddleware puts a middleware before the admission. The middleware must pass its ResponseWriter on unchanged.
func (ch *Chain) SetAuthMiddleware(middleware func(next http.Handler) (http.Handler, error)) (err error) {
	ch.authenticated, err = middleware(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		c := rw.(*Call)
		c.Request, c.Ticket.Arrival = r, time.Now() // the middleware may have fetched keys
		c.admit()
	}))
	return err
}

// ServeHTTP is the step observe.
func (ch *Chain) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	c, _ := ch.calls.Get().(*Call)
	if c == nil {
		c = new(Call)
	}
	c.ResponseWriter, c.Request, c.chain, c.Arrival = rw, r, ch, time.Now()
	c.Ticket.Class, c.Ticket.Arrival = ch.Classifier.Classify(r), c.Arrival
	c.fromMonitor = c.Ticket.Class == admission.ClassProbe
	if c.fromMonitor {
		delete(r.Header, contract.HeaderHealthCheck) // the handler might pass it on to other functions
	}
	c.addCallerAddress()
	if ch.IsReplica {
		c.takeVisitorAddress()
	}
	defer c.finish()
	if ch.authenticated != nil {
		httpserver.MarkBlocking(c) // the middleware computes for long, and its log is not buffered
		ch.authenticated.ServeHTTP(c, r)
	} else {
		c.admit()
	}
}

// finish recovers a panic, reports the end of the request, and aborts an incomplete response. It must be deferred.
func (c *Call) finish() {
	panicked, ch := recover(), c.chain
	if panicked != nil && panicked != http.ErrAbortHandler {
		c.Reason = fmt.Sprintf("panic: %v", panicked)
		ch.Errorf("panic serving %s %.200s: %v\n%s", c.Request.Method, mask.Secrets(c.Request.RequestURI), panicked, debug.Stack())
	}
	switch {
	case c.aborted:
	case panicked != nil: // also after a header, because the response is incomplete
		c.Status = http.StatusInternalServerError
	case c.Status == 0:
		c.Status = http.StatusOK // the server sends 200 if the handler writes nothing
	}
	if c.End.IsZero() {
		c.End = time.Now()
	}
	ch.Done(c)
	if panicked != nil && !c.endAbortedGRPCCall() {
		panic(http.ErrAbortHandler)
	}
	// The other modes give the request to a user's handler, or to goroutines that can outlive the request.
	if ch.Mode == ModeProxy && httpserver.AllowRequestReuse(c.ResponseWriter) {
		*c = Call{}
		ch.calls.Put(c)
	}
}

// admit passes the request to the handler, or fails before the handler has received any part of the request.
func (c *Call) admit() {
	defer c.releaseSlot()
	err := c.chain.Admission.Admit(&c.Ticket, c, c.Request)
	for err == nil && c.invoke() {
		err = c.chain.Admission.Readmit(&c.Ticket, c)
	}
	if rejection, ok := err.(*admission.Rejection); ok {
		if rejection.Reason != contract.RejectInflight { // its status says it all
			c.Reason = rejection.Text
		}
		c.reject(rejection.Status, rejection.Reason, rejection.Text+"\n")
	} else if err == admission.ErrAsleep {
		c.respondToProbe()
	} else if err != nil {
		c.fail(err)
	}
}

// releaseSlot frees the slot as soon as the work of the request has ended.
func (c *Call) releaseSlot() {
	if c.upgraded {
		c.chain.Upgraded.Add(-1)
	}
	c.Ticket.Failed = c.Status >= http.StatusInternalServerError && !c.rejected
	if c.lingering == nil {
		c.chain.Streams.Set(&c.kind, stream.Ordinary)
		c.End = c.chain.Admission.Release(&c.Ticket)
		return
	}
	var abandoned int64
	if c.hasInflightSlot() && (c.holdLimit > 0 || c.Ticket.TimedOut || c.Status == contract.StatusClientClosed) {
		abandoned = 1
	}
	c.chain.Abandoned.Add(abandoned)
	go func() {
		<-c.lingering
		c.chain.Abandoned.Add(-abandoned)
		c.chain.Streams.Set(&c.kind, stream.Ordinary)
		c.chain.Admission.Release(&c.Ticket)
	}()
}

// invoke runs an admitted request within its time limits. repeat means that the request must be admitted and sent again.
func (c *Call) invoke() (repeat bool) {
	if c.chain.IsReplica && c.Request.Method == http.MethodGet {
		c.chain.Streams.Set(&c.kind, stream.GET)
	}
	c.beginAwaited()
	defer c.endAwaited()
	if c.Ticket.AsyncTime > 0 {
		c.report = newFailureReport(c.chain, c.Request)
		c.chain.AsyncCalls.begin(c.Request)
		defer c.chain.AsyncCalls.end()
	}
	c.startClock()
	defer c.clock.stop()
	c.fromHandler = true
	err := c.chain.Run(c)
	c.fromHandler = false
	if err == nil && c.writeTimedOut { // mode ModeInProcess does not return the errors of writes
		err = context.DeadlineExceeded
	}
	if err == handler.ErrRetryAfterRestart {
		c.clock.request.Body = c.Request.Body // the proxy may have put the body back into the clock's copy of the request
		return true
	}
	if err != nil {
		c.fail(c.clock.timeoutCause(err))
	} else if c.hasInflightSlot() {
		c.chain.Unanswered.Reset()
	}
	return false
}

// ServeReadinessCheck gives r straight to the Runner, for a readiness check. Only the context of r limits its time.
func (ch *Chain) ServeReadinessCheck(rw http.ResponseWriter, r *http.Request) error {
	return ch.Run(&Call{ResponseWriter: rw, Request: r, chain: ch})
}
