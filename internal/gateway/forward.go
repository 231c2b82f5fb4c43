package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/fleet"
	"github.com/weir-run/weir/internal/grpccall"
	"github.com/weir-run/weir/internal/httpserver"
	"github.com/weir-run/weir/internal/proxy"
	"github.com/weir-run/weir/internal/requestbody"
)

const (
	// statusClientClosed is nginx's status for a client that closed the
	// connection. It appears in metrics and logs only.
	statusClientClosed = 499
	// maxLoggedPath limits the path in a log line.
	maxLoggedPath = 256
)

// errorResponse is a response of the gateway itself, in place of the function's.
type errorResponse struct {
	status int
	// reason is a metric label, text the response body.
	reason, text string
	// retryAfter is in seconds; 0 sends no Retry-After.
	retryAfter int
}

func (r *errorResponse) Error() string { return r.text }

// Retry-After of rejected requests, in seconds: slots become free soon, but a pod takes
// longer to start.
const (
	retryAfterFull  = 1
	retryAfterStart = 5
)

// invocation is one request to a function, from routing to the end of the
// response.
type invocation struct {
	g          *Gateway
	dispatcher *dispatcher
	entry      *fleet.Entry
	w          http.ResponseWriter
	r          *http.Request
	request    *proxy.Request
	waiter     waiter
	// trace has the span of the request. It is nil if tracing is off.
	trace context.Context

	callID, startTime string // values of X-Call-Id and X-Start-Time
	start             time.Time
	headerValues      [4]string // memory for the header values, so that setRequestHeaders allocates less

	// viaService: the client has connected to the function's own Service.
	viaService bool

	// status is the status code of the response, 0 until it is known.
	status int
	// rejectReason is why the last pod rejected the request.
	rejectReason string
	// interrupted: the last pod's fwatchdog reported that the handler exited while it
	// handled the request, which can be sent to another pod.
	interrupted bool
	// attempts counts the attempts that reached a pod, including the current one.
	attempts int
	// retried: the request was sent again although a handler may have received it.
	retried bool
	waited  time.Duration

	// The fields below are for Deliver.

	// errorResponse is the response if the gateway itself created it.
	errorResponse *errorResponse
	// rejectionForwarded: the response is that of a fwatchdog that rejected the request.
	rejectionForwarded bool
	// podWasFull: a pod rejected an attempt because it was full.
	podWasFull bool
	// maybeHandled: the last attempt failed after a handler may have received it.
	maybeHandled bool
	// attemptTime is how long the last attempt took.
	attemptTime time.Duration
}

// serve forwards a request to a function and writes the response. path is the
// raw path and query that the function gets. It panics with
// http.ErrAbortHandler to close the client's connection before the response is complete.
func (g *Gateway) serve(w http.ResponseWriter, r *http.Request, e *fleet.Entry, path string) {
	g.newInvocation(w, r, e, path).serve()
}

func (g *Gateway) newInvocation(w http.ResponseWriter, r *http.Request, e *fleet.Entry, path string) *invocation {
	inv := &invocation{g: g, dispatcher: g.dispatcher(e), entry: e, w: w, r: r, start: time.Now()}
	inv.startTime = strconv.FormatInt(inv.start.UnixNano(), 10)
	inv.request = proxy.NewRequest(w, r)
	inv.request.Path, inv.request.MaxBody = path, g.cfg.MaxBody
	inv.request.AcceptResponse, inv.request.ModifyResponse = inv.acceptResponse, inv.modifyResponse
	inv.request.OnBuffer = inv.dispatcher.reserveBuffer
	return inv
}

func (inv *invocation) serve() {
	inv.startTrace()
	defer inv.finish()
	if inv.callID = clientCallID(inv.r); inv.callID == "" {
		inv.callID = newCallID()
	}
	if err := inv.awaitEndpoint(); err != nil {
		inv.fail(err)
		return
	}
	inv.forward()
}

