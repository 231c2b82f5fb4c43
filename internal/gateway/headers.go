package gateway

import (
	"crypto/rand"
	"net"
	"net/http"
	"strings"

	"github.com/weir-run/weir/internal/contract"
)

const (
	headerForwardedHost   = "X-Forwarded-Host"
	headerForwardedPrefix = "X-Forwarded-Prefix"
)

// FromProxy reports whether a request says that a proxy has forwarded it. Any client can say so.
func FromProxy(r *http.Request) bool {
	h := r.Header
	return h[contract.HeaderForwardedFor] != nil || h[headerForwardedHost] != nil || h[headerForwardedPrefix] != nil || h["Forwarded"] != nil
}

// clientCallID returns the client's X-Call-Id, or "" if it has none or an invalid
// one, which is replaced: a request never fails because of its ID.
func clientCallID(r *http.Request) string {
	if given := r.Header[contract.HeaderCallID]; len(given) == 1 && contract.ValidCallID(given[0]) {
		return given[0]
	}
	return ""
}

func newCallID() string {
	var random [16]byte
	_, _ = rand.Read(random[:]) // never fails
	return contract.FormatCallID(random)
}

// setRequestHeaders sets the headers that the function gets in addition to the
// client's, or in their place.
func (inv *invocation) setRequestHeaders() {
	v := &inv.headerValues
	v[0], v[1], v[2], v[3] = inv.callID, inv.startTime, inv.r.Host, forwardedFor(inv.r)
	if inv.header == nil {
		inv.header = make(http.Header, 6)
	}
	h := inv.header
	h[contract.HeaderCallID] = v[0:1:1]
	h[contract.HeaderStartTime] = v[1:2:2]
	if inv.r.Host != "" && inv.r.Header[headerForwardedHost] == nil {
		h[headerForwardedHost] = v[2:3:3]
	}
	// A proxy may publish the function under any path, and only the proxy knows which.
	if v[4] = inv.prefix.Path; v[4] != "" && inv.r.Header[headerForwardedPrefix] == nil {
		h[headerForwardedPrefix] = v[4:5:5]
	}
	if v[3] != "" { // empty for callbacks that weir sends to one of its functions
		h[contract.HeaderForwardedFor] = v[3:4:4]
	}
	if inv.r.Header[contract.HeaderAttempt] != nil {
		h[contract.HeaderAttempt] = nil
	}
	inv.request.Header = h
}

// forwardedFor returns the X-Forwarded-For of a request with the client's
// address appended. The request of an asynchronous call has no address, since
// the header was complete when the call was submitted.
func forwardedFor(r *http.Request) string {
	peer, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		peer = r.RemoteAddr
	}
	before := strings.Join(r.Header[contract.HeaderForwardedFor], ", ")
	if before == "" || peer == "" {
		return before + peer
	}
	return before + ", " + peer
}

var closeValue = []string{"close"}

func (inv *invocation) setResponseHeaders(h http.Header) {
	values := []string{inv.callID, inv.startTime} // not in inv, which is recycled before the response ends
	h[contract.HeaderCallID], h[contract.HeaderStartTime] = values[0:1:1], values[1:]
	if !inv.viaService { // the pods would not add these either
		inv.g.setFunctionCORSHeaders(inv.entry, h, inv.r)
	}
	// During a shutdown, the client might otherwise send its next request while the server closes
	// the connection. A client of the function's Service reaches a pod with its next connection.
	if inv.status != http.StatusSwitchingProtocols && (inv.g.Draining() || inv.viaService && hasReadyPod(inv.entry)) {
		h["Connection"] = closeValue
	}
}
