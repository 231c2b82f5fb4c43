package httpserver

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/http/socket"
)

const (
	// After a response, a connection that is to be closed is read for lingerTotalTimeout, and while
	// data arrives at least every lingerIdleTimeout. Otherwise it would be reset, and the client might
	// lose the response.
	lingerIdleTimeout  = 2 * time.Second
	lingerTotalTimeout = 5 * time.Second
)

// conn is one connection. All methods are called by its goroutine unless stated otherwise.
type conn struct {
	server *Server
	socket *socket.Conn
	remote string
	opened time.Time

	// input was received and not used yet. It is a part of buffer or, for a long header, of
	// memory that counts as reserved.
	input    []byte
	buffer   *socket.Buffer
	reserved int

	writes  atomic.Uint32 // counts calls of write, for a read that waits in another goroutine
	evicted atomic.Bool   // its descriptor is needed

	mu       sync.Mutex // protects the fields below; Shutdown and handlers use them
	state    connState
	idleFrom time.Duration   // after opened: the end of the last request, or the start of an incomplete header
	used     bool            // a request has been served
	request  *requestContext // of the current or the last request; may be nil
	// readLimit and writeLimit are the deadlines of the current request. They are set for the
	// socket only if it has to wait.
	readLimit, writeLimit time.Time
	readSet               time.Time // deadline of the socket
	writeWaits            bool      // a write waits until the deadline of the socket
	hijacked              bool
	stalled               bool // the client has not accepted a response in time
	exceededStall         bool // a read or write of the current request has exceeded StallTimeout
	readerMayPause        bool // see AllowPausedReader
}

type connState int

const (
	stateIdle      connState = iota // waits for the first byte of a request
	stateHeader                     // waits for the rest of its header
	stateLingering                  // has sent its last response, and waits for the client to close
	stateServing                    // the handler may have been called
	stateHTTP2                      // is being given to Server.HTTP2
	stateClosed
)

func newConn(s *Server, nc net.Conn) (*conn, error) {
	sock, err := socket.New(nc)
	if err != nil {
		return nil, err
	}
	return &conn{server: s, socket: sock, remote: nc.RemoteAddr().String(), opened: wait.MonotonicNow()}, nil
}

// Close ends the connection and the context of its request. It may be called at any time by any
// goroutine.
func (c *conn) Close() error {
	err := c.socket.Close()
	c.mu.Lock()
	request := c.request
	c.state = stateClosed
	c.mu.Unlock()
	if request != nil {
		request.Disconnected()
	}
	return err
}

func (c *conn) serve() {
	defer func() {
		if !c.hijacked {
			c.freeInput()
			if c.stalled {
				// Otherwise the kernel would keep the rest of the response for minutes, and a
				// gateway could not see that the request has ended.
				c.resetOnClose(true)
			}
			_ = c.Close()
			c.server.remove(c)
		}
	}()
	for first := true; ; first = false {
		if len(c.input) == 0 && !c.awaitRequest(first) {
			return
		}
		if !c.serveRequest() {
			return
		}
	}
}

// closeWhenIdle is called during Shutdown, by any goroutine. It makes an idle connection check once
// more whether a request has arrived, and close otherwise, and limits the time for the rest of a
// header.
func (c *conn) closeWhenIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.state == stateIdle && c.used:
		c.setReadDeadline(time.Unix(1, 0))
	case c.state == stateIdle:
		c.setReadDeadline(c.opened.Add(c.server.firstByteTimeout))
	case c.state == stateHeader:
		c.readLimit = wait.Earlier(c.readLimit, time.Now().Add(partialHeaderTimeout))
		c.setReadDeadline(c.readLimit)
	}
}

// serveRequest serves a request that has begun to arrive, and reports whether the connection can receive another one.
func (c *conn) serveRequest() (keep bool) {
	w := c.newResponse()
	if err := c.readHead(&w.head, w.start); err != nil {
		if c.server.OnNotHTTP != nil && !c.used {
			c.server.OnNotHTTP()
		}
		c.rejectRequest(err)
		return false
	}
	if w.head.http2 {
		c.serveHTTP2()
		return false
	}
	c.mu.Lock()
	c.state, c.request, c.exceededStall, c.readerMayPause = stateServing, w.ctx, false, false
	c.readLimit, c.writeLimit = deadlineAfter(w.start, c.server.ReadTimeout), deadlineAfter(w.start, c.server.WriteTimeout)
	c.mu.Unlock()
	if err := c.prepareRequest(w); err != nil {
		c.rejectRequest(err)
		return false
	}
	c.server.Evictor.beginRequest(c.socket.Task())
	defer func() {
		c.server.Evictor.endRequest()
		if p := recover(); p != nil {
			if p != http.ErrAbortHandler {
				c.server.logf("panic serving %s: %v\n%s", c.remote, p, debug.Stack())
			}
			w.abort()
			keep = false
		}
	}()
	if w.head.method == http.MethodOptions && w.head.target == "*" { // a question to the server, not to the handler
		w.header["Content-Length"] = []string{"0"}
		return w.finish()
	}
	c.server.Handler.ServeHTTP(w, &w.request)
	keep = w.finish()
	w.recycle()
	return keep
}