// awaitEndpoint waits for the first endpoint. The request counts when its body has arrived,
// and a body that fits into memory is read before it gets a slot. So a slow client neither
// occupies a slot nor scales the function up.
func (inv *invocation) awaitEndpoint() error {
	if err := httpserver.AwaitBody(inv.w); err != nil {
		return requestbody.ConvertReadError(inv.r, err)
	}
	d := inv.dispatcher
	// The body of an asynchronous call is in memory already.
	bodyRead := inv.waiter.async || inv.r.ContentLength == 0 || inv.r.Body == nil || inv.r.Body == http.NoBody
	err := d.startRequest(&inv.waiter, bodyRead)
	if d.shouldWakeDependencies(inv.entry, inv.start) {
		inv.g.wakeDependencies(d, inv.entry, inv.start)
	}
	if err != nil || inv.waiter.endpoint != nil {
		return err
	}
	if err := inv.request.BufferBody(inv.waiter.deadline); err != nil {
		d.cancel(&inv.waiter)
		return err
	}
	err = inv.waitForSlot()
	inv.waited = time.Since(inv.start)
	return err
}

// forward sends the request to one endpoint after the other, until one responds
// or tryAgain gives up.
func (inv *invocation) forward() {
	for {
		if inv.waiter.to == nil { // the pod has no valid address
			inv.dispatcher.release(&inv.waiter, resultUnreachable)
			if err := inv.nextEndpoint(causeUnreachable); err != nil {
				inv.fail(err)
				return
			}
			continue
		}
		inv.prepareAttempt()
		err := inv.attempt()
		if err == nil {
			if inv.status == 0 {
				inv.status = http.StatusSwitchingProtocols
			}
			return
		}
		var failed *proxy.AttemptError
		if !errors.As(err, &failed) {
			inv.fail(err)
			return
		}
		if !inv.tryAgain(failed) {
			return
		}
	}
}

// prepareAttempt sets what differs between attempts.
func (inv *invocation) prepareAttempt() {
	status, own := inv.waiter.pod.Status(), inv.waiter.port == 0
	inv.request.Watchdog, inv.request.MaybeWatchdog = own && status.Kind == fleet.Watchdog, own && status.Assumed
	if inv.request.Header == nil {
		inv.setRequestHeaders()
	}
	inv.setAsyncTime()
	if inv.attempts > 0 {
		inv.request.Header[contract.HeaderAttempt] = []string{strconv.Itoa(inv.attempts + 1)}
	}
}

// attempt sends the request to the endpoint. The slot is released in a defer,
// because a ResponseWriter may panic.
func (inv *invocation) attempt() (err error) {
	result, start := resultHandled, time.Now()
	inv.attempts++
	inv.maybeHandled = true
	endAttempt := inv.traceAttempt()
	defer func() {
		inv.attemptTime = time.Since(start)
		inv.dispatcher.release(&inv.waiter, result)
		endAttempt(err)
	}()
	inv.request.HTTP2 = inv.mayUseHTTP2()
	err = inv.request.SendTo(inv.waiter.to.proxy)
	inv.maybeHandled = false
	var failed *proxy.AttemptError
	if errors.As(err, &failed) {
		result, inv.maybeHandled = inv.resultOf(failed), maybeHandled(failed)
		if failed.Stage == proxy.NotSent {
			inv.attempts--
		}
	}
	return err
}

// resultOf returns what a failed attempt shows about the pod.
func (inv *invocation) resultOf(err *proxy.AttemptError) attemptResult {
	switch err.Stage {
	case proxy.NotSent:
		if err.NoLocalResources() || inv.waiter.port != 0 { // the function's own port may be open
			return resultNotSent
		}
		return resultUnreachable
	case proxy.Rejected:
		if inv.interrupted {
			return resultBroken
		}
		switch inv.rejectReason {
		case contract.RejectDraining:
			return resultDraining
		case contract.RejectHandler:
			return resultUnreachable
		}
		return resultRejected
	case proxy.Sent:
		return resultBroken
	case proxy.Responding:
		if errors.Is(err.Err, context.Canceled) {
			return resultHandled
		}
		return resultBroken
	}
	return resultHandled
}

