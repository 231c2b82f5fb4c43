package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// maxInlineBody is the maximum size of a body that is read completely before
	// connecting to the upstream, and sent together with the head. It fits into the
	// socket buffers, so that the write does not wait for the upstream to read.
	maxInlineBody = 64 << 10
	// smallWriteSize is the maximum size of a write that never waits, because it fits
	// into the send buffer of any idle socket.
	smallWriteSize = 4 << 10
	// maxPooledBufferSize is the maximum size of the buffers in exchangePool. Larger
	// buffers, which a long head needs, are not reused.
	maxPooledBufferSize = 16 << 10
	// clientWatchDelay is the time after which the exchange starts to check whether the
	// client has disconnected. Most responses are faster, and starting the check
	// takes as long as parsing a response.
	clientWatchDelay = 20 * time.Millisecond
	// Under load, a request also waits for the others. That must not start the check for all of them.
	clientWatchDelayPerExchange, maxClientWatchDelay = 50 * time.Microsecond, 70 * time.Millisecond
	// continueTimeout is how long the upstream may take to ask for a body that
	// was announced with Expect: 100-continue. Then the body is sent anyway.
	continueTimeout = time.Second
	// rejectedResponseReadTimeout limits the time to read a rejected response, because the
	// next attempt waits for it. The connection can be reused only if the response
	// was read completely.
	rejectedResponseReadTimeout = time.Second
)

var (
	errInvalidRequest    = errors.New("invalid request target, host or header")
	errUnexpectedUpgrade = errors.New("unexpected protocol switch")
	// ErrRejected means that the response was not accepted, and not forwarded.
	ErrRejected = errors.New("response rejected")
)

// exchange is one request to one upstream and its response. Only one goroutine uses
// it at a time. Exchanges are reused.
type exchange struct {
	route route

	proxy   *Proxy
	w       http.ResponseWriter
	r       *http.Request
	ctx     context.Context // canceled when the client disconnects
	task    *socket.Task    // runs the exchange; may be nil
	start   time.Time
	request *Request
	own     Request         // request of Serve
	traffic TrafficObserver // from Request.OnLongLived, or nil

	execDeadline   time.Time // for the complete exchange
	writeDeadline  time.Time // for the complete exchange, unless the response is an event stream
	headerDeadline time.Time // for the head of the response

	conn   *conn
	reused bool // conn was already used for another request
	// single means that conn is not used after this request, which is sent with
	// Connection: close.
	single     bool
	epoch      uint64 // server.epoch when single was set
	sentBefore int64  // conn.sent before this request
	// repeated means that the upstream has received the request of Request, and maybe twice.
	repeated bool
	// stopWatching undoes watchClient; nil if it was not called.
	stopWatching func() bool
	watcher      *resetWatcher // nil before OnWriteBlocked
	transferErr  error         // why OnWriteBlocked has interrupted the response
	awaitsWait   bool          // x is the httpserver.WriteWaitListener of w
	// backlog replaces that listener for an HTTP/2 client's response without a length, and is otherwise nil.
	backlog *backlogWatcher
	burst   int // with backlog, the bytes since the upstream last had nothing to send

	out     []byte // head of the request, and a small body
	outBody []byte // a small body that is not in out
	// streamed means that the body is sent by an upload, in its own goroutine.
	streamed bool
	expect   bool   // sent with Expect: 100-continue
	upgrade  string // protocols that the request was sent with in Upgrade
	length   int64
	upload   *upload

	in   reader
	head responseHead
}

// exchangePool is shared by all Proxies: a gateway has one Proxy per pod.
var exchangePool = sync.Pool{New: func() any {
	return &exchange{out: make([]byte, 0, 2<<10)}
}}

var activeExchanges atomic.Int32

func newExchange() *exchange {
	activeExchanges.Add(1)
	return exchangePool.Get().(*exchange)
}

// release closes the connection, unless it was returned to its pool, and returns
// the exchange to exchangePool.
func (x *exchange) release() {
	x.closeConn()
	x.own.shared.interruptClientRead()
	x.in.reset()
	if cap(x.out) > maxPooledBufferSize {
		x.out = make([]byte, 0, 2<<10)
	}
	clear(x.head.fields)
	body := x.own.buffered
	if cap(body) > maxInlineBody {
		body = nil
	}
	*x = exchange{out: x.out[:0], own: Request{buffered: body[:0]}, head: responseHead{
		fields: x.head.fields[:0], connection: x.head.connection[:0], trailers: x.head.trailers[:0]}}
	exchangePool.Put(x)
	activeExchanges.Add(-1)
}

