package gateway

import (
	"encoding/binary"
	"math/rand/v2"
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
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

// newCallID returns the ID of a request, which is no secret: it gives access to nothing.
func newCallID() string {
	var random [16]byte
	binary.LittleEndian.PutUint64(random[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(random[8:], rand.Uint64())
	return contract.FormatCallID(random)
}

// setRequestHeaders sets the headers that the function gets in addition to the
// client's, or in their place.
func (inv *invocation) setRequestHeaders() {
	h, given := &inv.request.Header, inv.r.Header
	h.Set(contract.HeaderCallID, inv.callID)
	h.Set(contract.HeaderStartTime, inv.startTime)
	if given[headerForwardedHost] == nil {
		h.Set(headerForwardedHost, inv.r.Host)
	}
	// A proxy may publish the function under any path, and only the proxy knows which.
	if inv.prefix.Path != "" && given[headerForwardedPrefix] == nil {
		h.Set(headerForwardedPrefix, inv.prefix.Path)
	}
	inv.setForwardedFor()
	if s := &inv.session; s.serverID != s.clientID {
		h.Set(headerMCPSession, s.serverID)
	}
	if given[contract.HeaderAttemptNumber] != nil {
		h.Set(contract.HeaderAttemptNumber, "")
	}
	if given[contract.HeaderProgressURL] != nil && !inv.isAsync() { // a client must not choose where the handler sends requests
		h.Set(contract.HeaderProgressURL, "")
	}
}

var connectionCloseValue = []string{"close"}

// setResponseHeaders is for responses of the gateway itself.
func (inv *invocation) setResponseHeaders(h http.Header) {
	inv.request.ResponseFields.ApplyTo(h)
	inv.setClientHeaders(h)
	inv.addServerTiming(h)
}

// setClientHeaders sets the headers for CORS and for the client's connection.
func (inv *invocation) setClientHeaders(h http.Header) {
	if !inv.viaService { // the pods would not add these either
		inv.g.setFunctionCORSHeaders(inv.entry, h, inv.r)
	}
	// During a shutdown, the client might otherwise send its next request while the server closes
	// the connection. A client of the function's Service reaches a pod with its next connection.
	if inv.status != http.StatusSwitchingProtocols && (inv.g.Draining() || inv.viaService && hasReadyPod(inv.entry)) {
		h["Connection"] = connectionCloseValue
	}
}
