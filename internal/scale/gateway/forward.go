package gateway

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/light"
	"github.com/weir-run/weir/internal/base/waitlist"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/proxy"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/http/stream"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// invocation is one request to a function, from routing to the end of the
// response.
type invocation struct {
	g          *Gateway
	dispatcher *dispatch.Dispatcher
	entry      *fleet.Entry
	w          http.ResponseWriter
	r          *http.Request
	request    *proxy.Request
	waiter     dispatch.Waiter
	// trace has the span of the request. It is nil if tracing is off.
	trace context.Context

	callID, startTime string // values of X-Call-Id and X-Start-Time
	start             time.Time

	prefix  PathPrefix
	session sessionCarrier // zero unless waiter has a Session

	// viaService: the client has connected to the function's own Service.
	viaService bool
	// neededKey: the function has weir/keys, so no shared cache may pass the response on.
	neededKey bool
	// standIn: weir has answered a health check in place of the function, or sent the starting page.
	standIn bool

	// status is the status code of the response, 0 until it is known.
	status int
	// rejectReason is why the last pod rejected the request.
	rejectReason string
	// byLimiter: the last response has the header of a rejection by of-watchdog.
	byLimiter bool
	// broken says why the response ended early, after its header was sent. It may be nil.
	broken error
	// unanswered: the client has left while it waited for a slot or for the response to begin.
	unanswered bool
	// longLived: the request has become a long-lived connection, which its client may end at any time.
	longLived bool
	// kind is how the response counts in Gateway.streams.
	kind stream.Kind
	// briefWait: the last pod was asked to reject the request for requeueing after its MaxPodQueueTime.
	briefWait bool
	// interrupted: the last pod's fwatchdog reported that the handler exited while it
	// handled the request, which can be sent to another pod.
	interrupted bool
	// attempts counts the attempts that reached a pod, including the current one.
	attempts int
	// retried: the request was sent again although a handler may have received it.
	retried bool
	waited  time.Duration
	memory  connectionMemory

	// The fields below are for Deliver.

	// errorResponse is the response if the gateway itself created it.
	errorResponse *ErrorResponse
	// rejectionForwarded: the response is that of a fwatchdog that rejected the request.
	rejectionForwarded bool
	// podWasFull: a pod rejected an attempt because it was full.
	podWasFull bool
	// maybeHandled: the last attempt failed after a handler may have received it.
	maybeHandled bool
	// attemptTime is how long the last attempt took.
	attemptTime time.Duration
}

// Serve forwards a request to a function and writes the response. path is the raw path and query that the
// function gets; it may be empty. Health checks, and preflights for a function with Spec.CORS, are answered
// here. Serve panics with http.ErrAbortHandler to close the client's connection before the response is complete.
func (g *Gateway) Serve(w http.ResponseWriter, r *http.Request, e *fleet.Entry, prefix PathPrefix, path string) {
	switch {
	case ServeHealthCheck(w, r, e, path):
	case e.Function().Spec.CORS && IsPreflight(r):
		g.WritePreflight(w, r)
	case prefix.needsTrailingSlash(r, path) && !isHealthCheck(r, withLeadingSlash(path), e.Function()):
		WriteRedirect(w, prefix.Path+withLeadingSlash(path))
	default:
		inv := g.newInvocation(w, r, e, withLeadingSlash(path))
		inv.prefix, inv.neededKey = prefix, e.Function().Spec.Access.NeedsKey
		inv.serve()
		if httpserver.AllowRequestReuse(w) {
			inv.recycle()
		}
	}
}

func (g *Gateway) newInvocation(w http.ResponseWriter, r *http.Request, e *fleet.Entry, path string) *invocation {
	g.removeOwnerKeys(r.Header)
	inv := invocationPool.Get().(*invocation)
	inv.g, inv.dispatcher, inv.entry, inv.w, inv.r, inv.start = g, g.dispatch.DispatcherFor(e), e, w, r, time.Now()
	inv.startTime = strconv.FormatInt(inv.start.UnixNano(), 10)
	inv.request.Reset(w, r)
	inv.request.Path, inv.request.MaxBody = path, g.cfg.MaxBody
	inv.request.Memory = &inv.memory
	if spec := &e.Function().Spec; spec.ReuseAlways {
		inv.request.Reuse = proxy.ReuseAlways
	} else if spec.ReuseNever {
		inv.request.Reuse = proxy.ReuseNever
	}
	return inv
}

