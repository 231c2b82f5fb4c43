package gateway

import (
	"sync"

	"github.com/weir-run/weir/internal/http/proxy"
)

// invocationPool keeps the memory of requests that have ended.
var invocationPool = sync.Pool{New: func() any {
	inv := new(invocation)
	inv.request = proxy.NewRequest(nil, nil)
	inv.request.AcceptResponse, inv.request.ModifyResponse, inv.request.Inspects = inv.acceptResponse, inv.modifyResponse, inv.inspectsResponseHeader
	inv.request.OnBuffer = inv.reserveBodyBuffer
	inv.request.OnLongLived, inv.request.OnTransfer = inv.trackLongLivedConnection, inv.reserveTransfer
	inv.request.OnUploadEnd = inv.memory.releaseUpload
	return inv
}}

// recycle lets another request use the memory of inv.
func (inv *invocation) recycle() {
	inv.request.Reset(nil, nil)
	*inv = invocation{request: inv.request}
	invocationPool.Put(inv)
}
