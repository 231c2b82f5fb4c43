package httpserver

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httputil"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// maxDiscardBytes is how much of a body the handler may leave unread. With more, a response that has
	// not begun gets Connection: close.
	maxDiscardBytes = 256 << 10
	maxTrailerBytes = 64 << 10
	// maxAwaitedBodySize is how much of a body AwaitBody waits for.
	maxAwaitedBodySize = 64 << 10
)

// body is the body of a request. It may be read while another goroutine writes the response.
type body struct {
	conn     *conn
	response *response
	left     int64         // of a body with Content-Length
	chunked  *bufio.Reader // nil with Content-Length
	chunks   io.Reader     // the content of chunked

	mu             sync.Mutex
	closed         bool
	sized          bool  // the size of the kernel's buffer has been chosen
	err            error // the result of all further reads
	awaitsContinue bool  // the client waits for a 100 Continue
}

func newBody(c *conn, w *response) *body {
	b := &w.ownBody
	b.conn, b.response, b.left, b.awaitsContinue = c, w, w.head.length, w.head.expectContinue
	if w.head.length < 0 {
		b.chunked = bufio.NewReader(c)
		b.chunks = httputil.NewChunkedReader(b.chunked)
	}
	return b
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.read(p)
}

func (b *body) read(p []byte) (n int, err error) {
	if b.err != nil {
		return 0, b.err
	}
	b.sendContinue()
	if !b.sized && (b.chunks != nil || b.left > maxAwaitedBodySize) {
		b.sized = true
		socket.LimitBuffers(b.conn.socket.Conn)
	}
	if b.chunks != nil {
		n, err = b.chunks.Read(p)
		if err == io.EOF {
			err = b.readTrailer()
		}
	} else {
		n, err = b.conn.Read(p[:min(int64(len(p)), b.left)])
		b.left -= int64(n)
		if b.left == 0 {
			err = io.EOF
		} else if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
	}
	if err == io.ErrUnexpectedEOF {
		b.response.ctx.Disconnected()
	}
	if !isTimeout(err) { // the deadline may be extended
		b.err = err
	}
	return n, err
}

// sendContinue asks a client that waits for a 100 Continue for the body. The caller holds mu.
func (b *body) sendContinue() {
	if b.awaitsContinue {
		b.awaitsContinue = false
		b.response.writeContinue()
	}
}

// SendContinue asks for the body of the request that w responds to, as its first read would. It is for handlers that
// may begin their response before that read. If w does not come from a Server, SendContinue does nothing.
func SendContinue(w http.ResponseWriter) {
	if r := unwrapResponse(w); r != nil && r.body != nil {
		r.body.mu.Lock()
		defer r.body.mu.Unlock()
		r.body.sendContinue()
	}
}

// readTrailer reads what follows the last chunk, and returns io.EOF if it is valid.
func (b *body) readTrailer() error {
	for size := 0; ; {
		text, err := b.chunked.ReadSlice('\n')
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
		size += len(text)
		if size > maxTrailerBytes {
			return errHeaderTooLarge
		}
		line, _ := http1.CutLine(string(text))
		if line == "" {
			b.returnExcessToConn()
			return io.EOF
		}
		name, value, ok := http1.CutField(line)
		if !ok {
			return fieldError(line)
		}
		if !isTrailer(name) {
			continue // RFC 9110, section 6.5.1: ignore it
		}
		r := &b.response.request
		if r.Trailer == nil {
			r.Trailer = http.Header{}
		}
		r.Trailer[name] = append(r.Trailer[name], value)
	}
}

// returnExcessToConn gives the beginning of the next request back to the connection.
func (b *body) returnExcessToConn() {
	if n := b.chunked.Buffered(); n > 0 {
		next, _ := b.chunked.Peek(n)
		b.conn.unread(next)
	}
}

// Close implements io.Closer. The rest of the body is discarded when the handler has returned.
func (b *body) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	return nil
}

// canDiscard reports whether discard will probably succeed.
func (b *body) canDiscard() bool {
	if !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	return b.err == io.EOF || b.err == nil && !b.awaitsContinue && b.chunks == nil && b.left <= maxDiscardBytes
}

// stopReads ends the use of the body by the handler, and interrupts a read in progress.
func (b *body) stopReads() {
	if !b.mu.TryLock() {
		_ = b.conn.SetReadDeadline(time.Unix(1, 0))
		b.mu.Lock()
	}
	b.closed = true
	b.mu.Unlock()
}

// discardRest reads the rest of the body, and reports whether the connection can be used for
// another request. Call stop first. Only the time is limited, not the size: the response did not
// announce the end of the connection, so the client may have sent its next request already.
func (b *body) discardRest() (reusable bool) {
	if b.awaitsContinue {
		return false
	}
	if b.err != nil {
		return b.err == io.EOF
	}
	deadline := time.Now().Add(lingerIdleTimeout)
	_ = b.conn.SetReadDeadline(deadline) // applies only to reads that wait
	buffer := socket.NewBuffer()
	defer buffer.Free()
	for b.err == nil && time.Now().Before(deadline) {
		if _, err := b.read(buffer[:]); isTimeout(err) {
			return false
		}
	}
	return b.err == io.EOF
}

// AwaitBody waits until the body of the request that w responds to has arrived, or its first
// 64 KiB. A slow client then occupies nothing that others need. The body stays in the kernel's
// buffer. AwaitBody does not wait for chunked bodies, because the client may wait for a part of
// the response, and not for clients that wait for a 100 Continue. The error is that of a read:
// os.ErrDeadlineExceeded, or io.ErrUnexpectedEOF if the client has sent less. If w does not come
// from a Server, AwaitBody does nothing.
func AwaitBody(w http.ResponseWriter) error {
	if r := unwrapResponse(w); r != nil && r.body != nil {
		return r.body.awaitArrival()
	}
	return nil
}

// BodyReceived reports whether the request that w responds to has a body that can be read without waiting,
// because it has arrived together with the header. Nobody may be reading it.
func BodyReceived(w http.ResponseWriter) bool {
	r := unwrapResponse(w)
	return r != nil && r.body != nil && r.body.chunks == nil && !r.body.awaitsContinue && r.body.left <= int64(len(r.conn.input))
}

// BufferBody lets the kernel receive n bytes of a body, up to 3 MB, while nobody reads it. It can
// detect a disconnect only after it has received the complete body. Without BufferBody, its buffer
// has space for 64 KiB.
func BufferBody(w http.ResponseWriter, n int) {
	if r := unwrapResponse(w); r != nil && r.body != nil {
		r.body.sized = true
		growReceiveBuffer(r.conn.socket, n)
	}
}

// unwrapResponse returns nil if w does not come from a Server.
func unwrapResponse(w http.ResponseWriter) *response {
	for {
		switch v := w.(type) {
		case *response:
			return v
		case interface{ Unwrap() http.ResponseWriter }:
			w = v.Unwrap()
		default:
			return nil
		}
	}
}

func (b *body) awaitArrival() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	missing := int(min(b.left, maxAwaitedBodySize)) - len(b.conn.input)
	if b.chunks != nil || b.awaitsContinue || b.err != nil || missing <= 0 {
		return nil
	}
	err := b.conn.awaitBytes(missing)
	if err == io.ErrUnexpectedEOF {
		b.response.ctx.Disconnected()
	}
	return err
}
