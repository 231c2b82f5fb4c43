package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/requestbody"
)

const (
	// maxHTTP2FrameSize is the largest frame that an upstream may send, and the size of the buffers of
	// a stream.
	maxHTTP2FrameSize = 16 << 10
	// http2ReceiveWindow is how much of a response is received before the client reads it.
	http2ReceiveWindow = 256 << 10
	// maxBufferedHTTP2 is Request.MaxBuffered for HTTP/2. It is more than can be sent to a
	// fwatchdog before it admits or rejects the request.
	maxBufferedHTTP2 = 2 * contract.StreamWindowSize
	// http2IdleTimeout is how long an unused connection is kept. It can be long, because servers
	// announce with GOAWAY that they close one.
	http2IdleTimeout = time.Minute
)

// transport returns the client for HTTP/2, which only exists if it is used.
func (p *Proxy) transport(via route) *http.Transport {
	stored := &p.http2
	if via.outside {
		stored = &p.outsideHTTP2
	}
	if t := stored.Load(); t != nil {
		return t
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	t := &http.Transport{
		Protocols: protocols, DisableCompression: true, IdleConnTimeout: http2IdleTimeout, MaxResponseHeaderBytes: maxHeadSize,
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: maxHTTP2FrameSize, MaxReceiveBufferPerStream: http2ReceiveWindow},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			c, err := p.dialAt(ctx, route{outside: via.outside}, time.Time{})
			if err != nil {
				return nil, err
			}
			return c.Conn.Conn, nil
		},
	}
	if !stored.CompareAndSwap(nil, t) {
		return p.transport(via)
	}
	return t
}

func (p *Proxy) closeIdleHTTP2() {
	closeIdleConnections(p.http2.Load(), p.outsideHTTP2.Load())
}

func closeIdleConnections(transports ...*http.Transport) {
	for _, t := range transports {
		if t != nil {
			t.CloseIdleConnections()
		}
	}
}

// forward is attempt with the version of HTTP that suits the client and the upstream.
func (x *exchange) forward() (FailureStage, error) {
	req := x.request
	if req.HTTP2 && x.proxy.usesHTTP2(x.r) {
		return x.forwardHTTP2()
	}
	stage, err := x.forwardHTTP1()
	if only := &x.proxy.protocols.onlyHTTP2; err == nil && req.HTTP2 && only.result() == supportUnknown {
		only.known.Store(int32(protocolUnsupported))
	}
	if err != nil && stage == StageSent && req.HTTP2 && x.proxy.failedBecauseHTTP2Only(x.ctx, err) && x.upload == nil {
		x.closeConn()
		return x.forwardHTTP2()
	}
	return stage, err
}

// forwardHTTP2 is attempt with HTTP/2.
func (x *exchange) forwardHTTP2() (stage FailureStage, err error) {
	x.task.MarkBlocking()
	if err := x.ctx.Err(); err != nil {
		return StageClientFailed, err
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(x.ctx))
	defer cancel(nil)
	client := x.ctx // x may be reused when the function runs
	stopWatching := context.AfterFunc(client, func() { cancel(context.Cause(client)) })
	defer stopWatching()
	out, err := x.newHTTP2Request(ctx)
	if err != nil {
		return StageClientFailed, err
	}
	limit := &streamDeadline{cancel: cancel}
	limit.set(x.deadline())
	defer limit.set(time.Time{})
	stage = StageSent
	response, err := x.roundTripHTTP2(out)
	if err == nil {
		stage, err = x.writeHTTP2Response(response, limit)
		if shared := x.request.shared; err == nil && shared != nil && !grpccall.IsGRPC(x.r) {
			stopWatching() // see conn.onClientDisconnect
			x.awaitUploadEnd(shared.attemptDone(), shared.progressCount)
		}
		_ = response.Body.Close()
	}
	if x.proxy.pool.isClosed() {
		x.proxy.closeIdleHTTP2()
	}
	var bodyErr error
	if shared := x.request.shared; shared != nil {
		bodyErr = shared.endAttempt()
	}
	if err == nil || err == ErrRejected {
		return stage, err
	}
	if errors.Is(err, ErrUnreachable) || errors.Is(err, ErrNoOutsideRoute) {
		return StageNotSent, err
	}
	if bodyErr == nil {
		err = x.classifyHTTP2Error(ctx, err)
	} else {
		err = bodyErr
	}
	if stage != StageResponding && (bodyErr != nil || errors.Is(err, context.Canceled)) {
		stage = StageClientFailed
	}
	return stage, err
}

