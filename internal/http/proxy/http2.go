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
	// frameSize is the largest frame that an upstream may send, and the size of the buffers of
	// a stream.
	frameSize = 16 << 10
	// responseWindow is how much of a response is received before the client reads it.
	responseWindow = 256 << 10
	// maxBufferedHTTP2 is Request.MaxBuffered for HTTP/2. It is more than can be sent to a
	// fwatchdog before it admits or rejects the request.
	maxBufferedHTTP2 = 2 * contract.StreamWindowSize
	// http2IdleTimeout is how long an unused connection is kept. It can be long, because servers
	// announce with GOAWAY that they close one.
	http2IdleTimeout = time.Minute
)

// transport returns the client for HTTP/2, which only exists if it is used.
func (p *Proxy) transport() *http.Transport {
	if t := p.http2.Load(); t != nil {
		return t
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	t := &http.Transport{
		Protocols: protocols, DisableCompression: true, IdleConnTimeout: http2IdleTimeout, MaxResponseHeaderBytes: maxHeadSize,
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: frameSize, MaxReceiveBufferPerStream: responseWindow},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			c, err := p.dial(ctx, time.Time{})
			if err != nil {
				return nil, err
			}
			return c.Conn.Conn, nil
		},
	}
	if !p.http2.CompareAndSwap(nil, t) {
		return p.transport()
	}
	return t
}

func (p *Proxy) closeIdleHTTP2() {
	if t := p.http2.Load(); t != nil {
		t.CloseIdleConnections()
	}
}

// attemptAny is attempt with the version of HTTP that suits the client and the upstream.
func (x *exchange) attemptAny() (Stage, error) {
	req := x.request
	if req.HTTP2 && x.proxy.usesHTTP2(x.r) {
		return x.attemptHTTP2()
	}
	stage, err := x.attempt()
	if only := &x.proxy.protocols.onlyHTTP2; err == nil && req.HTTP2 && only.result() == supportUnknown {
		only.known.Store(int32(unsupported))
	}
	if err != nil && stage == Sent && req.HTTP2 && x.proxy.refusesHTTP1(x.ctx, err) && x.upload == nil {
		x.closeConn()
		return x.attemptHTTP2()
	}
	return stage, err
}

