package httpserver

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// writeGraceAfterDeadline is how long a write may take that begins after its deadline, such as that of an error
// message.
const writeGraceAfterDeadline = time.Second

// serveStream calls handler for a request of HTTP/2, with the timeouts of s.
func (s *Server) serveStream(handler http.Handler, w http.ResponseWriter, r *http.Request) {
	now, control := time.Now(), http.NewResponseController(w)
	st := &http2ResponseWriter{
		ResponseWriter: w,
		read:           streamIOTimer{stall: s.StallTimeout, deadline: deadlineAfter(now, s.ReadTimeout), set: control.SetReadDeadline},
		write:          streamIOTimer{stall: s.StallTimeout, deadline: deadlineAfter(now, s.WriteTimeout), set: control.SetWriteDeadline, least: writeGraceAfterDeadline},
	}
	defer st.read.close()
	defer st.write.close()
	if grpccall.IsGRPC(r) {
		r = grpccall.WithDeadline(r, now)
		st.read.stall = 0 // the client of a streaming call may have nothing to say
	}
	if r.ContentLength == 0 {
		r.Body = http.NoBody
	} else {
		defer r.Body.Close() // or net/http would collect the rest until the response is sent
		r.Body = http2RequestBody{r.Body, &st.read}
	}
	handler.ServeHTTP(st, r)
}

// http2ResponseWriter is the ResponseWriter of a request with HTTP/2. As with HTTP/1.1, its deadlines only
// interrupt reads and writes. Those of net/http would also end a request that waits in a queue.
type http2ResponseWriter struct {
	http.ResponseWriter
	read, write streamIOTimer
}

// Write writes a frame at a time, so that a slow client does not count as stalled.
func (s *http2ResponseWriter) Write(p []byte) (written int, err error) {
	defer s.write.endWait()
	for {
		s.read.restartWait() // a client that reads is not stalled
		s.write.beginWait()
		n, err := s.ResponseWriter.Write(p[written:min(len(p), written+maxFrameSize)])
		written += n
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (s *http2ResponseWriter) FlushError() error {
	s.write.beginWait()
	defer s.write.endWait()
	return http.NewResponseController(s.ResponseWriter).Flush()
}

func (s *http2ResponseWriter) Flush() { _ = s.FlushError() }

// SetReadDeadline and SetWriteDeadline are for http.ResponseController.
func (s *http2ResponseWriter) SetReadDeadline(t time.Time) error  { return s.read.setDeadline(t) }
func (s *http2ResponseWriter) SetWriteDeadline(t time.Time) error { return s.write.setDeadline(t) }

// Unwrap makes http.ResponseController work.
func (s *http2ResponseWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

type http2RequestBody struct {
	io.ReadCloser
	limit *streamIOTimer
}

func (b http2RequestBody) Read(p []byte) (int, error) {
	b.limit.beginWait()
	defer b.limit.endWait()
	return b.ReadCloser.Read(p)
}

// streamIOTimer interrupts the reads or the writes of a stream. All methods are safe for concurrent use.
type streamIOTimer struct {
	stall time.Duration         // the longest wait; 0 means no limit
	least time.Duration         // the shortest wait
	set   func(time.Time) error // sets the deadline of net/http

	mu       sync.Mutex
	deadline time.Time
	since    time.Time // when the current wait began; zero if there is none
	timer    *time.Timer
	stalled  bool // a wait has exceeded stall
	closed   bool // the handler has returned, so set must not be called
}

func (l *streamIOTimer) beginWait() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = time.Now()
	l.interruptOrRearm()
}

func (l *streamIOTimer) endWait() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = time.Time{}
	if l.timer != nil {
		l.timer.Stop()
	}
}

func (l *streamIOTimer) setDeadline(t time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = t
	l.interruptOrRearm()
	return nil
}

func (l *streamIOTimer) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
}

// interruptOrRearm interrupts the current wait if its time is over, and otherwise sets the timer. The caller
// holds mu.
func (l *streamIOTimer) interruptOrRearm() {
	if l.closed || l.since.IsZero() {
		return
	}
	deadline, stall := l.deadline, deadlineAfter(l.since, l.stall)
	if least := l.since.Add(l.least); !deadline.IsZero() && deadline.Before(least) {
		deadline = least
	}
	deadline = wait.Earlier(deadline, stall)
	if deadline.IsZero() {
		return
	}
	switch left := time.Until(deadline); {
	case left <= 0:
		l.stalled = l.stalled || deadline.Equal(stall)
		_ = l.set(time.Unix(1, 0))
	case l.timer != nil:
		l.timer.Reset(left)
	default:
		l.timer = time.AfterFunc(left, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.interruptOrRearm()
		})
	}
}
