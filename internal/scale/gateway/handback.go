package gateway

import "github.com/weir-run/weir/internal/base/contract"

// markHandBack tells a fwatchdog with a queue whether weir would rather keep the request for a new pod.
func (inv *invocation) markHandBack() {
	switch {
	case inv.dispatcher.WantsBack(&inv.waiter):
		inv.request.Header.Set(contract.HeaderHandBack, "true")
	case inv.waiter.Pod().Status().MaxQueue > 0:
		inv.request.Header.Set(contract.HeaderHandBack, "") // that of an earlier attempt, or of the client
	}
}