func (inv *invocation) serve() {
	inv.startTrace()
	defer inv.finish()
	inv.waiter.Request = inv
	switch fn := inv.entry.Function(); {
	case inv.isAsync(): // Deliver has set the kind
	case isHealthCheck(inv.r, inv.request.Path, fn):
		inv.waiter.Kind = dispatch.KindHealthCheck
	case fn.Spec.StartingPage && isNavigation(inv.r):
		inv.waiter.Kind = dispatch.KindBrowserPage
	}
	if idle := inv.entry.Function().Spec.Sessions; idle > 0 && !inv.isAsync() && !inv.isHealthCheck() && !inv.viaService {
		inv.waiter.Session = inv.session.read(inv.r, inv.dispatcher.Name(), idle, inv.g.cfg.SameVersionSince)
	}
	inv.callID = clientCallID(inv.r)
	if inv.callID == "" {
		inv.callID = newCallID()
	}
	inv.request.ResponseFields.Set(contract.HeaderCallID, inv.callID)
	inv.request.ResponseFields.Set(contract.HeaderStartTime, inv.startTime)
	if err := inv.awaitEndpoint(); err != nil {
		inv.fail(err)
		return
	}
	if !inv.reserveForwarding() {
		inv.dispatcher.Release(&inv.waiter, dispatch.ResultNotSent)
		inv.fail(noMemoryError(inv.w, inv.r))
		return
	}
	inv.forward()
}

func (inv *invocation) isAsync() bool { return inv.waiter.Kind == dispatch.KindAsyncCall }

func (inv *invocation) isHealthCheck() bool { return inv.waiter.Kind == dispatch.KindHealthCheck }

// MatchesLightList is for dispatch.Waiter.Request.
func (inv *invocation) MatchesLightList(list light.List) bool {
	return list.Matches(inv.r, inv.request.Path)
}

// FairQueueClient is for dispatch.Waiter.Request.
func (inv *invocation) FairQueueClient(key waitlist.FairQueueKey) waitlist.ClientID {
	return key.ClientOf(inv.r, false)
}

// awaitEndpoint waits for the first endpoint. The request counts when its body has arrived,
// and a body that fits into memory is read before it gets a slot. So a slow client neither
// occupies a slot nor scales the function up.
func (inv *invocation) awaitEndpoint() error {
	if err := inv.admitToMemory(); err != nil {
		return err
	}
	if err := httpserver.AwaitBody(inv.w); err != nil {
		return requestbody.ConvertReadError(inv.r, err)
	}
	d := inv.dispatcher
	// The body of an asynchronous call is in memory already.
	bodyRead := inv.isAsync() || inv.r.ContentLength == 0 || inv.r.Body == nil || inv.r.Body == http.NoBody
	if !bodyRead && httpserver.BodyReceived(inv.w) {
		bodyRead = inv.request.BufferBody(time.Time{}) == nil // the call below returns the error again
	}
	if err := d.Admit(&inv.waiter, bodyRead); err != nil || inv.waiter.HasSlot() {
		return err
	}
	if inv.entry.Function().Observed && !inv.isAsync() && (proxy.IsUpgrade(inv.r) || light.IsSubscription(inv.r)) {
		d.ExpectLongLived(&inv.waiter)
	}
	if err := inv.request.BufferBody(inv.waiter.Deadline()); err != nil {
		d.Cancel(&inv.waiter)
		return err
	}
	if !inv.isAsync() {
		if !inv.memory.beginWait(d, &inv.waiter) {
			d.Cancel(&inv.waiter)
			return noMemoryError(inv.w, inv.r)
		}
		defer inv.memory.endWait(d)
		if inv.mayHideDisconnect() {
			inv.waiter.CheckClient = inv.checkLocalClient
		}
	}
	err := inv.waitForSlot()
	inv.waited = time.Since(inv.start)
	return err
}

// waitForSlot waits until the request has a slot.
func (inv *invocation) waitForSlot() error {
	start := time.Now()
	err := inv.dispatcher.Wait(inv.r.Context(), &inv.waiter)
	inv.traceWait(start, err)
	if inv.waiter.LeftDuringStart {
		inv.reportLeftDuringStart()
	}
	return err
}

// forward sends the request to one endpoint after the other, until one responds
// or handleFailedAttempt gives up.
func (inv *invocation) forward() {
	for {
		if inv.waiter.Destination() == nil { // the pod has no valid address
			inv.dispatcher.Release(&inv.waiter, dispatch.ResultUnreachable)
			if err := inv.awaitRetryEndpoint(causeUnreachable); err != nil {
				inv.fail(err)
				return
			}
			continue
		}
		inv.prepareAttempt()
		err := inv.sendAttempt()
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
		if !inv.handleFailedAttempt(failed) {
			return
		}
	}
}

