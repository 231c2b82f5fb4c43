package gateway

import (
	"github.com/weir-run/weir/internal/host/sockdiag"
	"github.com/weir-run/weir/internal/http/httpserver"
)

// TCP delivers the end of a connection after all data. So a client that leaves a long upload goes unnoticed while its request
// waits, until its kernel gives up after some minutes. If the client or its proxy runs on this machine, Linux tells at once.
//
// For other clients, each way to find out harms some that stay. An interim response is an error for Node's fetch, early bytes
// of the response restart read timeouts, and reading the body starts the client's timeout for the response.

// minBlockingBodySize is well below what the kernel receives before it makes a client wait.
const minBlockingBodySize = 16 << 10

// mayHideDisconnect reports whether the body is long enough for that, or of unknown length.
func (inv *invocation) mayHideDisconnect() bool {
	return inv.r.ContentLength < 0 || inv.r.ContentLength >= minBlockingBodySize
}

// localClientHasLeft is for dispatch.Waiter.ClientHasLeft.
func (inv *invocation) localClientHasLeft() bool {
	client, server, ok := httpserver.Addresses(inv.w)
	return ok && sockdiag.IsOrphan(client, server)
}
