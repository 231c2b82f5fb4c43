package admission

import (
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/waitlist"
)

// enoughAnonymous is after how many requests without the header of fair_queue, and none with it, its name is probably wrong.
const enoughAnonymous = 20

// fairness has the signs that fair_queue has no effect.
type fairness struct {
	anonymous                atomic.Int64
	identified, reportedFull atomic.Bool
}

func (t *Ticket) viaGateway() bool { return t.request.Header[contract.HeaderStartTime] != nil }

// identify sets the client of a Limited request.
func (c *Controller) identify(t *Ticket) {
	t.client = c.cfg.FairQueue.Client(t.request, t.viaGateway())
	switch f := &c.fairness; {
	case f.identified.Load():
	case t.client != waitlist.Anonymous:
		f.identified.Store(true)
	case f.anonymous.Add(1) == enoughAnonymous:
		c.OnNoClients(enoughAnonymous)
	}
}

// noteNoQueue is called for a request that is rejected because max_queue is 0. A gateway has a queue of its own.
func (c *Controller) noteNoQueue(t *Ticket) {
	if t.client != waitlist.Nobody && !t.viaGateway() && !c.fairness.reportedFull.Swap(true) {
		c.OnNoQueue()
	}
}
