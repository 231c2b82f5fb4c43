package call

import (
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/grpccall"
)

// WithHTTP2 adapts next, which contains a Chain, to the requests that arrive with HTTP/2.
func WithHTTP2(next http.Handler) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		stream := &http2ResponseWriter{ResponseWriter: rw, grpc: grpccall.IsGRPC(r)}
		next.ServeHTTP(stream, r)
		if stream.ownStatus != 0 {
			grpccall.WriteTrailersOnly(rw, r, stream.ownStatus, stream.ownText.String())
		}
	})
}

// http2ResponseWriter is the ResponseWriter of a request with HTTP/2. For a gRPC call, it holds back
// an error response of the watchdog, which becomes a gRPC status. Log and metrics have the HTTP
// status.
type http2ResponseWriter struct {
	http.ResponseWriter
	grpc      bool
	ownStatus int
	ownText   strings.Builder
}

func (s *http2ResponseWriter) WriteHeader(status int) {
	h := s.Header()
	// net/http turns this header into GOAWAY. Clients repeat a call that crosses a GOAWAY only once, so a
	// drain has a single one, when the port closes.
	delete(h, "Connection")
	if s.grpc && status >= http.StatusBadRequest && h[contract.HeaderInternalResponse] != nil {
		s.ownStatus = status
		return
	}
	s.ResponseWriter.WriteHeader(status)
}

func (s *http2ResponseWriter) Write(p []byte) (int, error) {
	if s.ownStatus != 0 {
		return s.ownText.Write(p)
	}
	return s.ResponseWriter.Write(p)
}

// FlushError is for http.ResponseController.
func (s *http2ResponseWriter) FlushError() error {
	if s.ownStatus != 0 {
		return nil
	}
	return http.NewResponseController(s.ResponseWriter).Flush()
}

// Unwrap makes http.ResponseController work.
func (s *http2ResponseWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

// endAbortedGRPCCall ends a gRPC call whose response is aborted with a status, and reports whether it
// has. Clients would report a reset of the stream as INTERNAL, without the reason.
func (c *Call) endAbortedGRPCCall() (interrupted bool) {
	if !c.aborted || c.Status == contract.StatusClientClosed || !grpccall.IsGRPC(c.Request) {
		return false
	}
	grpccall.WriteErrorTrailers(c, c.Status, c.Reason)
	return true
}
