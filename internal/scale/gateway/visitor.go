package gateway

import (
	"net"
	"net/http"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/socket"
)

// setVisitorHeader tells a local replica who has called, because it would take the gateway's connection for a local caller.
func (inv *invocation) setVisitorHeader() {
	if inv.entry.Function().Kind != function.KindProcess {
		return
	}
	var visitor string
	switch {
	case inv.waiter.Pod().Info().Permanent: // a server that weir has not started
	case inv.isAsync():
		visitor = inv.r.Header.Get(contract.HeaderVisitor)
	default:
		visitor = visitorOf(inv.r)
	}
	if visitor != "" || inv.r.Header[contract.HeaderVisitor] != nil {
		inv.request.Header.Set(contract.HeaderVisitor, visitor)
	}
}

// storeVisitor keeps the visitor in the header of a queued call. The calls that its callbacks become inherit that.
func storeVisitor(stored http.Header, r *http.Request, f *function.Function) {
	delete(stored, contract.HeaderVisitor)
	if visitor := visitorOf(r); visitor != "" && f.Kind == function.KindProcess {
		stored.Set(contract.HeaderVisitor, visitor)
	}
}

// visitorOf returns the address of the caller, or "" if that is localhost. Only weir's own peer counts, as for a server
// without weir.
func visitorOf(r *http.Request) string {
	if socket.IsLocalhost(r.RemoteAddr) {
		return ""
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	return host
}
