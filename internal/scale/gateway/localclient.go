package gateway

import (
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// TCP delivers the end of a connection after all data. So a client that leaves a long upload goes unnoticed while its request
// waits, until its kernel gives up after some minutes. If its socket is in weir's network namespace, Linux tells at once.
// A proxy that streams the body has the same difficulty, and keeps its socket open.
//
// For other clients, each way to find out harms some that stay. An interim response is an error for Node's fetch, early bytes
// of the response restart read timeouts, and reading the body starts the client's timeout for the response.

// minBlockingBodySize is well below what the kernel receives before it makes a client wait.
const minBlockingBodySize = 16 << 10

// mayHideDisconnect reports whether the body is long enough for that, or of unknown length.
func (inv *invocation) mayHideDisconnect() bool {
	return inv.r.ContentLength < 0 || inv.r.ContentLength >= minBlockingBodySize
}

// checkLocalClient is for dispatch.Waiter.CheckClient.
func (inv *invocation) checkLocalClient() { httpserver.CheckClient(inv.w, sockdiag.IsOrphan) }
