package proxy

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// replayableBody is the body of a Request for its attempts with HTTP/2. A gRPC client may wait for a
// response before it sends more, so an attempt can end during a read from the client. That read
// continues, and the next attempt gets its result.
//
// During an attempt, mu also protects the fields of the Request that describe its body.
type replayableBody struct {
	request *Request

	mu      sync.Mutex
	buf     []byte
	rest    []byte        // the part of buf that no attempt has received
	err     error         // of the client's body, after rest
	total   int64         // bytes read from the client
	pending chan struct{} // closed when the current read from the client ends; nil if there is none
	current *attemptBody
}

// open returns the body from its beginning, and closes that of the previous attempt.
func (s *replayableBody) open() (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != nil {
		s.current.close()
		if s.request.bodyLost {
			return nil, errBodyNotBuffered
		}
	}
	s.current = &attemptBody{shared: s, closed: make(chan struct{})}
	return s.current, nil
}

// endAttempt closes the body of the current attempt. It returns the error of the client's body.
func (s *replayableBody) endAttempt() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.close()
	if s.err == nil || s.err == io.EOF {
		return nil
	}
	s.request.bodyLost = true
	if s.request.r.ProtoMajor == 2 && !isTimeout(s.err) && s.err != requestbody.ErrTooLarge {
		return context.Canceled // the stream is reset, but its context may not be canceled yet
	}
	return requestbody.ConvertReadError(s.request.r, s.err)
}

// markLastAttempt releases the buffer as soon as the current attempt has sent it.
func (s *replayableBody) markLastAttempt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.request.bodyLost = true
	s.current.releaseBufferIfSent()
}

// attemptDone returns a channel that is closed when the current attempt needs the body no longer.
func (s *replayableBody) attemptDone() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.closed
}

// progressCount returns a number that grows while the body is being sent.
func (s *replayableBody) progressCount() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(s.current.off)
}

// interruptClientRead interrupts the read from the client, which must not outlast the handler. s may be nil.
func (s *replayableBody) interruptClientRead() {
	if s == nil {
		return
	}
	s.mu.Lock()
	pending := s.pending
	s.mu.Unlock()
	if pending != nil && http.NewResponseController(s.request.w).SetReadDeadline(time.Unix(1, 0)) == nil {
		httpserver.MarkBlocking(s.request.w)
		<-pending
	}
}

// Read returns what no attempt has received yet. It is for a later attempt with HTTP/1.1.
func (s *replayableBody) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.read(p, nil)
}

// read waits for data of the client until closed is closed. The caller holds mu.
func (s *replayableBody) read(p []byte, closed <-chan struct{}) (int, error) {
	for len(s.rest) == 0 && s.err == nil {
		if s.pending == nil {
			s.pending = make(chan struct{})
			go s.readFromClient()
		}
		pending := s.pending
		s.mu.Unlock()
		select {
		case <-pending:
		case <-closed:
		}
		s.mu.Lock()
		if isClosed(closed) {
			return 0, errUploadCanceled
		}
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	if len(s.rest) > 0 {
		return n, nil
	}
	return n, s.err
}

func (s *replayableBody) readFromClient() {
	n, err := s.request.r.Body.Read(s.buf)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total += int64(n)
	if s.request.MaxBody > 0 && s.total > s.request.MaxBody {
		n, err = 0, requestbody.ErrTooLarge
	}
	s.rest, s.err = s.buf[:n], err
	close(s.pending)
	s.pending = nil
}

// attemptBody is the body of one attempt: first the buffered part, then the rest from the client.
type attemptBody struct {
	shared *replayableBody
	off    int
	closed chan struct{}
}

// Read implements io.Reader.
func (b *attemptBody) Read(p []byte) (int, error) {
	b.shared.mu.Lock()
	defer b.shared.mu.Unlock()
	req := b.shared.request
	switch {
	case isClosed(b.closed):
		return 0, errUploadCanceled
	case b.off < len(req.buffered):
		n := copy(p, req.buffered[b.off:])
		b.off += n
		b.releaseBufferIfSent()
		return n, nil
	case req.bodyRead:
		return 0, io.EOF
	}
	n, err := b.shared.read(p, b.closed)
	if err != errUploadCanceled {
		b.off += n
		req.bufferUpload(p[:n])
		req.bodyRead = err == io.EOF
	}
	return n, err
}

func (b *attemptBody) releaseBufferIfSent() {
	if req := b.shared.request; req.bodyLost && b.off >= len(req.buffered) {
		req.releaseBuffer()
	}
}

// Close interrupts Read.
func (b *attemptBody) Close() error {
	b.shared.mu.Lock()
	defer b.shared.mu.Unlock()
	b.close()
	return nil
}

func (b *attemptBody) close() {
	if !isClosed(b.closed) {
		close(b.closed)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