// prepareRequest sets what the handler gets. Its large variables would otherwise be on the stack
// while the handler runs, and double the stack that an idle connection keeps.
func (c *conn) prepareRequest(w *response) error {
	w.close = w.head.close
	r := w.head.request(c.remote)
	if w.head.length != 0 {
		trailer, err := w.head.announcedTrailers()
		if err != nil {
			return err
		}
		r.Trailer = trailer
		w.body = newBody(c, w)
		r.Body = w.body
	}
	w.request = *r.WithContext(w.ctx)
	return nil
}

// enterHeaderState is called if the header of a request has not arrived completely.
func (c *conn) enterHeaderState(start time.Time) {
	c.mu.Lock()
	c.state, c.readLimit = stateHeader, deadlineAfter(start, c.server.HeaderTimeout)
	c.idleFrom = start.Sub(c.opened)
	c.mu.Unlock()
	if c.server.draining.Load() {
		c.closeWhenIdle()
	}
}

// readHead reads and parses the header of a request that has begun to arrive at start.
func (c *conn) readHead(h *requestHead, start time.Time) error {
	limit := c.server.maxHeaderBytes()
	for searched := 0; ; {
		if searched == 0 { // RFC 9112, section 2.2: ignore empty lines before the request line
			for len(c.input) > 0 && (c.input[0] == '\r' || c.input[0] == '\n') {
				c.input = c.input[1:]
			}
		}
		n, complete := http1.HeadEnd(c.input, max(0, searched-2))
		if n > limit {
			return errHeaderTooLarge
		}
		if complete {
			return c.parseHead(h, n)
		}
		if searched == 0 {
			c.enterHeaderState(start)
		}
		searched = n
		if err := c.readMoreInput(); err != nil {
			return err
		}
	}
}

// parseHead removes a complete header of n bytes from input, and parses it.
func (c *conn) parseHead(h *requestHead, n int) error {
	text := string(c.input[:n])
	c.input = c.input[n:]
	if len(c.input) == 0 {
		c.freeInput()
	}
	return h.parse(text)
}

// readMoreInput receives more data and appends it to input.
func (c *conn) readMoreInput() error {
	switch free := cap(c.input) - len(c.input); {
	case free > 0:
	case c.buffer == nil && c.input == nil:
		c.buffer = socket.NewBuffer()
		c.input = c.buffer[:0]
	case c.buffer != nil && len(c.input) < socket.BufferSize: // the data before input is not needed any more
		c.input = c.buffer[:copy(c.buffer[:], c.input)]
	default:
		size := 2 * max(cap(c.input), socket.BufferSize)
		if !c.server.reservePendingBytes(size) {
			return errTooManyUnfinishedRequests
		}
		longer := append(make([]byte, 0, size), c.input...)
		c.freeInput()
		c.input, c.reserved = longer, size
	}
	n, err := c.readSocket(c.input[len(c.input):cap(c.input)])
	c.input = c.input[:len(c.input)+n]
	return err
}

func (c *conn) freeInput() {
	if c.buffer != nil {
		c.buffer.Free()
	}
	if c.reserved > 0 { // the counter is shared by all processors
		c.server.pending.Add(-int64(c.reserved))
	}
	c.input, c.buffer, c.reserved = nil, nil, 0
}

// Read implements io.Reader for the body of a request.
func (c *conn) Read(p []byte) (int, error) {
	if len(c.input) == 0 {
		return c.readSocket(p)
	}
	n := copy(p, c.input)
	c.input = c.input[n:]
	if len(c.input) == 0 {
		c.freeInput()
	}
	return n, nil
}

// unread makes data the next input.
func (c *conn) unread(data []byte) {
	next := make([]byte, 0, len(data)+len(c.input))
	next = append(append(next, data...), c.input...)
	c.freeInput()
	c.input = next
}

