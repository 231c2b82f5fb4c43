package admission

import (
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/waitlist"
)

// missingHeaderWarnThreshold is after how many requests without the header of fair_queue, and none with it, its name is probably wrong.
const missingHeaderWarnThreshold = 20

// behindProxyWarnThreshold is how often the sender must change, while the client stays the same, before that is probably a proxy.
const behindProxyWarnThreshold = 10

// fairQueueDiagnostics has the signs that fair_queue has no effect.
type fairQueueDiagnostics struct {
	anonymous                atomic.Int64
	identified, reportedFull atomic.Bool
	// These describe the last request, and count the changes of its sender since the client has changed.
	client, sender atomic.Uint64
	merged         atomic.Int64
	reportedMerged atomic.Bool
}

func (t *Ticket) viaGateway() bool { return t.request.Header[contract.HeaderStartTime] != nil }

// identifyClient sets the client of a ClassRegular request.
func (c *Controller) identifyClient(t *Ticket) {
	t.client = c.cfg.FairQueue.ClientOf(t.request, t.viaGateway())
	c.detectProxyAddress(t)
	switch f := &c.fairness; {
	case f.identified.Load():
	case t.client != waitlist.AnonymousClient:
		f.identified.Store(true)
	case f.anonymous.Add(1) == missingHeaderWarnThreshold:
		c.OnNoClients(missingHeaderWarnThreshold)
	}
}

// detectProxyAddress finds out whether the address that identifies the client is that of a proxy.
func (c *Controller) detectProxyAddress(t *Ticket) {
	f := &c.fairness
	if !c.cfg.FairQueue.IsAddress() || f.reportedMerged.Load() {
		return
	}
	sender := uint64(waitlist.ForwardedClient(t.request))
	sameSender := f.sender.Swap(sender) == sender
	if f.client.Swap(uint64(t.client)) != uint64(t.client) {
		f.merged.Store(0)
	} else if !sameSender && f.merged.Add(1) == behindProxyWarnThreshold && !f.reportedMerged.Swap(true) {
		c.OnOneClient()
	}
}

// recordNoQueueRejection is called for a request that is rejected because max_queue is 0. A gateway has a queue of its own.
func (c *Controller) recordNoQueueRejection(t *Ticket) {
	if t.client != waitlist.NoClient && !t.viaGateway() && !c.fairness.reportedFull.Swap(true) {
		c.OnNoQueue()
	}
}
