package httpserver

import (
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// lateWriteTimeout is how long a write may take that begins after its deadline, such as that of an error
// message.
const lateWriteTimeout = time.Second

// serveStream calls handler for a request of HTTP/2, with the timeouts of s.
func (s *Server) serveStream(handler http.Handler, w http.ResponseWriter, r *http.Request) {
	now, control := time.Now(), http.NewResponseController(w)
	st := &stream{
		ResponseWriter: w,
		read:           waitLimit{stall: s.StallTimeout, deadline: deadlineAfter(now, s.ReadTimeout), set: control.SetReadDeadline},
		write:          waitLimit{stall: s.StallTimeout, deadline: deadlineAfter(now, s.WriteTimeout), set: control.SetWriteDeadline, least: lateWriteTimeout},
	}
	defer st.read.close()
	defer st.write.close()
	if grpccall.Is(r) {
		r = grpccall.WithDeadline(r, now)
		st.read.stall = 0 // the client of a streaming call may have nothing to say
	}
	if r.ContentLength == 0 {
		r.Body = http.NoBody
	} else {
		r.Body = streamBody{r.Body, &st.read}
	}
	handler.ServeHTTP(st, r)
}

// stream is the ResponseWriter of a request with HTTP/2. As with HTTP/1.1, its deadlines only
// interrupt reads and writes. Those of net/http would also end a request that waits in a queue.
type stream struct {
	http.ResponseWriter
	read, write waitLimit
}

// Write writes a frame at a time, so that a slow client does not count as stalled.
func (s *stream) Write(p []byte) (written int, err error) {
	defer s.write.end()
	for {
		s.read.restart() // a client that reads is not stalled
		s.write.begin()
		n, err := s.ResponseWriter.Write(p[written:min(len(p), written+maxFrameSize)])
		written += n
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (s *stream) FlushError() error {
	s.write.begin()
	defer s.write.end()
	return http.NewResponseController(s.ResponseWriter).Flush()
}

func (s *stream) Flush() { _ = s.FlushError() }

// SetReadDeadline and SetWriteDeadline are for http.ResponseController.
func (s *stream) SetReadDeadline(t time.Time) error  { return s.read.setDeadline(t) }
func (s *stream) SetWriteDeadline(t time.Time) error { return s.write.setDeadline(t) }

// Unwrap makes http.ResponseController work.
func (s *stream) Unwrap() http.ResponseWriter { return s.ResponseWriter }

type streamBody struct {
	io.ReadCloser
	limit *waitLimit
}

func (b streamBody) Read(p []byte) (int, error) {
	b.limit.begin()
	defer b.limit.end()
	return b.ReadCloser.Read(p)
}

// waitLimit interrupts the reads or the writes of a stream. All methods are safe for concurrent use.
type waitLimit struct {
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

func (l *waitLimit) begin() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = time.Now()
	l.apply()
}

func (l *waitLimit) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = time.Time{}
	if l.timer != nil {
		l.timer.Stop()
	}
}

func (l *waitLimit) setDeadline(t time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.deadline = t
	l.apply()
	return nil
}

func (l *waitLimit) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
}

// apply interrupts the current wait if its time is over, and otherwise sets the timer. The caller
// holds mu.
func (l *waitLimit) apply() {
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
			l.apply()
		})
	}
}