// acceptResponse returns false for the response of a fwatchdog that rejected the
// request. The client does not get it.
func (inv *invocation) acceptResponse(_ int, h proxy.ResponseHeader) bool {
	if inv.waiter.coldStart {
		inv.waiter.coldStart = false
		inv.dispatcher.observeFirstResponse()
	}
	if !inv.request.Watchdog && !inv.request.MaybeWatchdog {
		return true
	}
	inv.rejectReason = h.Get(contract.HeaderReject)
	inv.interrupted = h.Get(contract.HeaderInterrupted) != "" && !inv.waiter.async && !inv.retried && proxy.Idempotent(inv.r.Method)
	return inv.rejectReason == "" && !inv.interrupted
}

// modifyResponse is called before the head of a response goes to the client.
func (inv *invocation) modifyResponse(status int, h http.Header) {
	inv.status = countedStatus(status, h)
	inv.setResponseHeaders(h)
}

var closeValue = []string{"close"}

func (inv *invocation) setResponseHeaders(h http.Header) {
	h[contract.HeaderCallID] = []string{inv.callID}
	h[headerStartTime] = []string{inv.startTime}
	if !inv.viaService { // the pods would not add these either
		inv.g.setFunctionCORSHeaders(inv.entry, h, inv.r)
	}
	// During a shutdown, the client might otherwise send its next request while the server closes
	// the connection. A client of the function's Service reaches a pod with its next connection.
	if inv.status != http.StatusSwitchingProtocols && (inv.g.Draining() || inv.viaService && hasReadyPod(inv.entry)) {
		h["Connection"] = closeValue
	}
}

// tryAgain decides whether a request is sent again after a failed attempt, and
// waits for the next endpoint if so. Otherwise it ends the request.
func (inv *invocation) tryAgain(failed *proxy.AttemptError) bool {
	switch failed.Stage {
	case proxy.NotSent:
		if failed.NoLocalResources() {
			inv.fail(&errorResponse{http.StatusServiceUnavailable, "resources", "weir has no file descriptors or ports left", retryAfterStart})
			return false
		}
		if failed.Final {
			inv.writeError(&errorResponse{http.StatusBadGateway, reasonConnectionLost, fmt.Sprintf("function %s: the pod cannot be reached, and weir no longer has the whole request body; send the request again", inv.dispatcher.ref), 0})
			return false
		}
		if inv.waiter.port != 0 {
			if err := inv.waiter.awaitPort(inv.r.Context()); err != nil {
				inv.fail(err)
				return false
			}
		}
		if err := inv.nextEndpoint(causeUnreachable); err != nil {
			inv.fail(err)
			return false
		}
		return true
	case proxy.Rejected:
		if inv.interrupted {
			if !failed.Final && inv.dispatcher.spendRetry() && inv.switchPod() {
				return true
			}
			inv.request.WriteResponse(failed.Response)
			return false
		}
		inv.dispatcher.count(inv.g.metrics.podRejections, knownReason(inv.rejectReason))
		if s := failed.Response.Status; s == http.StatusTooManyRequests || s == http.StatusServiceUnavailable {
			inv.podWasFull = true
		}
		if failed.Final {
			inv.forwardRejection(failed)
			return false
		}
		err := inv.nextEndpoint(causeRejected)
		switch {
		case err == nil:
			return true
		case inv.rejectReason == contract.RejectHandler:
			// That pod no longer exists, so its response does not help the client.
			// The error says why no other pod accepted the request.
			inv.fail(err)
		default:
			inv.forwardRejection(failed)
		}
		return false
	case proxy.Sent:
		return inv.retry(failed)
	case proxy.Responding:
		if errors.Is(failed.Err, context.Canceled) {
			inv.status = statusClientClosed
		}
		inv.traceAbort(failed)
		if inv.status != statusClientClosed && grpccall.Is(inv.r) {
			grpccall.Interrupt(inv.w, brokenStatus(failed), fmt.Sprintf("function %s: the connection to the pod broke during the response", inv.dispatcher.ref))
			return false
		}
		// Half a response must not look complete.
		panic(http.ErrAbortHandler)
	}
	inv.fail(failed)
	return false
}