// attemptHTTP2 is attempt with HTTP/2.
func (x *exchange) attemptHTTP2() (stage Stage, err error) {
	x.task.WillBlock()
	if err := x.ctx.Err(); err != nil {
		return ClientFailed, err
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(x.ctx))
	defer cancel(nil)
	client := x.ctx // x may be reused when the function runs
	stopWatching := context.AfterFunc(client, func() { cancel(context.Cause(client)) })
	defer stopWatching()
	out, err := x.requestHTTP2(ctx)
	if err != nil {
		return ClientFailed, err
	}
	limit := &streamLimit{cancel: cancel}
	limit.set(x.deadline())
	defer limit.set(time.Time{})
	stage = Sent
	response, err := x.roundTripHTTP2(out)
	if err == nil {
		stage, err = x.responseHTTP2(response, limit)
		if shared := x.request.shared; err == nil && shared != nil && !grpccall.Is(x.r) {
			stopWatching() // see conn.clientGone
			x.awaitUploadEnd(shared.sent(), shared.progressCount)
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
	if errors.Is(err, ErrUnreachable) {
		return NotSent, err
	}
	if bodyErr == nil {
		err = x.classifyHTTP2(ctx, err)
	} else {
		err = bodyErr
	}
	if stage != Responding && (bodyErr != nil || errors.Is(err, context.Canceled)) {
		stage = ClientFailed
	}
	return stage, err
}

// streamLimit cancels a stream at a deadline that can change.
type streamLimit struct {
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// set replaces the deadline. Zero means no deadline.
func (l *streamLimit) set(deadline time.Time) {
	if l.timer != nil {
		l.timer.Stop()
	}
	if !deadline.IsZero() {
		l.timer = time.AfterFunc(time.Until(deadline), func() { l.cancel(context.DeadlineExceeded) })
	}
}

// classifyHTTP2 is classifyError for a stream with the context ctx.
func (x *exchange) classifyHTTP2(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); errors.Is(cause, context.DeadlineExceeded) {
		return cause
	}
	// gRPC servers reset a stream at its deadline.
	if deadline, ok := grpccall.Deadline(x.r); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return fmt.Errorf("the deadline of the gRPC client has passed: %w", context.DeadlineExceeded)
	}
	return x.classifyError(err)
}

// requestHTTP2 returns the request for the upstream.
func (x *exchange) requestHTTP2(ctx context.Context) (*http.Request, error) {
	req, r := x.request, x.r
	path, ok := req.Path, true
	if path == "" {
		path, ok = target(r)
	}
	if !ok || !validPath(path) || !http1.ValidHost(r.Host) || !req.Header.valid() || !validTrailers(r.Trailer) {
		return nil, &requestbody.Error{Status: http.StatusBadRequest, Err: errTarget}
	}
	host := cmp.Or(r.Host, x.proxy.host)
	path = x.proxy.base + path
	if strings.HasPrefix(path, "//") {
		path = "//" + host + path // otherwise net/url takes the first segment for a host
	}
	out := (&http.Request{
		Method: r.Method, URL: &url.URL{Scheme: "http", Host: "upstream", Opaque: path}, Host: host,
		Header: x.headerHTTP2(), ContentLength: req.length, Trailer: r.Trailer,
	}).WithContext(ctx)
	if req.length == 0 {
		return out, nil
	}
	if req.shared == nil {
		req.shared = &sharedBody{request: req, total: int64(len(req.buffered))}
		if !req.bodyRead {
			req.shared.buf = make([]byte, frameSize)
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

// headerHTTP2 returns the headers that appendHeaders sends with HTTP/1.1.
func (x *exchange) headerHTTP2() http.Header {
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

// responseHTTP2 sends the response to the client, unless AcceptResponse rejects it.
func (x *exchange) responseHTTP2(response *http.Response, limit *streamLimit) (Stage, error) {
	req, head := x.request, &x.head
	*head = responseHead{status: response.StatusCode, fields: head.fields[:0], fromWatchdog: head.fromWatchdog}
	for name, values := range response.Header {
		for _, value := range values {
			head.fields = append(head.fields, field{name, value})
		}
	}
	contentType := response.Header.Get("Content-Type")
	head.eventStream = isMediaType(contentType, "text/event-stream")
	if head.status < 200 || head.status > 999 {
		return Sent, errStatusLine
	}
	if req.AcceptResponse != nil && !req.AcceptResponse(head.status, head) {
		rejected := &Response{Status: head.status, header: http.Header{}}
		head.copyTo(rejected.header)
		limit.set(time.Now().Add(rejectedReadTimeout))
		_, _ = io.Copy(rejected, response.Body)
		x.w = rejected
		return Rejected, ErrRejected
	}
	if err := x.reserveResponse(response.ContentLength); err != nil {
		return ClientFailed, err
	}
	if req.shared != nil {
		req.shared.markLastAttempt()
	}
	h := x.w.Header()
	head.copyTo(h)
	omit := []string{"Content-Type"} // what net/http would add
	if grpccall.Is(x.r) {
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
		x.beginLongLived()
		x.writeDeadline = time.Time{}
		_ = http.NewResponseController(x.w).SetWriteDeadline(x.execDeadline)
	}
	limit.set(x.deadline())
	x.w.WriteHeader(head.status)
	if head.hasNoBody(x.r.Method) {
		return Responding, nil
	}
	return Responding, x.copyHTTP2(response)
}

// copyHTTP2 sends the body and the trailers. A response that consists only of a header, as errors
// of gRPC do, has the length 0 and is not flushed, so that it remains one frame.
func (x *exchange) copyHTTP2(response *http.Response) error {
	streamed := response.ContentLength < 0 || response.ContentLength > 0 && x.head.eventStream
	control := http.NewResponseController(x.w)
	flush := func() error {
		if err := control.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return clientError{err}
		}
		return nil
	}
	for buf := x.in.LendBuffer(); ; {
		if streamed {
			if err := flush(); err != nil {
				return err
			}
		}
		n, err := response.Body.Read(buf)
		if n > 0 {
			if x.traffic != nil {
				x.traffic.Sent(false)
			}
			start := time.Now()
			if _, err := x.w.Write(buf[:n]); err != nil {
				return clientError{err}
			}
			if response.ContentLength < 0 && time.Since(start) > slowWriteThreshold {
				if err := x.request.reserve(MaxTransferBufferSize); err != nil {
					return err
				}
			}
		}
		if err == io.EOF {
			break
		}
		if err != nil {
			return err
		}
		if n == len(buf) && n < copyBufferSize {
			large := copyBuffers.Get().(*[copyBufferSize]byte)
			defer copyBuffers.Put(large)
			buf = large[:]
		}
	}
	for name, values := range response.Trailer {
		if forwardable(name) && !x.head.isDroppedHeader(name) && len(values) > 0 {
			x.w.Header()[http.TrailerPrefix+name] = values
		}
	}
	return nil
}
