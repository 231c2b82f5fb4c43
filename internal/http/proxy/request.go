package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/http/requestbody"
)

const (
	// DefaultMaxBuffered is the default of Request.MaxBuffered. It fits into the
	// buffers of a socket, so that the write does not wait for the upstream.
	DefaultMaxBuffered = maxInlineBody
	// maxRejectedBody limits Response.Body.
	maxRejectedBody = 16 << 10
	// firstReadSize is the initial size of the buffer for a body. It only grows
	// when the client has sent that much.
	firstReadSize = 4 << 10
)

var (
	errBodyNotBuffered = errors.New("the request body was already sent and is not buffered")
	errUploadCanceled  = errors.New("upload canceled")
)

// Request is a client's request that is sent to one upstream after another until
// one of them responds. Only the goroutine of its handler may use it.
//
// A body of known length up to MaxBuffered is read before the first attempt and
// sent together with the head. A longer body is announced with
// Expect: 100-continue. It is not read from the client before an upstream asks for
// it, which a fwatchdog does when it has admitted the request. A body of unknown
// length is handled in the same way, but upstreams other than fwatchdog get it
// immediately, because the client may wait for a response before it sends more.
// An upstream that responds without asking gets the body too, unless its response is rejected.
// The first MaxBuffered bytes of both are buffered until a response begins. If more
// was read, no further attempt is possible.
//
// There is no time limit for a response that has begun or for an upgraded
// connection. Both end when the client or the upstream closes them.
type Request struct {
	// Set the fields before the first SendTo. Path, Header, Watchdog and
	// HeaderTimeout may be changed before each call.

	// Path replaces the client's path and query, and is sent unchanged. It begins
	// with a slash. If it is empty, the client's path and query are sent.
	Path string
	// Header replaces headers of the client. Host and the headers that frame the body cannot be
	// replaced.
	Header HeaderOverrides
	// ResponseFields replace headers of the response. They must be valid and have values, and must
	// describe neither the length nor the connection.
	ResponseFields HeaderOverrides
	// MaxBuffered limits how many bytes of the body are buffered; 0 is
	// DefaultMaxBuffered.
	MaxBuffered int
	// MaxBody limits the body, in bytes; 0 means no limit.
	MaxBody int64
	// OnBuffer is called before the buffer for the body grows by delta bytes, and
	// after it shrinks (delta is negative). An error prevents the growth. An upload
	// that has begun continues, but the body cannot be sent again. Otherwise
	// BufferBody or SendTo returns the error at stage StageClientFailed. OnBuffer may be
	// called by another goroutine than the handler's, but not concurrently. It may
	// be nil.
	OnBuffer func(delta int) error
	// OnTransfer is called with the memory that a long body may take in the kernel's buffers: before a
	// response of known length, and otherwise when it turns out. An error ends the attempt. It may be called
	// several times, also by two goroutines at once, and may be nil.
	OnTransfer func(size int64) error
	// OnUploadEnd is called when a body that is streamed to an HTTP/1 upstream has been read to its end, with the size of
	// its buffer, or 0 if it did not fit. It is called at most once, by another goroutine than the handler's, and may be nil.
	OnUploadEnd func(buffered int)
	// Memory limits the other buffers. It may be nil.
	Memory Memory
	// SmallWindow keeps the kernel's buffer for a long response at its initial size.
	SmallWindow bool
	// AcceptResponse reports whether a response is forwarded to the client. It is
	// called before any part of the response is forwarded. If it returns false,
	// SendTo returns the response at StageRejected. It is not called for interim
	// responses (1xx) and upgrades. If it is nil, all responses are forwarded.
	AcceptResponse func(status int, h ResponseHeader) bool
	// ModifyResponse may change the header that the client gets: that of the
	// http.ResponseWriter, with the upstream's header copied into it. It may be nil.
	ModifyResponse func(status int, h http.Header)
	// Inspects reports whether ModifyResponse reads or replaces the field with a canonical name. It may
	// not get the others, and never gets Content-Length. If Inspects is nil, it gets all.
	Inspects func(status int, name string) bool
	// OnLongLived is called when the connection has been upgraded, or an event stream begins. It may be nil,
	// and so may its result.
	OnLongLived func() TrafficObserver
	// Watchdog means that the next upstream is known to be a fwatchdog. Its headers
	// X-Watchdog-Reject and X-OpenFaaS-Internal are forwarded; those of other
	// upstreams are removed before AcceptResponse is called. Because the request
	// may wait in its queue, there is no time limit for it to ask for a long body;
	// other upstreams get the body after a second.
	Watchdog bool
	// Reuse says whether the connection is used for other requests.
	Reuse ReusePolicy
	// MaybeWatchdog means that the next upstream may be a fwatchdog. Only its headers
	// are treated as with Watchdog.
	MaybeWatchdog bool
	// Plain means that the next upstream rejects no request for another one to take. It gets Expect: 100-continue
	// only from the client, because some servers then drop the body if their handler sets the status first.
	Plain bool
	// HTTP2 lets a request that arrived with HTTP/2 be sent with HTTP/2, if the upstream
	// speaks it.
	HTTP2 bool
	// HeaderTimeout limits the time from SendTo to the head of the response. It
	// does not apply after the upstream has asked for a long body. 0 means no limit.
	HeaderTimeout time.Duration

	w http.ResponseWriter
	r *http.Request

	prepared bool  // BufferBody was called
	bodyErr  error // error of BufferBody
	length   int64 // length of the body, -1 if unknown
	buffered []byte
	spare    []byte // memory for a short body, which Reset keeps
	reported int    // sum of all deltas that OnBuffer has accepted
	bodyRead bool   // the body was read to its end
	// bodyLost means that the body cannot be sent again: more was read than is
	// buffered, or the body is invalid.
	bodyLost bool
	// reading is true while an upload may read the client's body.
	reading atomic.Bool
	shared  *replayableBody // nil before an attempt with HTTP/2
}