// The label cause of retries: why the last attempt failed.
const (
	causeUnreachable    = "unreachable"
	causeRejected       = "refused" // by the pod's fwatchdog
	causeConnectionLost = "cut"
)

// nextEndpoint waits for another endpoint after a failed attempt.
func (inv *invocation) nextEndpoint(cause string) error {
	if err := inv.waitForSlot(); err != nil {
		return err
	}
	inv.dispatcher.count(inv.g.metrics.retries, cause)
	return nil
}

// forwardRejection sends the client the response of the pod that rejected the last
// attempt.
func (inv *invocation) forwardRejection(failed *proxy.AttemptError) {
	if inv.r.Context().Err() != nil {
		inv.abort()
	}
	inv.rejectionForwarded = true
	inv.request.WriteResponse(failed.Response)
}

// retry sends a request once more after an attempt that a handler may have received, if
// the request is idempotent, there is another pod, and the function's retry budget allows.
// Otherwise it ends the request and returns false.
func (inv *invocation) retry(failed *proxy.AttemptError) bool {
	reason := ""
	switch {
	case inv.waiter.async:
		reason = "this counts as one attempt" // the queue retries
	case failed.Final:
		reason = "the request cannot be sent again"
	case !proxy.Idempotent(inv.r.Method):
		reason = "a " + inv.r.Method + " is not retried, because it may have had an effect"
	case inv.retried || failed.Repeated:
		reason = "2 attempts failed" // the request may be the cause
	case !inv.dispatcher.spendRetry():
		reason = "too many requests are being retried already"
	case !inv.switchPod():
		reason = "no other pod is free"
	default:
		return true
	}
	inv.writeError(&errorResponse{brokenStatus(failed), reasonConnectionLost, fmt.Sprintf("function %s: the connection to the pod broke before the response; %s", inv.dispatcher.ref, reason), 0})
	return false
}

// brokenStatus is the status for an attempt that got no complete response.
func brokenStatus(failed *proxy.AttemptError) int {
	if errors.Is(failed.Err, context.DeadlineExceeded) {
		return http.StatusGatewayTimeout
	}
	return http.StatusBadGateway
}

// switchInterval is how often switchPod looks for a free slot.
const switchInterval = 10 * time.Millisecond

// switchPod waits for a free slot in another pod than the last one. It returns false if the
// function has no other pod, or if there is no free slot within HoldTime.
func (inv *invocation) switchPod() bool {
	for !inv.dispatcher.assignOther(&inv.waiter) {
		e := inv.dispatcher.entry.Load()
		if max(len(e.Pods()), e.Function().Replicas) < 2 || time.Now().After(inv.waiter.deadline) {
			return false
		}
		select {
		case <-inv.r.Context().Done():
			return false
		case <-time.After(switchInterval):
		}
	}
	inv.retried = true
	inv.dispatcher.count(inv.g.metrics.retries, causeConnectionLost)
	return true
}

// fail ends the request with the response for an error of the gateway, or of the
// client's body.
func (inv *invocation) fail(err error) {
	var own *errorResponse
	var body *requestbody.Error
	switch {
	case errors.As(err, &own):
		inv.writeError(own)
	case errors.Is(err, requestbody.ErrTooLarge):
		inv.writeError(&errorResponse{http.StatusRequestEntityTooLarge, "body", fmt.Sprintf("the request body exceeds %d bytes (WEIR_MAX_BODY)", inv.g.cfg.MaxBody), 0})
	case errors.As(err, &body):
		inv.writeError(bodyError(inv.w, body))
	case errors.Is(err, context.Canceled), inv.r.Context().Err() != nil:
		inv.abort()
	default:
		inv.g.cfg.Log.Error("request failed", "function", inv.dispatcher.ref.String(), "call_id", inv.callID, "error", err)
		inv.writeError(&errorResponse{http.StatusBadGateway, "other", "function " + inv.dispatcher.ref.String() + ": the request failed; see weir's log", 0})
	}
}