// readSocket reads from the socket until readLimit, or until nothing was received or written for
// StallTimeout.
func (c *conn) readSocket(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	var writes uint32
	for start := (time.Time{}); ; {
		c.socket.AckBeforeWait = !c.used // see socket.ListenHTTP
		n, err := c.socket.TryRead(p)
		c.socket.AckBeforeWait = false
		if err != socket.ErrWouldBlock && !isTimeout(err) {
			return n, err
		}
		if now := c.writes.Load(); start.IsZero() || now != writes { // a client that reads is not stalled
			start, writes = time.Now(), now
		}
		if !c.armReadDeadline(start) {
			return 0, os.ErrDeadlineExceeded
		}
		n, err = c.socket.Read(p)
		if !isTimeout(err) {
			return n, err
		}
	}
}

// awaitBytes waits until n bytes have arrived on the socket, as long as receive would.
func (c *conn) awaitBytes(n int) error {
	arrived := 0
	if !c.used {
		c.socket.QuickAck() // see socket.ListenHTTP
	}
	for start := time.Now(); ; {
		if !c.armReadDeadline(start) {
			return os.ErrDeadlineExceeded
		}
		before := arrived
		var err error
		arrived, err = awaitReadableBytes(c.socket, n)
		if !isTimeout(err) {
			return err
		}
		if arrived > before {
			start = time.Now()
		}
	}
}

// armReadDeadline sets the deadline for a client that has sent nothing since start, and reports
// whether it is in the future.
func (c *conn) armReadDeadline(start time.Time) (mayWait bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	deadline, ok := c.waitDeadline(start, c.readLimit)
	c.setReadDeadline(deadline)
	return ok
}

// setReadDeadline sets the deadline of the socket. The caller holds mu.
func (c *conn) setReadDeadline(t time.Time) {
	if !t.Equal(c.readSet) {
		c.readSet = t
		_ = c.socket.SetReadDeadline(t)
	}
}

// SetReadDeadline may be called by any goroutine.
func (c *conn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readLimit, c.readSet = t, t
	return c.socket.SetReadDeadline(t)
}

// SetWriteDeadline may be called by any goroutine.
func (c *conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeLimit = t
	if !c.writeWaits && (t.IsZero() || time.Until(t) > 0) {
		return nil // set when a write has to wait
	}
	return c.socket.SetWriteDeadline(t)
}

// rejectRequest responds to something that is not a valid request. Clients that close the
// connection get no response.
func (c *conn) rejectRequest(err error) {
	var e *statusError
	if isTimeout(err) {
		e = errReadTimeout
	} else if !errors.As(err, &e) {
		return
	}
	w := &response{conn: c, head: requestHead{minor: 1}, length: -1, close: true, header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}}}
	w.ctx = newRequestContext(c)
	if c.server.OnReject != nil {
		c.server.OnReject(w.header, e.status)
	}
	w.WriteHeader(e.status)
	_, _ = io.WriteString(w, e.text+"\n")
	w.finish()
	if !c.evicted.Load() {
		c.lingerBeforeClose()
	}
}

// lingerBeforeClose lets the client read the response before the connection is closed.
func (c *conn) lingerBeforeClose() {
	c.socket.Task().MarkBlocking() // a fast client would never make it wait
	c.closeWrite()
	c.freeInput()
	c.mu.Lock()
	if c.state != stateClosed {
		c.state, c.idleFrom = stateLingering, time.Since(c.opened)
	}
	c.mu.Unlock()
	buffer := socket.NewBuffer()
	defer buffer.Free()
	for end := time.Now().Add(lingerTotalTimeout); !c.evicted.Load(); {
		_ = c.SetReadDeadline(wait.Earlier(end, time.Now().Add(lingerIdleTimeout)))
		if _, err := c.socket.Read(buffer[:]); err != nil {
			return
		}
	}
}

func (c *conn) closeWrite() {
	if half, ok := c.socket.Conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}

func (c *conn) resetOnClose(on bool) {
	seconds := -1
	if on {
		seconds = 0
	}
	if tcp, ok := c.socket.Conn.(interface{ SetLinger(int) error }); ok {
		_ = tcp.SetLinger(seconds)
	}
}

func isTimeout(err error) bool { return errors.Is(err, os.ErrDeadlineExceeded) }

// deadlineAfter returns start+d, or no deadline if d is 0.
func deadlineAfter(start time.Time, d time.Duration) time.Time {
	if d <= 0 {
		return time.Time{}
	}
	return start.Add(d)
}