// ResponseHeader is the header of a response.
type ResponseHeader interface {
	// Get returns the first value of the header with that canonical name.
	Get(name string) string
	// GetUnfiltered is Get, but also returns headers that are not forwarded.
	GetUnfiltered(name string) string
}

// FailureStage is the point at which an attempt failed. It determines whether another
// attempt is allowed.
type FailureStage uint8

const (
	// StageNotSent means that the upstream has not received any part of the request: the
	// connection was refused, timed out, or was closed before the request was
	// written. The request can be sent to another upstream, with any method.
	StageNotSent FailureStage = iota
	// StageRejected means that AcceptResponse returned false for the response, which is
	// in AttemptError.Response.
	StageRejected
	// StageSent means that the upstream may have received a part of the request or all of
	// it, and that there is no response: the connection failed, HeaderTimeout was
	// exceeded, or the response is not valid HTTP. Only an idempotent request may be
	// sent again.
	StageSent
	// StageResponding means that the client has received a part of the response. Its
	// connection must be aborted, so that the response does not look complete. The
	// error is context.Canceled if the client has disconnected.
	StageResponding
	// StageClientFailed means that the upstream is not the cause, and that another
	// upstream would not help. The error is context.Canceled if the client has
	// disconnected, a *requestbody.Error with the status to respond with if its
	// request is too large, too slow or malformed, or the error of Request.OnBuffer or OnTransfer.
	StageClientFailed
)

func (s FailureStage) String() string {
	return [...]string{"not sent", "rejected", "sent, no response", "response interrupted", "client failed"}[s]
}

// AttemptError is the error of a failed attempt to send a Request.
type AttemptError struct {
	Stage FailureStage
	// Final means that a further attempt is useless: more of the body was read than
	// is buffered, or the response was not valid HTTP.
	Final bool
	// Repeated means that the upstream has received the request, and maybe twice.
	Repeated bool
	// Response is the rejected response at StageRejected, otherwise nil.
	Response *Response
	// Err is the cause. It is or wraps context.Canceled (the client has
	// disconnected), context.DeadlineExceeded, a *requestbody.Error, ErrUnreachable
	// or ErrBadResponse.
	Err error
}

func (e *AttemptError) Error() string {
	if e.Response != nil {
		return fmt.Sprintf("%s: status %d", e.Stage, e.Response.Status)
	}
	return fmt.Sprintf("%s: %v", e.Stage, e.Err)
}

func (e *AttemptError) Unwrap() error { return e.Err }

// IsLocalResourceExhaustion reports whether the attempt failed because this process or machine
// had no descriptor, port or memory left for a connection. The upstream may work.
func (e *AttemptError) IsLocalResourceExhaustion() bool {
	for _, target := range []error{syscall.EMFILE, syscall.ENFILE, syscall.EADDRNOTAVAIL, syscall.ENOBUFS, syscall.ENOMEM} {
		if errors.Is(e.Err, target) {
			return true
		}
	}
	return false
}

// NewRequest returns a Request for a request that a server has received.
// Call Close before the handler returns.
func NewRequest(w http.ResponseWriter, r *http.Request) *Request {
	return &Request{w: w, r: r}
}