// decideConnReuse decides whether the connection can be used after this request.
func (x *exchange) decideConnReuse() {
	x.epoch = x.proxy.server.epoch.Load()
	x.single = x.request.Reuse == ReuseNever || !x.skipsServerIdentification() &&
		(x.length != 0 || !Idempotent(x.r.Method) && !x.serverKeepsAlive()) && !x.proxy.server.allowsReuseAfterBody(x.length)
	if x.single && x.upgrade == "" && (!x.streamed || x.request.Reuse == ReuseNever || !x.proxy.serverClosesBeforeBodyIsRead(x.ctx)) {
		x.out = append(x.out, "Connection: close\r\n"...)
	}
}

// skipsServerIdentification reports whether the server need not be identified.
func (x *exchange) skipsServerIdentification() bool {
	return x.request.Watchdog || x.request.Reuse == ReuseAlways
}

// begin prepares x for an attempt to send req to p.
func (x *exchange) begin(p *Proxy, req *Request) {
	x.proxy, x.request, x.w, x.r, x.ctx, x.start = p, req, req.w, req.r, req.r.Context(), wait.MonotonicNow()
	x.task = httpserver.TaskOf(req.w)
	x.head.fromWatchdog = req.Watchdog || req.MaybeWatchdog
	if req.HeaderTimeout > 0 {
		x.headerDeadline = x.start.Add(req.HeaderTimeout)
	}
}

// forwardHTTP1 implements Request.SendTo. The stage is only valid with an error.
func (x *exchange) forwardHTTP1() (FailureStage, error) {
	req := x.request
	expect := !req.bodyRead && (expectsContinue(req.r) || req.length >= 0 && req != &x.own && !req.Plain)
	expect = req.Watchdog || expect && !x.proxy.server.ignoresExpect()
	if err := x.prepareAttempt(expect); err != nil {
		return StageClientFailed, err
	}
	stage, err := x.roundTripWithRetry()
	if err == nil && x.head.status == http.StatusExpectationFailed && x.upload == nil && x.expect && !expectsContinue(x.r) {
		// The client has not sent the Expect header: repeat the request without it.
		x.closeConn()
		x.in.reset()
		x.reused = false
		if err := x.prepareAttempt(false); err != nil {
			return StageClientFailed, err
		}
		stage, err = x.roundTripWithRetry()
	}
	if err == nil && x.head.status == http.StatusSwitchingProtocols {
		if err = x.runTunnel(); err != nil {
			stage = StageSent
		}
		return stage, err
	}
	if err == nil && req.AcceptResponse != nil && !req.AcceptResponse(x.head.status, &x.head) {
		return x.readRejectedResponse()
	}
	if err == nil {
		err = x.reserveResponseTransfer(x.head.length)
	}
	if err == nil {
		x.clearHeaderDeadline()
		if !x.streamed && req != &x.own {
			req.releaseBuffer()
		}
		err = x.writeResponse()
		stage = StageResponding
	}
	return x.finish(stage, err)
}

// prepareAttempt writes the head of the request, and a buffered body, into out.
// A body that is not buffered is announced with Expect: 100-continue if expect
// is true.
func (x *exchange) prepareAttempt(expect bool) error {
	req, r := x.request, x.r
	path, ok := req.Path, true
	if path == "" {
		path, ok = requestTarget(r)
	} else {
		ok = validPath(path)
	}
	if !ok || !http1.ValidHost(r.Host) || !req.Header.valid() {
		return &requestbody.Error{Status: http.StatusBadRequest, Err: errInvalidRequest}
	}
	if !validTrailers(r.Trailer) {
		return &requestbody.Error{Status: http.StatusBadRequest, Err: errMalformedTrailer}
	}
	x.length = req.length
	x.upgrade = upgradeProtocols(r)
	x.out = appendHeaders(x.proxy.appendRequestLine(x.out[:0], r, path), r, req.Header, x.upgrade)
	x.streamed = !req.bodyRead || len(req.buffered) > req.maxBuffered()
	x.decideConnReuse()
	if x.length < 0 {
		x.out = appendChunked(x.out, r)
	} else {
		x.out = appendLength(x.out, r, x.length)
	}
	if x.streamed {
		x.expect = expect && !req.bodyRead
		if x.expect {
			x.out = append(x.out, "Expect: 100-continue\r\n"...)
		}
		if x.expect && req.Watchdog && !expectsContinue(r) {
			x.out = append(x.out, "Connection: Expect\r\n"...) // it is for fwatchdog, not for its handler
		}
		x.out = append(x.out, '\r', '\n')
		return nil
	}
	x.out = append(x.out, '\r', '\n')
	return x.appendBufferedBody()
}

