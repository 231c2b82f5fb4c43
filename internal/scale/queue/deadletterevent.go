package queue

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// deadLetterEventInterval is the minimum time between two Events about the dead letters of a function.
const deadLetterEventInterval = time.Minute

// deadLetterWatch decides when a function's owner is told of new dead letters. Those of other instances show in the
// store's count. Those that were there at the start are not new.
type deadLetterWatch struct {
	// hasNew is true if there is a dead letter that no Event has counted.
	hasNew atomic.Bool
	// Only Queue.countDeadLetters uses these.
	count  int
	toldAt time.Time
}

// isEventDue takes the present number of dead letters. isFirst is true if they were never counted before.
func (w *deadLetterWatch) isEventDue(now time.Time, count int, isFirst bool) bool {
	if count > w.count && !isFirst {
		w.hasNew.Store(true)
	}
	w.count = count
	if count == 0 || now.Sub(w.toldAt) < deadLetterEventInterval || !w.hasNew.Swap(false) {
		return false
	}
	w.toldAt = now
	return true
}

// reportDeadLetters sends an Event if one is due. All instances keep the time, but only one sends it.
func (f *functionQueue) reportDeadLetters(now time.Time, count int, isFirst bool) {
	if f.deadLetters.isEventDue(now, count, isFirst) && f.q.cfg.SendEvent != nil && f.isInCharge() {
		f.q.cfg.SendEvent(f.ref, deadLetterEvent(f.ref, count))
	}
}

// deadLetterEvent says nothing of any call, not even its ID or reason: more people may read Events than calls.
func deadLetterEvent(ref function.Ref, count int) function.Event {
	letters := "1 dead letter"
	if count > 1 {
		letters = fmt.Sprintf("%d dead letters", count)
	}
	return function.Event{
		Warning: true,
		Reason:  function.ReasonDeadLetters,
		Message: fmt.Sprintf("Asynchronous calls have failed, and do not run again until you retry them. The function has %s: run weir calls %s --failed", letters, ref),
	}
}