// Reset prepares req for another request. It keeps only the functions and some memory, so nothing
// may use the previous request any more.
func (req *Request) Reset(w http.ResponseWriter, r *http.Request) {
	*req = Request{
		w: w, r: r, Header: req.Header.emptiedForReuse(), ResponseFields: req.ResponseFields.emptiedForReuse(), spare: req.spare,
		OnBuffer: req.OnBuffer, AcceptResponse: req.AcceptResponse, ModifyResponse: req.ModifyResponse, Inspects: req.Inspects,
		OnLongLived: req.OnLongLived, OnTransfer: req.OnTransfer, OnUploadEnd: req.OnUploadEnd,
	}
}

// BufferBody reads the body if it fits into the buffer, until the deadline; a zero
// time means no deadline. It does not read a body that is longer, that has an unknown
// length, or for which the client expects 100 Continue.
//
// SendTo calls BufferBody. Call it earlier if the request waits before SendTo. Only
// the first call has an effect. The error is an *AttemptError at stage StageClientFailed.
func (req *Request) BufferBody(deadline time.Time) error {
	if !req.prepared {
		req.prepared = true
		req.bodyErr = req.bufferBody(deadline)
	}
	if req.bodyErr != nil {
		return &AttemptError{Stage: StageClientFailed, Final: true, Err: req.bodyErr}
	}
	return nil
}

func (req *Request) bufferBody(deadline time.Time) error {
	r := req.r
	req.length = r.ContentLength
	switch {
	case !hasBody(r):
		req.length, req.bodyRead = 0, true
		return nil
	case req.MaxBody > 0 && req.length > req.MaxBody:
		return requestbody.ConvertReadError(r, requestbody.ErrTooLarge)
	case req.length < 0, req.length > int64(req.maxBuffered()), expectsContinue(r) && upgradeProtocols(r) == "":
		// If the length is unknown, the client may wait for a response before it
		// sends more.
		return nil
	}
	if !deadline.IsZero() {
		control := http.NewResponseController(req.w)
		_ = control.SetReadDeadline(deadline)
		defer func() { _ = control.SetReadDeadline(time.Time{}) }()
	}
	for _, size := range []int{min(int(req.length), firstReadSize), int(req.length)} {
		if err := req.growBuffer(size); err != nil {
			return err
		}
		n, err := io.ReadFull(r.Body, req.buffered[len(req.buffered):size])
		req.buffered = req.buffered[:len(req.buffered)+n]
		if err != nil {
			return requestbody.ConvertReadError(r, err)
		}
	}
	req.bodyRead = true
	return nil
}

// bufferBodyForOneAttempt is BufferBody for a single attempt: what is not read now is not buffered
// later.
func (req *Request) bufferBodyForOneAttempt() error {
	err := req.bufferBody(time.Time{})
	req.bodyLost = !req.bodyRead
	return err
}

// readAll is bufferBodyForOneAttempt for a body of any length. A long one is then sent as if it came from the client, so that its
// memory becomes free while the upstream receives it.
func (req *Request) readAll(body *requestbody.Buffer) error {
	if err := body.ReadRequest(req.r, req.MaxBody); err != nil {
		return err
	}
	req.length = body.Size()
	if content, ok := body.HeapContent(); ok {
		req.buffered, req.bodyRead = content, true
		return nil
	}
	req.r = req.r.Clone(req.r.Context())
	req.r.Header.Del("Expect")
	req.r.Body, req.bodyLost = body, true
	return nil
}

// SendTo sends the request to an upstream and the response to the client. The
// error is nil if the response is complete, otherwise an *AttemptError. Unless
// its stage is StageResponding, nothing was written to the client.
//
// If a reused connection fails before the first byte of the response, SendTo tries
// once more on a new one, provided that the body is still buffered, and that the
// request is idempotent or was certainly not received.
func (req *Request) SendTo(p *Proxy) error {
	if err := req.BufferBody(time.Time{}); err != nil {
		return err
	}
	if req.bodyLost {
		return &AttemptError{Stage: StageClientFailed, Final: true, Err: errBodyNotBuffered}
	}
	x := newExchange()
	defer x.release()
	x.begin(p, req)
	stage, err := x.forward()
	if err == nil {
		return nil
	}
	e := &AttemptError{Stage: stage, Err: err, Final: req.bodyLost || isMalformedResponse(err), Repeated: x.repeated}
	if stage == StageRejected {
		e.Response = x.w.(*Response)
	}
	return e
}

// Close releases the buffer.
func (req *Request) Close() {
	req.shared.interruptClientRead()
	req.releaseBuffer()
}