// abort ends a request whose client disconnected. It panics, so that net/http closes
// the connection. If the client has closed only its sending side, which looks the same,
// it would otherwise get an empty 200.
func (inv *invocation) abort() {
	inv.status = statusClientClosed
	panic(http.ErrAbortHandler)
}

func (inv *invocation) writeError(e *errorResponse) {
	inv.status, inv.errorResponse = e.status, e
	inv.dispatcher.count(inv.g.metrics.errors, e.reason)
	if e.status == http.StatusServiceUnavailable && e != errShuttingDown {
		inv.dispatcher.logError(e)
	}
	h := inv.w.Header()
	inv.setResponseHeaders(h)
	if e.retryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(e.retryAfter))
	}
	if grpccall.Is(inv.r) {
		grpccall.Respond(inv.w, e.status, e.text)
		return
	}
	http.Error(inv.w, e.text, e.status)
}

// finish counts and logs the request, and releases its buffers.
func (inv *invocation) finish() {
	inv.request.Close()
	duration := time.Since(inv.start)
	status := inv.status
	if status == 0 { // the ResponseWriter panicked before there was a response
		status = statusClientClosed
	}
	if !inv.waiter.async && (inv.rejectionForwarded || inv.errorResponse != nil && status == http.StatusServiceUnavailable) {
		inv.dispatcher.rejected.Add(1)
	}
	inv.dispatcher.finishRequest(status, duration)
	inv.endTrace(status)
	inv.log(status, duration)
}

func (inv *invocation) log(status int, duration time.Duration) {
	log, level := inv.g.cfg.Log, inv.g.cfg.AccessLevel
	if !log.Enabled(context.Background(), level) {
		return
	}
	path, _, _ := strings.Cut(inv.r.RequestURI, "?") // the query may contain secrets
	if len(path) > maxLoggedPath {
		path = path[:maxLoggedPath] + "…"
	}
	var reason slog.Attr // an empty one is not logged
	if text := clientTimeout(inv.w); text != "" {
		reason = slog.String("reason", text)
	}
	log.LogAttrs(context.Background(), level, "request",
		slog.String("function", inv.dispatcher.ref.String()), slog.String("method", inv.r.Method), slog.String("path", path),
		slog.Int("status", status), slog.Duration("duration", duration), slog.Duration("waited", inv.waited),
		slog.Int("attempts", inv.attempts), slog.String("call_id", inv.callID), reason)
}

// errorLogInterval is the minimum time between two log lines about rejected
// requests of one function.
const errorLogInterval = 30 * time.Second

// logError logs a rejected request, with the number of those since the last
// line.
func (d *dispatcher) logError(e *errorResponse) {
	d.mu.Lock()
	now := time.Now()
	d.unloggedErrors++
	n := d.unloggedErrors
	skip := !d.lastErrorLog.IsZero() && now.Sub(d.lastErrorLog) < errorLogInterval
	if !skip {
		d.unloggedErrors, d.lastErrorLog = 0, now
	}
	d.mu.Unlock()
	if !skip {
		d.g.cfg.Log.Warn("requests rejected", "function", d.ref.String(), "requests", n, "reason", e.reason, "last", e.text)
	}
}

// knownReason returns the metric label for a fwatchdog's reason. Unknown reasons
// share one label.
func knownReason(reason string) string {
	switch reason {
	case contract.RejectInflight, contract.RejectQueue, contract.RejectDraining,
		contract.RejectHandler, contract.RejectMemory, contract.RejectFds, contract.RejectPids, contract.RejectDisk:
		return reason
	}
	return "other"
}

