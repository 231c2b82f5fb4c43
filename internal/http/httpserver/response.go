package httpserver

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/socket"
)

// bodyBufferSize is how much of a response's body is collected before it is sent.
const bodyBufferSize = 4 << 10

// sniffLength is how much of a body http.DetectContentType considers.
const sniffLength = 512

// outputBuffer has the beginning of a response until it is sent in one write.
type outputBuffer struct{ head, body []byte }

// maxPooledOutputSize is the largest buffer that is kept for other responses.
const maxPooledOutputSize = 32 << 10

var outputBufferPool = sync.Pool{New: func() any {
	return &outputBuffer{head: make([]byte, 0, bodyBufferSize), body: make([]byte, 0, bodyBufferSize)}
}}

// response is the http.ResponseWriter of a request. It also implements http.Hijacker,
// http.Flusher, io.ReaderFrom, io.StringWriter and everything of http.ResponseController.
type response struct {
	conn       *conn
	request    http.Request
	ctx        *requestContext
	body       *body       // of the request; nil if it has none
	ownBody    body        // memory for body
	head       requestHead // of the request
	start      time.Time   // when it began to arrive
	recyclable bool        // see AllowRequestReuse

	header   http.Header
	lines    RawHeader
	status   int   // 0 before WriteHeader
	length   int64 // Content-Length, -1 if the handler has set none
	written  int64 // bytes of the body that the handler has written
	trailers []string
	out      *outputBuffer // nil before WriteHeader and after the end
	headSent bool
	chunked  bool
	close    bool // the connection is closed after the response
	resets   bool // with a reset, because the response is incomplete
	awaited  bool // the handler reads the body of the request after the response
	ended    bool
	failed   error // a write to the client

	// mu is held while something is written, because a body that is read in another goroutine
	// may cause a 100 Continue.
	mu     sync.Mutex
	onWait WriteWaitListener // see SetWriteWaitListener
	next   socket.WriteHint  // after the current write
}

// Header implements http.ResponseWriter.
func (w *response) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter. It sends a status of 1xx at once.
func (w *response) WriteHeader(status int) {
	if w.status != 0 || w.ended {
		return
	}
	if status < 100 || status > 999 {
		panic("invalid status " + strconv.Itoa(status))
	}
	if status < 200 && status != http.StatusSwitchingProtocols {
		w.writeInformational(status)
		return
	}
	w.mu.Lock()
	w.status = status
	w.mu.Unlock()
	w.out = outputBufferPool.Get().(*outputBuffer)
	w.out.head = w.appendHeader(append(w.appendStatus(w.out.head[:0], status), w.lines.text...))
}

func (w *response) appendStatus(b []byte, status int) []byte {
	b = append(b, "HTTP/1."...)
	b = append(b, byte('0'+w.head.minor), ' ')
	b = strconv.AppendInt(b, int64(status), 10)
	b = append(b, ' ')
	b = append(b, http.StatusText(status)...)
	return append(b, "\r\n"...)
}

// appendHeader appends the handler's header, except for the fields that describe the length and
// the connection. They are known later.
func (w *response) appendHeader(b []byte) []byte {
	for name, values := range w.header {
		switch name {
		case "Content-Length":
			if len(values) > 0 && w.status != http.StatusNoContent && w.status != http.StatusSwitchingProtocols {
				if n, ok := http1.ParseLength(values[0]); ok && values[0] != "" {
					w.length = n
				}
			}
			continue
		case "Transfer-Encoding":
			continue
		case "Connection":
			if w.status != http.StatusSwitchingProtocols {
				for _, value := range values {
					w.close = w.close || http1.HasToken([]string{value}, "close")
				}
				continue
			}
		case "Trailer":
			for _, list := range values {
				for trailer := range strings.SplitSeq(list, ",") {
					w.trailers = append(w.trailers, http.CanonicalHeaderKey(strings.TrimSpace(trailer)))
				}
			}
		}
		if strings.HasPrefix(name, http.TrailerPrefix) {
			continue
		}
		b = appendField(b, name, values)
	}
	if _, ok := w.header["Date"]; !ok && !w.lines.hasDate {
		b = append(b, "Date: "...)
		b = append(b, currentDate()...)
		b = append(b, "\r\n"...)
	}
	return b
}

