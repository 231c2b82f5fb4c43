package gateway

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// notHTTPEventInterval is the minimum time between two Events NotHTTP for one port.
const notHTTPEventInterval = 10 * time.Minute

// reportNotHTTP tells the function's owner of a client that has not sent an HTTP request. It reports nothing
// once the port has had a request: browsers, for example, open connections that they never use.
func (h *serviceHandler) reportNotHTTP() {
	last, now := h.reported.Load(), time.Now()
	if h.isHTTP.Load() || last != nil && now.Sub(*last) < notHTTPEventInterval || !h.reported.CompareAndSwap(last, &now) {
		return
	}
	port := "the function's port"
	if h.port != 0 {
		port = fmt.Sprintf("port %d of the pods", h.port)
	}
	message := "A client of the function's own Service sent no HTTP request to " + port + ", so its connection failed and started no pod. " +
		"If the port is not HTTP, set appProtocol: tcp for it in the Service."
	h.g.cfg.Log.Warn(message, "function", h.ref.String(), "reason", "NotHTTP")
	h.g.cfg.Provider.Event(h.ref, function.Event{Warning: true, Reason: "NotHTTP", Message: message})
}
