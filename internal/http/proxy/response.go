package proxy

import (
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
	"github.com/weir-run/weir/internal/http/httpserver"
	"github.com/weir-run/weir/internal/http/socket"
)

// writeInterimResponse forwards a 1xx response, unless the client uses HTTP/1.0, which does
// not have them. 100 Continue is not forwarded, because the server sends it itself.
func (x *exchange) writeInterimResponse() {
	if x.head.status == http.StatusContinue || !x.r.ProtoAtLeast(1, 1) {
		return
	}
	h := x.w.Header()
	x.head.copyTo(h)
	x.w.WriteHeader(x.head.status)
	x.head.removeFrom(h)
}

// writeResponse sends the final head and the body to the client.
func (x *exchange) writeResponse() error {
	h := x.w.Header()
	if !x.passRawHeader(h) {
		x.head.copyTo(h)
		if !x.head.hasContentType {
			h["Content-Type"] = nil // so that the server does not guess one
		}
		x.modifyHeader(h)
	}
	if x.head.eventStream {
		x.reportLongLived()
		if x.stopWatching == nil {
			x.watchClient()
		}
		x.conn.SetDeadline(x.execDeadline)
		// This fails if w does not support deadlines. Then it has none.
		_ = http.NewResponseController(x.w).SetWriteDeadline(x.execDeadline)
	}
	x.announceTrailers(h)
	x.w.WriteHeader(x.head.status)
	if x.streamed {
		x.conn.responding.Store(true)
		if x.upload == nil { // the upstream has not asked for the body, but may read it all the same
			x.startUpload()
		}
	}
	if x.head.hasNoBody(x.r.Method) {
		return nil
	}
	err := x.copyBody()
	if err == nil {
		return nil
	}
	// The last data of a stream may say why it has ended. fwatchdog had better not begin other responses at all:
	// a gateway can then still send the request to another pod. The gateway's own client must get a status, unless
	// it uses HTTP/1.0, in which the abort would look like the end.
	begins := x.head.streamed || x.request != &x.own && x.r.ProtoAtLeast(1, 1)
	if err = x.classifyError(err); begins && errors.Is(err, ErrBadResponse) {
		_ = http.NewResponseController(x.w).Flush() // the caller aborts the response anyway
	}
	return err
}

// passRawHeader gives the header to the server as lines, except for the fields that the caller inspects, and
// reports whether that was possible. The caller of Serve inspects those of event streams.
func (x *exchange) passRawHeader(h http.Header) (passed bool) {
	req, head, own := x.request, &x.head, x.request == &x.own
	if head.eventStream || !own && req.Inspects == nil {
		return false
	}
	length := head.length
	if head.isDroppedHeader("Content-Length") || head.status == http.StatusNoContent {
		length = -1
	}
	lines := httpserver.UseRawHeader(x.w, length)
	if lines == nil {
		return false
	}
	for _, f := range head.fields {
		switch {
		case f.name == "Content-Length", head.isDroppedHeader(f.name), own && f.name == contract.HeaderDuration, req.ResponseFields.index(f.name) >= 0:
		case !own && req.Inspects(head.status, f.name):
			h[f.name] = append(h[f.name], f.value)
		default:
			lines.Add(f.name, f.value)
		}
	}
	for _, f := range req.ResponseFields {
		lines.Add(f.name, f.value)
	}
	if own {
		lines.Add(contract.HeaderDuration, string(wait.AppendSeconds(make([]byte, 0, 24), time.Since(x.start), 6)))
	} else if req.ModifyResponse != nil {
		req.ModifyResponse(head.status, h)
	}
	return true
}

// modifyHeader makes the last changes to the header of the response.
func (x *exchange) modifyHeader(h http.Header) {
	if x.request == &x.own {
		h[contract.HeaderDuration] = []string{string(wait.AppendSeconds(make([]byte, 0, 24), time.Since(x.start), 6))}
	}
	x.request.ResponseFields.ApplyTo(h)
	if x.request.ModifyResponse != nil {
		x.request.ModifyResponse(x.head.status, h)
	}
}

// resetWatcher interrupts the response to the client when the upstream resets its connection, also
// while the client does not read.
type resetWatcher struct {
	reset atomic.Bool

	mu      sync.Mutex
	control *http.ResponseController // nil after the exchange
}

// Disconnected implements socket.DisconnectWatcher.
func (w *resetWatcher) Disconnected() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.control != nil {
		w.reset.Store(true)
		_ = w.control.SetWriteDeadline(time.Unix(1, 0))
	}
}

// watchUpstream is called for long responses.
func (x *exchange) watchUpstream() {
	if x.request.SmallWindow && x.watcher == nil {
		x.conn.limited = false
		socket.KeepBuffersSmall(x.conn.Conn.Conn)
	} else if !x.request.SmallWindow && !x.conn.limited {
		x.conn.limited = true
		socket.LimitBuffers(x.conn.Conn.Conn)
	}
	if x.watcher == nil && !x.awaitsWait {
		x.awaitsWait = httpserver.SetWriteWaitListener(x.w, x)
		if !x.awaitsWait {
			x.OnWriteBlocked()
		}
	}
}

// OnWriteBlocked implements httpserver.WriteWaitListener. Until then, the next read notices a reset.
func (x *exchange) OnWriteBlocked() {
	if x.watcher == nil {
		x.watcher = &resetWatcher{control: http.NewResponseController(x.w)}
		x.conn.WatchDisconnect(x.watcher, true)
		if x.head.length >= 0 || x.backlog != nil {
			return
		}
		x.transferErr = x.request.reserveTransferBuffer(MaxTransferBufferSize)
		if x.transferErr != nil {
			x.conn.abort()
			x.watcher.Disconnected()
		}
	}
}

func (x *exchange) unwatchUpstream() {
	if x.awaitsWait {
		x.awaitsWait = false
		httpserver.SetWriteWaitListener(x.w, nil)
	}
	if w := x.watcher; w != nil {
		x.conn.UnwatchDisconnect(w)
		w.mu.Lock()
		w.control = nil
		w.mu.Unlock()
	}
}
