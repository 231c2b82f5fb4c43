package gateway

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/scale/dispatch"
)

// maxLoggedPath limits the path in a log line.
const maxLoggedPath = 256

// loggedPath returns a target without what may be secret: its query, and the ID of a result, which a client
// may ask for below a function's URL by mistake.
func loggedPath(target string) string {
	path, _, _ := strings.Cut(target, "?")
	path = mask.Secrets(path)
	if len(path) > maxLoggedPath {
		path = path[:maxLoggedPath] + "…"
	}
	return path
}

func (inv *invocation) log(status int, duration time.Duration) {
	log, level := inv.g.cfg.Log, inv.g.cfg.AccessLevel
	if !log.Enabled(context.Background(), level) {
		return
	}
	var reason slog.Attr // an empty one is not logged
	if text := describeClientTimeout(inv.w); text != "" {
		reason = slog.String("reason", text)
	} else if inv.broken != nil {
		reason = slog.String("reason", inv.broken.Error())
	}
	log.LogAttrs(context.Background(), level, "request",
		slog.String("function", inv.dispatcher.Name()), slog.String("method", inv.r.Method), slog.String("path", loggedPath(inv.r.RequestURI)),
		slog.Int("status", status), slog.Duration("duration", duration), slog.Duration("waited", inv.waited), inv.waitsAttr(),
		slog.Int("attempts", inv.attempts), slog.String("call_id", inv.callID), reason)
}

// errorLogInterval is the minimum time between two log lines about rejected
// requests of one function.
const errorLogInterval = 30 * time.Second

// RecordError counts a request to a function that weir itself has answered. It logs the error unless the request or
// a shutdown is the cause, with the number of such errors since the last line.
func (g *Gateway) RecordError(ref function.Ref, e *ErrorResponse) {
	g.recordError(&g.errorLog, "requests rejected", ref, e)
}

// recordDeliveryError is RecordError for an asynchronous call, which the queue keeps.
func (g *Gateway) recordDeliveryError(ref function.Ref, e *ErrorResponse) {
	g.recordError(&g.deliveryErrorLog, "asynchronous calls could not be delivered, and stay queued", ref, e)
}

func (g *Gateway) recordError(log *errorLog, message string, ref function.Ref, e *ErrorResponse) {
	g.metrics.errors.WithLabelValues(ref.String(), e.Reason).Inc()
	if e.Status != http.StatusServiceUnavailable || e.Reason == string(dispatch.ReasonShuttingDown) || e.Reason == string(dispatch.ReasonNoAsyncQuota) {
		return
	}
	if n := log.add(ref, time.Now()); n > 0 {
		g.cfg.Log.Warn(message, "function", ref.String(), "requests", n, "reason", e.Reason, "last", e.Text)
	}
}

// errorLog limits the log lines about rejected requests.
type errorLog struct {
	mu        sync.Mutex
	functions map[function.Ref]unloggedErrors
}

type unloggedErrors struct {
	n        int
	lastLine time.Time
}

// add counts an error. If a log line is due, it returns the number of errors since the last one, otherwise 0.
func (l *errorLog) add(ref function.Ref, now time.Time) (countToLog int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.functions == nil {
		l.functions = map[function.Ref]unloggedErrors{}
	}
	u := l.functions[ref]
	u.n++
	if !u.lastLine.IsZero() && now.Sub(u.lastLine) < errorLogInterval {
		l.functions[ref] = u
		return 0
	}
	l.functions[ref] = unloggedErrors{lastLine: now}
	return u.n
}

func (l *errorLog) forget(ref function.Ref) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.functions, ref)
}
