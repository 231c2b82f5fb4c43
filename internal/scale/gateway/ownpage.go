package gateway

import (
	"io"
	"net/http"
	"strconv"

	"github.com/weir-run/weir/internal/scale/dispatch"
)

// showsPausedPage reports whether a page replaces the text of an error.
func (inv *invocation) showsPausedPage(e *ErrorResponse) bool {
	isPaused := e.Reason == string(dispatch.ReasonStopped)
	if !isPaused || inv.isAsync() || inv.isHealthCheck() || !isNavigation(inv.r) {
		return false
	}
	spec := &inv.entry.Function().Spec
	return spec.StartingPage || spec.Page != ""
}

// writeOwnPage responds with the HTML of weir/page. It gets no Content-Security-Policy, because it takes the place of
// the function's own response, and may do whatever that could.
func (inv *invocation) writeOwnPage(html string, reloadSeconds int) {
	h := inv.w.Header()
	setPageHeaders(h, reloadSeconds)
	h.Set("Refresh", strconv.Itoa(reloadSeconds))
	html += inv.reloadElement(reloadSeconds) // browsers also run it after </html>
	h.Set("Content-Length", strconv.Itoa(len(html)))
	inv.w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = io.WriteString(inv.w, html) // fails only if the client disconnected
}
