package gateway

import (
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// setRequeueHeader tells a fwatchdog with a queue whether weir would rather keep the request for another pod.
func (inv *invocation) setRequeueHeader() {
	wanted := inv.dispatcher.WantsPodToRejectForRequeue(&inv.waiter)
	var limit time.Duration
	if wanted && inv.buffersWholeBody() {
		limit = inv.waiter.MaxPodQueueTime()
	}
	inv.briefWait = limit > 0
	switch {
	case inv.briefWait:
		inv.request.Header.Set(contract.HeaderRequeue, limit.Round(time.Millisecond).String())
	case wanted:
		inv.request.Header.Set(contract.HeaderRequeue, "true")
	case inv.waiter.Pod().Status().MaxQueue > 0:
		inv.request.Header.Set(contract.HeaderRequeue, "") // an earlier attempt or the client may have set the header
	}
}

// setHasOtherPodHeader tells a fwatchdog whether another pod can take the request while the handler restarts.
func (inv *invocation) setHasOtherPodHeader() {
	switch {
	case inv.waiter.HasOtherPod() && inv.buffersWholeBody():
		inv.request.Header.Set(contract.HeaderHasOtherPod, "true")
	case inv.attempts > 0 || inv.waiter.Pod().Status().Condition != fleet.ConditionUnreported || inv.r.Header[contract.HeaderHasOtherPod] != nil:
		inv.request.Header.Set(contract.HeaderHasOtherPod, "") // an earlier attempt or the client may have set the header
	}
}

// setDeferRestartHeader tells a fwatchdog whether its restart should wait for those of other pods.
func (inv *invocation) setDeferRestartHeader() {
	switch {
	case inv.waiter.Pod().ShouldDeferRestart():
		inv.request.Header.Set(contract.HeaderDeferRestart, "true")
	case inv.attempts > 0 || inv.r.Header[contract.HeaderDeferRestart] != nil:
		inv.request.Header.Set(contract.HeaderDeferRestart, "") // an earlier attempt or the client may have set the header
	}
}

// buffersWholeBody reports whether the whole body is in memory before it is sent, so that it can certainly be sent again.
func (inv *invocation) buffersWholeBody() bool {
	r := inv.r
	return 0 <= r.ContentLength && r.ContentLength <= contract.StreamWindowSize && r.Header["Expect"] == nil && len(r.Trailer) == 0
}
