package watchdog

import (
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// maxStreams limits the concurrent requests of one HTTP/2 connection. gRPC clients use a single
// connection, and hold back further calls.
const maxStreams = 1000

// enableHTTP2 lets the server accept HTTP/2 without TLS.
func (w *Watchdog) enableHTTP2() {
	next := w.server.Handler
	w.server.EnableHTTP2(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		stream := &streamResponse{ResponseWriter: rw, call: grpccall.Is(r)}
		next.ServeHTTP(stream, r)
		if stream.ownStatus != 0 {
			grpccall.Respond(rw, r, stream.ownStatus, stream.ownText.String())
		}
	}), maxStreams, contract.StreamWindow, w.log.std())
}

// streamResponse is the ResponseWriter of a request with HTTP/2. For a gRPC call, it holds back
// an error response of the watchdog, which becomes a gRPC status. Log and metrics have the HTTP
// status.
type streamResponse struct {
	http.ResponseWriter
	call      bool
	ownStatus int
	ownText   strings.Builder
}

func (s *streamResponse) WriteHeader(status int) {
	h := s.Header()
	// net/http turns this header into GOAWAY. Clients repeat a call that crosses a GOAWAY only once, so a
	// drain has a single one, when the port closes.
	delete(h, "Connection")
	if s.call && status >= http.StatusBadRequest && h[contract.HeaderInternal] != nil {
		s.ownStatus = status
		return
	}
	s.ResponseWriter.WriteHeader(status)
}

func (s *streamResponse) Write(p []byte) (int, error) {
	if s.ownStatus != 0 {
		return s.ownText.Write(p)
	}
	return s.ResponseWriter.Write(p)
}

// FlushError is for http.ResponseController.
func (s *streamResponse) FlushError() error {
	if s.ownStatus != 0 {
		return nil
	}
	return http.NewResponseController(s.ResponseWriter).Flush()
}

// Unwrap makes http.ResponseController work.
func (s *streamResponse) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// interruptCall ends a gRPC call whose response is aborted with a status, and reports whether it
// has. Clients would report a reset of the stream as INTERNAL, without the reason.
func (w *response) interruptCall(r *http.Request) bool {
	if !w.begun() || w.abortStatus == 0 || w.abortStatus == contract.StatusClientClosed || !grpccall.Is(r) {
		return false
	}
	grpccall.Interrupt(w, w.abortStatus, w.reason)
	return true
}