// appendBufferedBody appends the buffered body to the head. A chunked body is sent as
// one chunk.
func (x *exchange) appendBufferedBody() error {
	body, chunked := x.request.buffered, x.length < 0
	if chunked && len(body) > 0 {
		x.out = strconv.AppendInt(x.out, int64(len(body)), 16)
		x.out = append(x.out, '\r', '\n')
	}
	if !chunked && len(x.out)+len(body) > smallWriteSize {
		x.outBody = body
		return nil
	}
	x.out = append(x.out, body...)
	if !chunked {
		return nil
	}
	if len(body) > 0 {
		x.out = append(x.out, '\r', '\n')
	}
	var ok bool
	x.out, ok = appendTrailers(append(x.out, "0\r\n"...), x.r.Trailer)
	if !ok {
		return &requestbody.Error{Status: http.StatusBadRequest, Err: errMalformedTrailer}
	}
	return nil
}

// roundTripWithRetry sends the request and reads the head of the final response.
// If a reused connection breaks, it tries once more on a new one, provided that
// the upstream has not received the request, or may receive it twice and has not
// certainly received it. The stage is only valid with an error.
func (x *exchange) roundTripWithRetry() (FailureStage, error) {
	stage := StageNotSent
	var sentErr error // of the attempt at StageSent
	for {
		if err := x.connect(); err != nil {
			if stage == StageSent && errors.Is(err, ErrUnreachable) {
				err = sentErr // ErrUnreachable would mean that nothing was received
			}
			return stage, err
		}
		err := x.send()
		if err == nil {
			err = x.awaitResponse()
		}
		if err == nil {
			return StageSent, nil
		}
		receipt := x.deliveryStatusOf(err)
		err = x.classifyError(err)
		if receipt != notReceived {
			// The stage remains StageSent even if the second connection is refused.
			x.repeated = stage == StageSent && receipt == wasReceived
			stage, sentErr = StageSent, err
		}
		again := receipt == notReceived || receipt == maybeReceived && Idempotent(x.r.Method) && x.in.total == 0
		if !again || !x.reused || x.upload != nil || !errors.Is(err, ErrBadResponse) {
			return stage, err
		}
		x.closeConn()
	}
}

// deliveryStatus says whether the upstream has received a request that got no response.
type deliveryStatus uint8

const (
	maybeReceived deliveryStatus = iota
	notReceived
	wasReceived
)

// deliveryStatusOf determines the receipt for the error of a request. It is certain that the upstream
// has not received any part of it if no byte was written, or if the upstream closed the
// connection and has not acknowledged any byte: a FIN acknowledges all data that arrived before
// it, and a closed socket responds to later data with a reset. After a FIN that acknowledges the
// request, the upstream has read it, and the request may be the reason why the upstream has
// crashed. A reset proves nothing, because an acknowledgement may have been delayed.
func (x *exchange) deliveryStatusOf(err error) deliveryStatus {
	if x.upload == nil && x.conn.totalSent() == x.sentBefore {
		return notReceived
	}
	if err != io.EOF || x.in.total > 0 {
		return maybeReceived
	}
	if x.reused && !x.request.Watchdog && x.start.Sub(x.conn.idleSince) >= defaultIdleTimeout && x.isRetryable() {
		return maybeReceived // at its idle timeout, a server may send a FIN without reading
	}
	acked, ok := x.conn.ackedBytes()
	switch {
	case !ok:
		return maybeReceived
	case acked <= x.sentBefore:
		return notReceived
	}
	return wasReceived
}