// Retries of requests that a handler may have received are limited for each
// function, so that retries cannot double the load of one that is failing. The
// budget grows by retryRate each second up to retryReserve, and by retryShare with each
// request up to retryMax.
const (
	retryShare   = 0.1
	retryRate    = 10.0
	retryReserve = 100.0
	retryMax     = 1000.0
)

// retryBudget is a token bucket. The dispatcher's lock guards it.
type retryBudget struct {
	tokens  float64
	updated time.Time
}

func (b *retryBudget) addRequest(now time.Time) {
	b.refill(now)
	b.tokens = min(b.tokens+retryShare, retryMax)
}

func (b *retryBudget) refill(now time.Time) {
	if b.updated.IsZero() {
		b.tokens = retryReserve
	} else if b.tokens < retryReserve {
		b.tokens = min(b.tokens+retryRate*now.Sub(b.updated).Seconds(), retryReserve)
	}
	b.updated = now
}

// spendRetry reports whether a request may be retried. If so, it reduces the budget.
func (d *dispatcher) spendRetry() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retryBudget.refill(time.Now())
	if d.retryBudget.tokens < 1 {
		return false
	}
	d.retryBudget.tokens--
	return true
}

// reserveBuffer changes the number of buffered bytes by delta. It returns an
// error, and changes nothing, if they would exceed HoldBytes.
func (d *dispatcher) reserveBuffer(delta int) error {
	if n := d.buffered.Add(int64(delta)); delta > 0 && n > d.g.cfg.HoldBytes {
		d.buffered.Add(-int64(delta))
		return &errorResponse{http.StatusServiceUnavailable, "hold_bytes",
			fmt.Sprintf("function %s: the bodies of waiting requests exceed %d bytes", d.ref, d.g.cfg.HoldBytes), retryAfterFull}
	}
	return nil
}

// Headers that only the gateway sets.
const (
	headerStartTime     = contract.HeaderStartTime
	headerForwardedFor  = contract.HeaderForwardedFor
	headerForwardedHost = "X-Forwarded-Host"
)

// clientCallID returns the client's X-Call-Id, or "" if it has none or an invalid
// one, which is replaced: a request never fails because of its ID.
func clientCallID(r *http.Request) string {
	if given := r.Header[contract.HeaderCallID]; len(given) == 1 && contract.ValidCallID(given[0]) {
		return given[0]
	}
	return ""
}

func newCallID() string {
	var random [16]byte
	_, _ = rand.Read(random[:]) // never fails
	return contract.FormatCallID(random)
}

// setRequestHeaders sets the headers that the function gets in addition to the
// client's, or in their place.
func (inv *invocation) setRequestHeaders() {
	v := &inv.headerValues
	v[0], v[1], v[2], v[3] = inv.callID, inv.startTime, inv.r.Host, forwardedFor(inv.r)
	h := make(http.Header, 5)
	h[contract.HeaderCallID] = v[0:1:1]
	h[headerStartTime] = v[1:2:2]
	if inv.r.Host != "" && inv.r.Header[headerForwardedHost] == nil {
		h[headerForwardedHost] = v[2:3:3]
	}
	if v[3] != "" { // empty for callbacks that weir sends to one of its functions
		h[headerForwardedFor] = v[3:4:4]
	}
	if inv.r.Header[contract.HeaderAttempt] != nil {
		h[contract.HeaderAttempt] = nil
	}
	inv.request.Header = h
}

// forwardedFor returns the X-Forwarded-For of a request with the client's
// address appended. The request of an asynchronous call has no address, since
// the header was complete when the call was submitted.
func forwardedFor(r *http.Request) string {
	peer, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		peer = r.RemoteAddr
	}
	before := strings.Join(r.Header[headerForwardedFor], ", ")
	if before == "" || peer == "" {
		return before + peer
	}
	return before + ", " + peer
}
