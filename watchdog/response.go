package watchdog

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/admission"
)

// Header values that are shared by all responses. They must not be changed.
var (
	textPlain          = []string{"text/plain"}
	connectionClose    = []string{"close"}
	internalWatchdog   = []string{contract.InternalWatchdog}
	internalMiddleware = []string{contract.InternalMiddleware}
)

// writeOwnResponse writes a response of the watchdog itself, not of the handler.
func writeOwnResponse(w http.ResponseWriter, status int, body string) {
	if ww, ok := w.(*response); ok {
		ww.fromHandler = false
	}
	h := w.Header()
	h["Content-Type"] = textPlain
	h[contract.HeaderInternal] = internalWatchdog
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	h.Del("Content-Encoding")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(body))
}

// response is the ResponseWriter of one request. It records the status and the length of
// the response. From responses of the handler, it removes the headers that mark the
// watchdog's own responses.
type response struct {
	http.ResponseWriter
	health       *health.Health // during a drain, connections are closed after the response
	arrival, end time.Time      // of the request; they save readings of the clock, and may be zero
	status       int            // 0 if no response was sent
	bytes        int64
	// fromHandler is true while the handler writes the response.
	fromHandler bool
	hijacked    bool
	// fromMonitor is true for a health check or scrape, even if it has to use an ordinary slot.
	fromMonitor bool
	// caller is the value of the request header that addCaller sets.
	caller [1]string
	// abortStatus, if not 0, is logged and counted instead of status, because the
	// response was aborted.
	abortStatus int
	// reason explains the status in the log.
	reason string
	// lingering, if set, is closed when the processes of the request have exited.
	lingering <-chan struct{}
	ticket    admission.Ticket
	streamMark

	flow
	clock         *clock // nil unless the request is in the handler
	eventStream   bool
	writeTimedOut bool
}

// response returns the response that observe created, or a new one if a
// middleware has wrapped it.
func (w *Watchdog) response(rw http.ResponseWriter) *response {
	if ww, ok := rw.(*response); ok {
		return ww
	}
	return &response{ResponseWriter: rw, health: w.health}
}

// begun reports whether the client may have received a part of the response.
func (w *response) begun() bool { return w.status != 0 || w.hijacked }

// finalStatus is the status to log and count.
func (w *response) finalStatus() int {
	if w.abortStatus != 0 {
		return w.abortStatus
	}
	return w.status
}

// Unwrap makes http.ResponseController work.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *response) WriteHeader(status int) {
	if w.status != 0 || w.hijacked {
		return
	}
	h := w.Header()
	if w.fromHandler {
		delete(h, contract.HeaderReject)
		delete(h, contract.HeaderInterrupted)
		delete(h, contract.HeaderInternal)
		delete(h, contract.HeaderExceeded)
		delete(h, contract.HeaderDeadline)
		if w.clock != nil && status >= 200 {
			w.clock.beginResponse(h)
		}
		w.Progress()
	}
	if status >= 100 && status < 200 && status != http.StatusSwitchingProtocols {
		w.ResponseWriter.WriteHeader(status)
		return
	}
	if w.health.State() == health.Draining && status != http.StatusSwitchingProtocols {
		h["Connection"] = connectionClose
	}
	w.markSubscription(h)
	if w.endless {
		w.noteEndless()
	}
	addServerTiming(h, &w.ticket.Waits)
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	w.beginWrite()
	n, err := w.ResponseWriter.Write(p)
	w.wrote(err)
	w.bytes += int64(n)
	return n, err
}

// ReadFrom lets the server send files with sendfile.
func (w *response) ReadFrom(src io.Reader) (int64, error) {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	w.beginWrite()
	n, err := io.Copy(w.ResponseWriter, src)
	w.wrote(err)
	w.bytes += n
	return n, err
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (w *response) FlushError() error {
	if w.status == 0 {
		w.WriteHeader(http.StatusOK)
	}
	w.beginWrite()
	err := http.NewResponseController(w.ResponseWriter).Flush()
	w.wrote(err)
	return err
}

// wrote is called with the result of a write to the client.
func (w *response) wrote(err error) {
	w.endWrite()
	if err != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		w.writeTimedOut = true
	}
}

func (w *response) Flush() { _ = w.FlushError() }

// Hijack implements http.Hijacker. The request keeps its slot until the handler
// returns.
func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.hijacked = true
		addServerTiming(w.Header(), &w.ticket.Waits)
		w.noteEndless()
		w.beginWrite()
		if w.status == 0 {
			w.status = http.StatusSwitchingProtocols
		}
	}
	return conn, rw, err
}
