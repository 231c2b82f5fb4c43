package admission

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// WaitCause is what a request waits for.
type WaitCause int

// The causes. Pause is the only one that Admit does not wait for: see package turns.
const (
	CauseSlot WaitCause = iota
	CauseStart
	// CauseMemory is the first of the resources, which follow in the order of contract.Resources.
	CauseMemory
	CausePause = CauseMemory + WaitCause(contract.NumResources)
	// NumCauses is their number.
	NumCauses = CausePause + 1

	causeNone WaitCause = -1
)

var causeNames = func() (names [NumCauses]string) {
	names[CauseSlot] = contract.WaitCauseSlot
	names[CauseStart] = contract.WaitCauseStart
	names[CausePause] = contract.WaitCausePause
	for i, r := range slices.Collect(contract.Resources()) {
		names[CauseMemory+WaitCause(i)] = string(r)
	}
	return names
}()

// String returns the name in logs, headers and labels.
func (c WaitCause) String() string { return causeNames[c] }

// causeOf returns none for "".
func causeOf(kind guard.ResourceKind) WaitCause {
	return WaitCause(slices.Index(causeNames[:], string(kind)))
}

// sumResourceCauses adds up the causes that come from the guard.
func sumResourceCauses[T int | time.Duration](by [NumCauses]T) (sum T) {
	for _, n := range by[CauseMemory:CausePause] {
		sum += n
	}
	return sum
}

// WaitTimes is how long a request has waited. It is safe for concurrent use, because a pause may end while the response begins.
type WaitTimes struct{ by [NumCauses]atomic.Int64 }

// For returns the wait for one cause.
func (w *WaitTimes) For(cause WaitCause) time.Duration { return time.Duration(w.by[cause].Load()) }

// All iterates over the causes for which the request has waited.
func (w *WaitTimes) All(yield func(WaitCause, time.Duration) bool) {
	for cause := range NumCauses {
		if d := w.For(cause); d > 0 && !yield(cause, d) {
			return
		}
	}
}

// AddWait records a wait of t. The caller uses AddWait for the waits that come after the admission.
func (c *Controller) AddWait(t *Ticket, cause WaitCause, d time.Duration) {
	t.Waits.by[cause].Add(int64(d))
	if d > 0 && t.Class != ClassProbe {
		c.OnWait(cause, d)
	}
}

// recordWaits records the waits of a request that has left the list.
func (c *Controller) recordWaits(w *waiter) {
	for cause, d := range w.waited {
		c.AddWait(w.Ticket, WaitCause(cause), d)
	}
	if d := w.waited[CauseSlot]; d > 0 && w.hasSlot {
		c.OnSlot(d)
		c.pace.observeWait(d)
	}
}