// finish waits for the upload and determines the stage of an error.
func (x *exchange) finish(stage FailureStage, err error) (FailureStage, error) {
	err = x.finishUpload(err)
	if err == nil {
		x.returnConn()
		return stage, nil
	}
	if stage == StageSent {
		x.abandon(err)
	}
	var request *requestbody.Error
	if stage != StageResponding && (x.ctx.Err() != nil && errors.Is(err, context.Canceled) || errors.As(err, &request) || isTransferHookError(err)) {
		stage = StageClientFailed
	}
	return stage, err
}

// readRejectedResponse reads the response that AcceptResponse did not accept into a
// Response, which becomes x.w.
func (x *exchange) readRejectedResponse() (FailureStage, error) {
	if x.stopWatching == nil {
		x.watchClient()
	}
	x.conn.SetDeadline(wait.Earlier(x.headerDeadline, time.Now().Add(rejectedResponseReadTimeout)))
	header := http.Header{}
	x.head.copyTo(header)
	if !x.head.hasContentType {
		header["Content-Type"] = nil
	}
	resp := &Response{Status: x.head.status, header: http.Header{}} // takes the trailers, which are dropped
	x.w = resp
	if !x.head.hasNoBody(x.r.Method) && x.copyBody() != nil {
		x.head.keepAlive = false
	}
	resp.header = header
	x.w = x.request.w // finishUpload may set a deadline on the client's connection
	if err := x.finishUpload(ErrRejected); err != ErrRejected {
		return StageClientFailed, err
	}
	x.returnConn()
	x.w = resp
	return StageRejected, ErrRejected
}

// clearHeaderDeadline removes headerDeadline after the head has arrived.
func (x *exchange) clearHeaderDeadline() {
	if x.headerDeadline.IsZero() {
		return
	}
	x.headerDeadline = time.Time{}
	if x.stopWatching != nil {
		x.conn.SetDeadline(x.deadline())
	}
}

// connect uses an idle connection if there is one. After an idle connection has
// failed, it opens a new one.
func (x *exchange) connect() error {
	deadline := x.deadline()
	if err := x.ctx.Err(); err != nil {
		return err
	}
	first := !x.reused
	x.reused = false
	if x.request.Reuse == ReuseNever {
		x.proxy.pool.closeIdle() // that of Probe
	} else if first && (x.isRetryable() || x.serverKeepsAlive()) {
		x.conn = x.proxy.pool.get(x.start, x.maxIdle(), !x.requestFitsSendBuffer(), x.task.Affinity(), x.route.outside)
		if x.conn != nil && x.single && x.streamed {
			// A server may respond and close the connection without reading the upload. What it has held back
			// for an acknowledgement is then lost. On a new connection, the kernel does not delay the first ones.
			x.conn.Close()
			x.conn = nil
		}
		x.reused = x.conn != nil
	}
	if x.conn == nil {
		if x.proxy.Outside != nil && !x.proxy.server.hasLongKeepAlive() {
			x.proxy.pool.closeOneOf(!x.route.outside) // a server with one thread may be waiting on it
		}
		c, err := x.proxy.dialAt(x.ctx, x.route, deadline)
		if err != nil {
			return err
		}
		x.conn = c
	}
	x.conn.bindToTask(x.task)
	x.conn.responding.Store(false)
	x.in.src, x.sentBefore = x.conn, x.conn.totalSent()
	if x.requestFitsSendBuffer() {
		x.conn.setCoarseDeadline(x.start, min(clientWatchDelay+time.Duration(activeExchanges.Load())*clientWatchDelayPerExchange, maxClientWatchDelay), deadline)
	} else {
		x.proxy.userTimeouts.watch(x.conn.Conn.Conn, x.proxy.UnacknowledgedTimeout)
		x.watchClient()
	}
	return nil
}

// maxIdle is how long a connection may have been idle before this exchange uses it. A server can
// close a connection whose request the kernel has acknowledged, without reading it, and such a POST
// must not be repeated. Long idle times are therefore safe only with fwatchdog, whose timeout is known,
// and for requests that may be repeated.
func (x *exchange) maxIdle() time.Duration {
	if !x.request.Watchdog && !(x.proxy.server.hasLongKeepAlive() && x.isRetryable()) {
		return min(defaultIdleTimeout, x.proxy.pool.idleTimeout())
	}
	return x.proxy.pool.idleTimeout()
}

// serverKeepsAlive reports whether the server keeps idle connections open. Otherwise it might
// close one while it gets a request that cannot be repeated.
func (x *exchange) serverKeepsAlive() bool {
	return x.skipsServerIdentification() || x.proxy.server.keepsAlive.Load()
}