func (req *Request) maxBuffered() int {
	if req.MaxBuffered > 0 {
		return req.MaxBuffered
	}
	return DefaultMaxBuffered
}

// growBuffer makes room for size bytes in the buffer.
func (req *Request) growBuffer(size int) error {
	if size <= cap(req.buffered) {
		return nil
	}
	if err := req.reportBufferChange(size - cap(req.buffered)); err != nil {
		return err
	}
	if req.buffered == nil && size <= firstReadSize {
		if cap(req.spare) < size {
			req.spare = make([]byte, 0, size)
		}
		req.buffered = req.spare[:0:size]
		return nil
	}
	grown := make([]byte, len(req.buffered), size)
	copy(grown, req.buffered)
	req.buffered = grown
	return nil
}

func (req *Request) reportBufferChange(delta int) error {
	if req.OnBuffer != nil && delta != 0 {
		if err := req.OnBuffer(delta); err != nil {
			return err
		}
	}
	req.reported += delta
	return nil
}

func (req *Request) releaseBuffer() {
	if req.buffered != nil {
		req.buffered = nil
		_ = req.reportBufferChange(-req.reported)
	}
}

// bufferUpload adds a part of the body, which is sent to an upstream, to the buffer. If
// it does not fit, the buffer is released.
func (req *Request) bufferUpload(p []byte) {
	if req.bodyLost || len(p) == 0 {
		return
	}
	size := len(req.buffered) + len(p)
	if size > cap(req.buffered) {
		room := min(req.maxBuffered(), max(size, 2*cap(req.buffered)))
		if size > room || req.growBuffer(room) != nil {
			req.bodyLost = true
			req.releaseBuffer()
			return
		}
	}
	req.buffered = append(req.buffered, p...)
}

// bodyReader reads the body for one upload: first the buffered part, then the rest from
// the client.
type bodyReader struct {
	request *Request
	off     int
	upload  *upload
}

// Read implements io.Reader.
func (b *bodyReader) Read(p []byte) (int, error) {
	req := b.request
	if b.off < len(req.buffered) {
		n := copy(p, req.buffered[b.off:])
		b.off += n
		return n, nil
	}
	if req.bodyRead {
		return 0, io.EOF
	}
	// finishUpload sets canceled before it checks reading, and this function sets
	// reading before it checks canceled. So at least one of them notices the other.
	req.reading.Store(true)
	defer req.reading.Store(false)
	if b.upload.canceled.Load() {
		return 0, errUploadCanceled
	}
	body := io.Reader(req.r.Body)
	if req.shared != nil {
		body = req.shared
	}
	n, err := body.Read(p)
	b.off += n
	if b.off > maxInlineBody {
		err = cmp.Or(req.reserveTransferBuffer(cmp.Or(max(req.length, 0), MaxTransferBufferSize)), err)
	}
	req.bufferUpload(p[:n])
	req.bodyRead = err == io.EOF
	if req.bodyRead && req.OnUploadEnd != nil {
		req.OnUploadEnd(cap(req.buffered))
	}
	req.bodyLost = req.bodyLost || err != nil && err != io.EOF
	return n, err
}

// Response is a rejected response. It implements http.ResponseWriter, to which the
// exchange writes the response.
type Response struct {
	Status int
	header http.Header
	// Body contains at most the first 16 KiB.
	Body []byte
}

// Header returns the headers that may be forwarded to the client.
func (resp *Response) Header() http.Header { return resp.header }

// WriteHeader implements http.ResponseWriter.
func (resp *Response) WriteHeader(status int) { resp.Status = status }

// Write implements http.ResponseWriter.
func (resp *Response) Write(p []byte) (int, error) {
	room := maxRejectedBody - len(resp.Body)
	resp.Body = append(resp.Body, p[:min(len(p), room)]...)
	if len(p) > room {
		return room, ErrRejected
	}
	return len(p), nil
}

// WriteResponse sends a rejected response to the client, for callers that make no
// further attempt. It calls ModifyResponse.
func (req *Request) WriteResponse(resp *Response) {
	h := req.w.Header()
	maps.Copy(h, resp.header)
	if req.r.Method != http.MethodHead {
		h["Content-Length"] = []string{strconv.Itoa(len(resp.Body))}
	}
	req.ResponseFields.ApplyTo(h)
	if req.ModifyResponse != nil {
		req.ModifyResponse(resp.Status, h)
	}
	req.w.WriteHeader(resp.Status)
	_, _ = req.w.Write(resp.Body)
}