// prepareAttempt sets what differs between attempts.
func (inv *invocation) prepareAttempt() {
	status, own := inv.waiter.Pod().Status(), inv.waiter.Port == 0
	inv.request.Watchdog, inv.request.MaybeWatchdog = own && status.Kind == fleet.KindWatchdog, own && status.Assumed
	inv.request.Plain = !inv.request.MaybeWatchdog && !(own && inv.waiter.Pod().MayHaveLimiter())
	if len(inv.request.Header) == 0 {
		inv.setRequestHeaders()
	}
	inv.setAsyncTimeoutHeader()
	inv.setGracePeriodHeader()
	inv.setStderrTokenHeader()
	inv.setVisitorHeader()
	inv.setHealthCheckHeader()
	inv.setRequeueHeader()
	inv.setHasOtherPodHeader()
	inv.setDeferRestartHeader()
	if inv.attempts > 0 {
		inv.request.Header.Set(contract.HeaderAttemptNumber, strconv.Itoa(inv.attempts+1))
	}
}

// sendAttempt sends the request to the endpoint. The slot is released in a defer,
// because a ResponseWriter may panic.
func (inv *invocation) sendAttempt() (err error) {
	result := dispatch.ResultHandled
	if inv.isAsync() {
		start := time.Now()
		defer func() { inv.attemptTime = time.Since(start) }()
	}
	inv.attempts++
	inv.maybeHandled, inv.byLimiter = true, false
	endAttempt := inv.traceAttempt()
	defer func() {
		inv.g.streams.Set(&inv.kind, stream.Ordinary)
		inv.dispatcher.Release(&inv.waiter, result)
		endAttempt(err)
	}()
	inv.request.HTTP2 = inv.mayUseHTTP2()
	err = inv.request.SendTo(inv.waiter.Destination().Proxy)
	if inv.byLimiter {
		err = inv.checkLimiterResponse(err)
	}
	if err != nil && inv.findLateFailure() {
		err = nil
	}
	inv.maybeHandled = false
	if failed, ok := errors.AsType[*proxy.AttemptError](err); ok {
		result, inv.maybeHandled = inv.resultOf(failed), mayHaveReachedHandler(failed)
		if failed.Stage == proxy.StageNotSent {
			inv.attempts--
		}
	}
	inv.waiter.Abandoned = err != nil && inv.r.Context().Err() != nil && !inv.longLived
	inv.waiter.Answered, inv.waiter.Outcome = inv.status != 0, inv.attemptOutcome(result, err)
	return err
}

// resultOf returns what a failed attempt shows about the pod.
func (inv *invocation) resultOf(err *proxy.AttemptError) dispatch.AttemptResult {
	switch err.Stage {
	case proxy.StageNotSent:
		if err.IsLocalResourceExhaustion() || inv.waiter.Port != 0 { // the function's own port may be open
			return dispatch.ResultNotSent
		}
		return dispatch.ResultUnreachable
	case proxy.StageRejected:
		if inv.interrupted {
			return dispatch.ResultConnectionBroken
		}
		if inv.byLimiter || inv.briefWait && inv.rejectReason == contract.RejectQueue { // probes would not show that the pod is full
			return dispatch.ResultAtLimit
		}
		switch inv.rejectReason {
		case contract.RejectNoCapacity: // the replica is not full, and asks again for the next request
			return dispatch.ResultNotSent
		case contract.RejectRestart:
			return dispatch.ResultRestarting
		case contract.RejectDraining:
			return dispatch.ResultDraining
		case contract.RejectHandlerDown:
			return dispatch.ResultUnreachable
		}
		return dispatch.ResultRejected
	case proxy.StageSent:
		return dispatch.ResultConnectionBroken
	case proxy.StageResponding:
		if errors.Is(err.Err, context.Canceled) {
			return dispatch.ResultHandled
		}
		return dispatch.ResultConnectionBroken
	}
	return dispatch.ResultHandled
}