// streamDeadline cancels a stream at a deadline that can change.
type streamDeadline struct {
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// set replaces the deadline. Zero means no deadline.
func (l *streamDeadline) set(deadline time.Time) {
	if l.timer != nil {
		l.timer.Stop()
	}
	if !deadline.IsZero() {
		l.timer = time.AfterFunc(time.Until(deadline), func() { l.cancel(context.DeadlineExceeded) })
	}
}

// classifyHTTP2Error is classifyError for a stream with the context ctx.
func (x *exchange) classifyHTTP2Error(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	// gRPC servers reset a stream at its deadline.
	if deadline, ok := grpccall.Deadline(x.r); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return fmt.Errorf("the deadline of the gRPC client has passed: %w", context.DeadlineExceeded)
	}
	return x.classifyError(err)
}

// newHTTP2Request returns the request for the upstream.
func (x *exchange) newHTTP2Request(ctx context.Context) (*http.Request, error) {
	req, r := x.request, x.r
	path, ok := req.Path, true
	if path == "" {
		path, ok = requestTarget(r)
	}
	if !ok || !validPath(path) || !http1.ValidHost(r.Host) || !req.Header.valid() || !validTrailers(r.Trailer) {
		return nil, &requestbody.Error{Status: http.StatusBadRequest, Err: errInvalidRequest}
	}
	host := cmp.Or(r.Host, x.proxy.host)
	path = x.proxy.base + path
	if strings.HasPrefix(path, "//") {
		path = "//" + host + path // otherwise net/url takes the first segment for a host
	}
	out := (&http.Request{
		Method: r.Method, URL: &url.URL{Scheme: "http", Host: "upstream", Opaque: path}, Host: host,
		Header: x.http2RequestHeader(), ContentLength: req.length, Trailer: r.Trailer,
	}).WithContext(ctx)
	if req.length == 0 {
		return out, nil
	}
	if req.shared == nil {
		req.shared = &replayableBody{request: req, total: int64(len(req.buffered))}
		if !req.bodyRead {
			req.shared.buf = make([]byte, maxHTTP2FrameSize)
		}
		req.MaxBuffered = max(req.MaxBuffered, maxBufferedHTTP2)
		// The read that ends the body writes the trailers, which a second attempt would read.
		req.bodyLost = len(r.Trailer) > 0 && !req.bodyRead
	}
	var err error
	out.GetBody = req.shared.open // for streams that the upstream has refused or ignored after a GOAWAY
	out.Body, err = out.GetBody()
	return out, err
}

// http2RequestHeader returns the headers that appendHeaders sends with HTTP/1.1.
func (x *exchange) http2RequestHeader() http.Header {
	r := x.r
	h := make(http.Header, len(r.Header)+len(x.request.Header)+1)
	h["User-Agent"] = nil // so that net/http does not add its own
	for name, values := range r.Header {
		if forwardable(name) && name != "Expect" && !http1.HasToken(r.Header["Connection"], name) {
			h[name] = values
		}
	}
	for _, f := range x.request.Header {
		h[f.name] = nil
		if f.value != "" && forwardable(f.name) && f.name != "Expect" {
			h[f.name] = []string{f.value}
		}
	}
	if http1.HasToken(r.Header["Te"], "trailers") {
		h["Te"] = []string{"trailers"}
	}
	if x.proxy.HideDisconnect {
		delete(h, grpccall.HeaderTimeout) // the server would reset the stream at that time, and work on
	} else if deadline, ok := grpccall.Deadline(r); ok { // without the time that the call has waited
		h[grpccall.HeaderTimeout] = []string{grpccall.FormatTimeout(time.Until(deadline))}
	}
	return h
}