// watchClient sets the real deadlines. From then on, the client's disconnect ends the reads and writes.
func (x *exchange) watchClient() {
	if !x.reused && !x.isRetryable() && !x.serverKeepsAlive() {
		// A server with a single thread may be waiting for a request on an idle connection.
		x.proxy.pool.closeIdle()
	}
	x.conn.SetDeadline(x.deadline())
	if ctx, ok := x.ctx.(interface{ AfterFunc(func()) func() bool }); ok { // package context would call Done; see httpserver.MarkBlocking
		x.stopWatching = ctx.AfterFunc(x.conn.onClientDisconnect)
	} else {
		x.stopWatching = context.AfterFunc(x.ctx, x.conn.onClientDisconnect)
	}
}

// watchClientOnTimeout reports whether err was caused only by clientWatchDelay. If so, it
// calls watchClient, and the caller must repeat the operation that failed.
func (x *exchange) watchClientOnTimeout(err error) (retry bool) {
	if x.stopWatching != nil || !isTimeout(err) {
		return false
	}
	x.watchClient()
	return true
}

// deadline is the earliest of the current deadlines, or zero if there is none.
func (x *exchange) deadline() time.Time {
	return wait.Earlier(wait.Earlier(x.execDeadline, x.writeDeadline), x.headerDeadline)
}

// requestFitsSendBuffer reports whether the request fits into the kernel's buffer, so that sending it does not
// have to wait.
func (x *exchange) requestFitsSendBuffer() bool {
	return !x.streamed && len(x.outBody) == 0 && len(x.out) <= smallWriteSize
}

// send writes out and outBody, and starts the upload of a body that needs no
// 100 Continue.
func (x *exchange) send() (err error) {
	x.conn.endRequest()
	switch {
	case x.reused && x.requestFitsSendBuffer():
		x.conn.WriteBeforeNextRead(x.out) // written by the first read
	case len(x.outBody) > 0:
		err = x.conn.writeBoth(x.out, x.outBody)
	default:
		var n int
		n, err = x.conn.Write(x.out)
		if x.watchClientOnTimeout(err) {
			_, err = x.conn.Write(x.out[n:])
		}
	}
	switch {
	case err == nil && x.streamed && !x.expect:
		x.startUpload()
	case isTimeout(err), err != nil && x.conn.totalSent() == x.sentBefore && x.reused:
		return err
	}
	// Other write errors are ignored: the upstream may have responded and closed the
	// connection without reading everything. That response is used.
	return nil
}

// awaitResponse reads heads until that of the final response. It sends the body when
// the upstream asks for it, and forwards interim responses.
func (x *exchange) awaitResponse() error {
	waiting := x.streamed && x.expect // for 100 Continue
	if waiting && !x.request.Watchdog {
		x.conn.SetReadDeadline(wait.Earlier(x.deadline(), time.Now().Add(continueTimeout)))
	}
	for {
		err := x.readHead()
		timedOut := waiting && x.isExpectContinueTimeout(err)
		if timedOut {
			x.proxy.server.silent.Add(1)
		} else if err == nil && x.head.status == http.StatusContinue {
			x.proxy.server.silent.Store(0)
		}
		if waiting && (timedOut || err == nil && x.head.status == http.StatusContinue) {
			waiting = false
			x.headerDeadline = time.Time{}
			x.conn.SetReadDeadline(x.deadline())
			x.startUpload()
			continue
		}
		if err != nil {
			return err
		}
		switch {
		case x.head.status == http.StatusSwitchingProtocols:
			if x.head.upgrade == "" || !http1.HasToken([]string{x.upgrade}, x.head.upgrade) {
				return errUnexpectedUpgrade
			}
			return nil
		case x.head.status >= 200:
			if x.reused && !x.proxy.server.keepsAlive.Load() {
				x.proxy.server.keepsAlive.Store(true)
			}
			if waiting { // the upstream may or may not expect the body
				x.head.keepAlive = false
				x.conn.SetReadDeadline(x.deadline())
			}
			return nil
		}
		x.writeInterimResponse()
	}
}

// isRetryable reports whether the request may be sent a second time.
func (x *exchange) isRetryable() bool {
	return x.in.total == 0 && !x.streamed && Idempotent(x.r.Method)
}