// acceptResponse returns false for the response of a fwatchdog or of-watchdog that rejected the
// request. The client does not get such a response.
func (inv *invocation) acceptResponse(status int, h proxy.ResponseHeader) (forwardToClient bool) {
	inv.dispatcher.RecordColdStartResponse(&inv.waiter)
	inv.session.hasLength = inv.waiter.Session.Enabled && h.Get("Content-Length") != ""
	if inv.isHealthCheck() && status >= http.StatusInternalServerError && inv.dispatcher.AtZero() {
		inv.rejectReason, inv.interrupted = contract.RejectDraining, false // a program may fail its checks while it stops
		return false
	}
	if status == http.StatusTooManyRequests && !inv.request.Watchdog && inv.waiter.Port == 0 && isLimiterHeader(h) {
		inv.byLimiter, inv.rejectReason, inv.interrupted = true, contract.RejectInflight, false
		return false
	}
	if !inv.request.Watchdog && !inv.request.MaybeWatchdog {
		return true
	}
	if pod := inv.waiter.Pod(); status == http.StatusBadGateway && pod.Status().Condition == fleet.ConditionNormal && h.Get(contract.HeaderInternalResponse) != "" {
		pod.Recheck() // the handler may have failed to start
	}
	inv.rejectReason = h.Get(contract.HeaderReject)
	inv.interrupted = h.Get(contract.HeaderInterrupted) != "" && !inv.isAsync() && !inv.retried && proxy.Idempotent(inv.r.Method)
	return inv.rejectReason == "" && !inv.interrupted
}

// trackLongLivedConnection is proxy.Request.OnLongLived.
func (inv *invocation) trackLongLivedConnection() proxy.TrafficObserver {
	if !proxy.IsUpgrade(inv.r) && !light.IsSubscription(inv.r) {
		return nil
	}
	inv.longLived, inv.waiter.Outcome = true, outcomeOf(inv.status >= http.StatusInternalServerError)
	return convertToLongLived(inv.dispatcher, &inv.waiter)
}

// convertToLongLived is Dispatcher.ConvertToLongLived for package proxy.
func convertToLongLived(d *dispatch.Dispatcher, w *dispatch.Waiter) proxy.TrafficObserver {
	if c := d.ConvertToLongLived(w); c != nil {
		return c
	}
	return nil
}

// inspectsResponseHeader reports whether modifyResponse reads or replaces a header.
func (inv *invocation) inspectsResponseHeader(status int, name string) bool {
	switch name {
	case contract.HeaderReject, contract.HeaderError, headerAllowOrigin, headerExposeHeaders:
		return true
	}
	return status/100 == 3 || inv.waiter.Session.Enabled || inv.neededKey
}

// modifyResponse is called before the head of a response goes to the client.
func (inv *invocation) modifyResponse(status int, h http.Header) {
	inv.status = statusForMetrics(status, h)
	if kind := stream.KindOf(inv.r, status, h); kind != stream.Ordinary && !inv.isAsync() {
		inv.g.streams.Set(&inv.kind, kind)
		inv.waiter.MarkStream()
	}
	delete(h, contract.HeaderError) // a function may pass on the response to a request of its own
	if inv.rejectionForwarded && inv.rejectReason == contract.RejectNoCapacity {
		h.Set(contract.HeaderError, contract.RejectNoCapacity)
	} else if inv.rejectionForwarded {
		h.Set(contract.HeaderError, errorCodeRejected)
	}
	if inv.waiter.Session.Enabled && !inv.rejectionForwarded {
		inv.session.write(&inv.waiter, status, h)
	}
	if inv.neededKey {
		makePrivate(h)
	}
	inv.prefix.fixRedirect(inv.w, inv.r, status, h)
	inv.setClientHeaders(h)
	inv.addServerTiming(h)
}

// finish counts and logs the request, and releases its buffers.
func (inv *invocation) finish() {
	inv.request.Close()
	inv.memory.release()
	duration := time.Since(inv.start)
	status := inv.status
	if status == 0 { // the ResponseWriter panicked before there was a response
		status = contract.StatusClientClosed
	}
	switch {
	case inv.isHealthCheck():
		inv.g.metrics.healthChecks.WithLabelValues(inv.dispatcher.Name(), inv.healthCheckResult()).Inc()
	case inv.standIn:
		inv.g.metrics.startingPages.WithLabelValues(inv.dispatcher.Name()).Inc()
		inv.dispatcher.CountFinished(false)
	case inv.waiter.IsLongLived():
		inv.g.metrics.observe(inv.dispatcher.Name(), status, duration)
	default:
		inv.g.metrics.observe(inv.dispatcher.Name(), status, duration)
		inv.dispatcher.CountFinished(!inv.isAsync() && (inv.rejectionForwarded || inv.errorResponse != nil && status == http.StatusServiceUnavailable))
	}
	inv.countOutcome(inv.start.Add(duration))
	inv.observeWaits()
	inv.endTrace(status)
	inv.log(status, duration)
}
