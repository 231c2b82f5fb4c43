package gateway

import (
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/socket"
)

// unknownVisitor stands for the caller of a queued call whose address is unknown.
const unknownVisitor = "0.0.0.0"

// setVisitorHeader tells a local replica who has called, because it would take the gateway's connection for a local caller.
func (inv *invocation) setVisitorHeader() {
	if inv.entry.Function().Kind != function.KindProcess || inv.waiter.Pod().Info().Permanent {
		return
	}
	if visitor := visitorOf(inv.r); visitor != "" || inv.r.Header[contract.HeaderVisitor] != nil {
		inv.request.Header.Set(contract.HeaderVisitor, visitor)
	}
}

// visitorOf returns the address of the caller, or "" if that is on loopback. Only weir's own peer counts, as for a server
// without weir. A queued call has it at the end of its X-Forwarded-For.
func visitorOf(r *http.Request) string {
	if socket.IsLoopback(r.RemoteAddr) {
		return ""
	}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		return host
	}
	hops := "," + strings.Join(r.Header[contract.HeaderForwardedFor], ",")
	_, last, _ := strings.CutLast(hops, ",")
	switch peer, err := netip.ParseAddr(strings.TrimSpace(last)); {
	case err != nil:
		return unknownVisitor
	case peer.IsLoopback():
		return ""
	default:
		return peer.String()
	}
}