// isExpectContinueTimeout reports whether err was caused only by continueTimeout.
func (x *exchange) isExpectContinueTimeout(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) || x.conn.interrupted.Load() {
		return false
	}
	deadline := x.deadline()
	return deadline.IsZero() || time.Now().Before(deadline)
}

// readHead reads one head, interim or final.
func (x *exchange) readHead() error {
	from := 0
	for {
		b := x.in.buffered()
		n, complete := http1.HeadEnd(b, from)
		if x.in.heads+n > maxHeadSize {
			return errHeaderTooLarge
		}
		if complete {
			x.in.heads += n
			x.in.skip(n)
			return x.head.parse(string(b[:n]))
		}
		from = max(0, n-3) // a part of the empty line may have arrived
		if err := x.fillReadBuffer(); err != nil {
			return err
		}
	}
}

// fillReadBuffer reads from the upstream once.
func (x *exchange) fillReadBuffer() error {
	x.conn.AckBeforeWait = x.in.total > 0
	err := x.in.fill()
	if x.watchClientOnTimeout(err) {
		err = x.in.fill()
	}
	// A read that was interrupted can still return what arrives later: here, the response to a body that was cut off.
	if err == nil && x.upload != nil && x.conn.interrupted.Load() {
		return os.ErrDeadlineExceeded
	}
	return err
}

// returnConn puts the connection back into the pool if it can be reused. Otherwise it
// lets the upstream close it.
func (x *exchange) returnConn() {
	x.unwatchUpstream()
	if len(x.in.buffered()) > 0 || x.stopWatching != nil && !x.stopWatching() {
		return
	}
	p, c := x.proxy, x.conn
	x.conn = nil
	if (x.single || !x.reused) && !x.request.Watchdog && x.request.Reuse != ReuseNever {
		x.updateServerIdentity()
	}
	switch {
	case x.single || !x.head.keepAlive:
		p.server.markSeen()
		c.BindToTask(nil)
		p.closeAfterUpstreamCloses(c)
	case x.length != 0 && !x.skipsServerIdentification() && x.epoch != p.server.epoch.Load():
		c.Close() // the server may have been replaced by one that does not read bodies
	case x.length < 0 && !x.skipsServerIdentification() && !p.server.allowsReuseAfterBody(c.totalSent()-x.sentBefore):
		p.server.markSeen()
		c.Close()
	case !x.request.Watchdog && !x.serverKeepsConnOpen(c):
		c.Close()
	default:
		c.BindToTask(nil)
		p.pool.put(c, wait.MonotonicNow())
	}
}

func (x *exchange) closeConn() {
	if x.conn != nil {
		x.takeConn().Close()
	}
}

// takeConn returns the connection, which cannot be reused. The caller must close it.
func (x *exchange) takeConn() *conn {
	x.unwatchUpstream()
	if x.ctx.Err() == nil {
		x.proxy.server.invalidateIdentity()
	} else {
		x.proxy.server.markSeen()
	}
	if x.stopWatching != nil {
		x.stopWatching()
		x.stopWatching = nil
	}
	c := x.conn
	x.conn = nil
	return c
}

// clientError is the error of a write to the client.
type clientError struct{ error }

func (e clientError) Unwrap() error { return e.error }

// classifyError converts an error of either connection into one of the errors that
// Serve and AttemptError document.
func (x *exchange) classifyError(err error) error {
	var client clientError
	var request *requestbody.Error
	switch {
	case errors.As(err, &request), errors.Is(err, context.Canceled), isTransferHookError(err):
		return err
	case x.transferErr != nil:
		return x.transferErr
	case x.watcher != nil && x.watcher.reset.Load():
		return fmt.Errorf("%w: %w", ErrBadResponse, syscall.ECONNRESET)
	case errors.As(err, &client) && isTimeout(err):
		return context.DeadlineExceeded // the server has canceled x.ctx because of this error
	case x.ctx.Err() != nil:
		return x.ctx.Err()
	case isTimeout(err):
		return context.DeadlineExceeded
	case errors.As(err, &client):
		return context.Canceled
	case err == io.EOF:
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("%w: %w", ErrBadResponse, err)
}

// isTimeout reports whether err means that the deadline of a connection was exceeded.
func isTimeout(err error) bool { return err != nil && errors.Is(err, os.ErrDeadlineExceeded) }