// writeHTTP2Response sends the response to the client, unless AcceptResponse rejects it.
func (x *exchange) writeHTTP2Response(response *http.Response, limit *streamDeadline) (FailureStage, error) {
	req, head := x.request, &x.head
	*head = responseHead{status: response.StatusCode, fields: head.fields[:0], fromWatchdog: head.fromWatchdog}
	for name, values := range response.Header {
		for _, value := range values {
			head.fields = append(head.fields, headerField{name, value})
		}
	}
	contentType := response.Header.Get("Content-Type")
	head.eventStream = isMediaType(contentType, "text/event-stream")
	if head.status < 200 || head.status > 999 {
		return StageSent, errMalformedStatusLine
	}
	if req.AcceptResponse != nil && !req.AcceptResponse(head.status, head) {
		rejected := &Response{Status: head.status, header: http.Header{}}
		head.copyTo(rejected.header)
		limit.set(time.Now().Add(rejectedResponseReadTimeout))
		_, _ = io.Copy(rejected, response.Body)
		x.w = rejected
		return StageRejected, ErrRejected
	}
	if err := x.reserveResponseTransfer(response.ContentLength); err != nil {
		return StageClientFailed, err
	}
	if req.shared != nil {
		req.shared.markLastAttempt()
	}
	h := x.w.Header()
	head.copyTo(h)
	omit := []string{"Content-Type"} // what net/http would add
	if grpccall.IsGRPC(x.r) {
		omit = []string{"Content-Type", "Content-Length", "Date"}
	}
	for _, name := range omit {
		if h[name] == nil {
			h[name] = nil
		}
	}
	x.modifyHeader(h)
	x.headerDeadline = time.Time{}
	if head.eventStream {
		x.reportLongLived()
		x.writeDeadline = time.Time{}
		_ = http.NewResponseController(x.w).SetWriteDeadline(x.execDeadline)
	}
	limit.set(x.deadline())
	x.w.WriteHeader(head.status)
	if head.hasNoBody(x.r.Method) {
		return StageResponding, nil
	}
	return StageResponding, x.copyHTTP2Body(response, limit.cancel)
}

// copyHTTP2Body sends the body and the trailers. A response that consists only of a header, as errors
// of gRPC do, has the length 0 and is not flushed, so that it remains one frame.
func (x *exchange) copyHTTP2Body(response *http.Response, cancel context.CancelCauseFunc) (err error) {
	streamed := response.ContentLength < 0 || response.ContentLength > 0 && x.head.eventStream
	control := http.NewResponseController(x.w)
	var backlog *backlogWatcher
	if response.ContentLength < 0 && x.request.Memory != nil {
		backlog = &backlogWatcher{request: x.request, w: x.w, stopUpstream: cancel}
		defer func() { err = cmp.Or(backlog.endWrite(), err) }()
	}
	flush := func() error {
		if err := control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return clientError{err}
		}
		return nil
	}
	body := http2BodyReader{body: response.Body, memory: x.request.Memory, small: x.in.LendBuffer()}
	defer body.returnLargeBuffer()
	for {
		if streamed {
			if err := flush(); err != nil {
				return err
			}
		}
		if err := backlog.endWrite(); err != nil {
			return err
		}
		data, err := body.next()
		if len(data) > 0 {
			if x.traffic != nil {
				x.traffic.RecordData(false)
			}
			backlog.beginWrite()
			if _, err := x.w.Write(data); err != nil {
				return clientError{err}
			}
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
	}
	for name, values := range response.Trailer {
		if forwardable(name) && !x.head.isDroppedHeader(name) && len(values) > 0 {
			x.w.Header()[http.TrailerPrefix+name] = values
		}
	}
	return nil
}