var newlineReplacer = strings.NewReplacer("\r", " ", "\n", " ")

func appendField(b []byte, name string, values []string) []byte {
	if !http1.ValidName(name) {
		return b
	}
	for _, value := range values {
		b = append(b, name...)
		b = append(b, ": "...)
		if !http1.ValidValue(value) {
			value = newlineReplacer.Replace(value)
		}
		b = append(b, value...)
		b = append(b, "\r\n"...)
	}
	return b
}

func appendLength(b []byte, n int64) []byte {
	b = append(b, "Content-Length: "...)
	b = strconv.AppendInt(b, n, 10)
	return append(b, "\r\n"...)
}

// cachedDate is the value of the header Date for one second.
type cachedDate struct {
	second int64
	text   string
}

var lastDate atomic.Pointer[cachedDate]

func currentDate() string {
	now := time.Now()
	d := lastDate.Load()
	if d == nil || d.second != now.Unix() {
		d = &cachedDate{now.Unix(), now.UTC().Format(http.TimeFormat)}
		lastDate.Store(d)
	}
	return d.text
}

func (w *response) writeInformational(status int) {
	if w.head.minor == 0 {
		return
	}
	b := w.appendStatus(nil, status)
	for name, values := range w.header {
		if name != "Content-Length" && name != "Transfer-Encoding" {
			b = appendField(b, name, values)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.send(append(b, "\r\n"...))
}

// WriteWaitListener is notified by SetWriteWaitListener.
type WriteWaitListener interface{ OnWriteBlocked() }

// SetWriteWaitListener makes w notify waiter whenever a write has to wait for the client, until it is called with
// nil. It returns false if w does not come from a Server, or uses HTTP/2.
func SetWriteWaitListener(w http.ResponseWriter, waiter WriteWaitListener) (supported bool) {
	r := unwrapResponse(w)
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onWait = waiter
	return true
}

// writeContinue is called by the goroutine that reads the body.
func (w *response) writeContinue() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.status == 0 {
		w.send([]byte("HTTP/1.1 100 Continue\r\n\r\n"))
	}
}

// send writes to the client. The caller holds mu.
func (w *response) send(data ...[]byte) {
	if w.failed == nil {
		w.recordWriteError(w.conn.write(data, w.next, w.onWait))
	}
}

// recordWriteError is called with the result of a write. The caller holds mu.
func (w *response) recordWriteError(err error) {
	if err != nil {
		w.failed, w.close, w.conn.stalled = err, true, isTimeout(err)
		w.ctx.Disconnected()
	}
}

func allowsBody(status int) bool {
	return status >= 200 && status != http.StatusNoContent && status != http.StatusNotModified
}

// Write implements http.ResponseWriter.
func (w *response) Write(p []byte) (int, error) {
	if err := w.beginWrite(len(p)); err != nil || len(p) == 0 {
		return 0, err
	}
	if w.head.method == http.MethodHead {
		w.out.body = append(w.out.body, p[:min(len(p), sniffLength-min(sniffLength, len(w.out.body)))]...)
		return len(p), nil
	}
	if len(w.out.body)+len(p) <= bodyBufferSize {
		w.out.body = append(w.out.body, p...)
		return len(p), nil
	}
	if err := w.flush(p, false); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteString implements io.StringWriter.
func (w *response) WriteString(s string) (int, error) {
	if len(s) > bodyBufferSize || w.head.method == http.MethodHead {
		return w.Write([]byte(s))
	}
	if err := w.beginWrite(len(s)); err != nil || s == "" {
		return 0, err
	}
	if len(w.out.body)+len(s) > bodyBufferSize {
		if err := w.flush(nil, false); err != nil {
			return 0, err
		}
	}
	w.out.body = append(w.out.body, s...)
	return len(s), nil
}

// beginWrite checks whether n more bytes can be written.
func (w *response) beginWrite(n int) error {
	if w.ended {
		return http.ErrHijacked
	}
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if n == 0 {
		return nil
	}
	if !allowsBody(w.status) {
		return http.ErrBodyNotAllowed
	}
	w.written += int64(n)
	if w.length >= 0 && w.written > w.length {
		return http.ErrContentLength
	}
	return w.failed
}

// flush sends the header, if it was not sent, the buffered body and p. last means that
// the response is complete.
func (w *response) flush(p []byte, last bool) error {
	out := w.out
	b := out.head
	if w.headSent {
		b = b[:0]
	} else {
		b = w.appendFraming(b, p, last)
		w.headSent = true
	}
	if w.head.method == http.MethodHead {
		out.body = out.body[:0]
	}
	n := len(out.body) + len(p)
	if w.chunked && n > 0 {
		b = strconv.AppendInt(b, int64(n), 16)
		b = append(b, "\r\n"...)
	}
	b = append(b, out.body...)
	if len(p) <= bodyBufferSize {
		b, p = append(b, p...), nil
	}
	var end []byte
	if w.chunked && n > 0 {
		end = append(end, "\r\n"...)
	}
	if w.chunked && last {
		end = w.appendTrailer(append(end, "0\r\n"...))
	}
	if p == nil {
		b, end = append(b, end...), nil
	}
	out.head, out.body = b, out.body[:0]
	w.mu.Lock()
	defer w.mu.Unlock()
	if last && w.close && w.body == nil {
		w.next = socket.HintLastWrite
	}
	switch {
	case len(p) > 0 && len(end) > 0:
		w.send(b, p, end)
	case len(p) > 0:
		w.send(b, p)
	case len(b) > 0:
		w.send(b)
	}
	return w.failed
}

// appendFraming appends the fields of the header that describe the length of the body and the
// connection.
func (w *response) appendFraming(b, p []byte, last bool) []byte {
	sample := w.out.body
	if len(sample) == 0 {
		sample = p
	}
	if _, ok := w.header["Content-Type"]; !ok && !w.lines.used && len(sample) > 0 && w.header.Get("Content-Encoding") == "" {
		b = appendField(b, "Content-Type", []string{http.DetectContentType(sample)})
	}
	switch {
	case w.length >= 0:
		b = appendLength(b, w.length)
	case !allowsBody(w.status):
	case w.head.method == http.MethodHead:
		if last && w.written > 0 {
			b = appendLength(b, w.written)
		}
	case last && len(w.trailers) == 0 && !w.hasPrefixedTrailer():
		w.length = int64(len(w.out.body) + len(p))
		b = appendLength(b, w.length)
	case w.head.minor == 0:
		// The end of the connection is the end of the body. Until it is complete, the kernel must
		// reset the connection instead, also if this process is killed.
		w.close, w.resets = true, true
		w.conn.resetOnClose(true)
	default:
		w.chunked = true
		b = append(b, "Transfer-Encoding: chunked\r\n"...)
	}
	if w.status == http.StatusSwitchingProtocols {
		w.close = true // unless the connection is hijacked
		return append(b, "\r\n"...)
	}
	if w.conn.server.draining.Load() || w.body != nil && last && !w.awaited && !w.body.canDiscard() {
		w.close = true
	}
	switch { // the defaults of HTTP/1.1 and HTTP/1.0 differ
	case w.close && w.head.minor > 0:
		b = append(b, "Connection: close\r\n"...)
	case !w.close && w.head.minor == 0:
		b = append(b, "Connection: keep-alive\r\n"...)
	}
	return append(b, "\r\n"...)
}

func (w *response) hasPrefixedTrailer() bool {
	for name := range w.header {
		if strings.HasPrefix(name, http.TrailerPrefix) {
			return true
		}
	}
	return false
}

func (w *response) appendTrailer(b []byte) []byte {
	for _, name := range w.trailers {
		if isTrailer(name) {
			b = appendField(b, name, w.header[name])
		}
	}
	for name, values := range w.header {
		if name, ok := strings.CutPrefix(name, http.TrailerPrefix); ok && isTrailer(name) {
			b = appendField(b, name, values)
		}
	}
	return append(b, "\r\n"...)
}

// EndResponse sends the rest of the response before the handler returns, which may go on reading the request.
// wanted means that the client should go on sending it. With HTTP/2, EndResponse can only flush.
func EndResponse(w http.ResponseWriter, wanted bool) {
	r := unwrapResponse(w)
	if r == nil {
		_ = http.NewResponseController(w).Flush()
		return
	}
	r.awaited = wanted
	r.sendRemainder()
	if r.resets {
		r.conn.closeWrite()
	}
}

// sendRemainder sends the rest of the response, unless it has ended.
func (w *response) sendRemainder() {
	if w.ended {
		return
	}
	w.WriteHeader(http.StatusOK)
	if w.flush(nil, true) == nil && w.resets {
		w.conn.resetOnClose(false)
	}
	w.markEnded()
}

// finish sends the rest of the response when the handler has returned, and reports whether the
// connection can receive another request.
func (w *response) finish() (reusable bool) {
	defer w.ctx.finish()
	if w.conn.hijacked {
		return false
	}
	w.sendRemainder()
	if w.failed != nil {
		return false
	}
	if w.head.method != http.MethodHead && allowsBody(w.status) && w.length >= 0 && w.written != w.length {
		return false // the client can see that the response is incomplete
	}
	if w.body != nil {
		w.body.stopReads()
		if w.close || !w.body.discardRest() {
			w.conn.lingerBeforeClose()
			return false
		}
	}
	return !w.close
}

// abort ends an incomplete response. The connection is closed.
func (w *response) abort() {
	defer w.ctx.finish()
	if !w.conn.hijacked {
		w.markEnded()
		if w.body != nil {
			w.body.stopReads()
		}
	}
}

func (w *response) markEnded() {
	w.ended = true
	if w.out != nil && cap(w.out.head) <= maxPooledOutputSize {
		w.out.head, w.out.body = w.out.head[:0], w.out.body[:0]
		outputBufferPool.Put(w.out)
	}
	w.out = nil
}

// FlushError is for http.ResponseController, Flush implements http.Flusher.
func (w *response) FlushError() error {
	if w.ended {
		return http.ErrHijacked
	}
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	if w.headSent && len(w.out.body) == 0 {
		return w.failed
	}
	return w.flush(nil, false)
}

func (w *response) Flush() { _ = w.FlushError() }

// SetReadDeadline is for http.ResponseController.
func (w *response) SetReadDeadline(t time.Time) error { return w.conn.SetReadDeadline(t) }

// SetWriteDeadline is for http.ResponseController.
func (w *response) SetWriteDeadline(t time.Time) error { return w.conn.SetWriteDeadline(t) }

// EnableFullDuplex is for http.ResponseController. Every response is full-duplex.
func (w *response) EnableFullDuplex() error { return nil }

// Hijack implements http.Hijacker. The header must not have been written, except that of a 101.
func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c := w.conn
	switch {
	case c.hijacked:
		return nil, nil, http.ErrHijacked
	case w.ended:
		return nil, nil, errors.New("the response has ended")
	case w.status != 0:
		if err := w.FlushError(); err != nil {
			return nil, nil, err
		}
	}
	if w.body != nil {
		w.body.stopReads()
	}
	w.markEnded()
	w.ctx.unwatchConn()
	c.hijacked = true
	_ = c.socket.SetDeadline(time.Time{})
	c.server.remove(c)
	nc := c.socket.Detach()
	in := bufio.NewReaderSize(&prefixedReader{data: c.input, Reader: nc}, max(socket.BufferSize, len(c.input)))
	if n := len(c.input); n > 0 {
		_, _ = in.Peek(n) // so that Buffered shows it
	}
	return nc, bufio.NewReadWriter(in, bufio.NewWriter(nc)), nil
}

// prefixedReader reads data before Reader.
type prefixedReader struct {
	data []byte
	io.Reader
}

func (p *prefixedReader) Read(b []byte) (int, error) {
	if len(p.data) == 0 {
		return p.Reader.Read(b)
	}
	n := copy(b, p.data)
	p.data = p.data[n:]
	return n, nil
}
