// Package overload decides whether the queues of fwatchdog and the gateway start the oldest or the newest request first
// (adaptive LIFO).
//
// Requests normally start in order of arrival. Under sustained overload, each would then start just before its client
// gives up, and nobody would get a response. Once slots are wasted in this way, the newest request starts first, for as
// long as clients keep leaving. A request that has waited longer than any of those clients keeps its place. A fixed
// target delay, as in CoDel, would reject healthy bursts of slow jobs.
//
// A client that leaves during its response may have timed out, or may just have read enough. A short trial tells the two
// apart: the oldest requests are made to wait a little longer than such clients have stayed. The order changes only if a
// client then leaves the queue.
package overload

import "time"

// LIFOLogMessage is for the log when the order changes.
const LIFOLogMessage = "clients leave soon after their wait ends, so the newest requests now start first until that stops; add capacity to serve them all"

const (
	// The order changes when the wasted slots add up to wastedSlotsThreshold. Each slot that was of use multiplies that sum by wastedSlotsDecay.
	wastedSlotsThreshold = 2.5
	wastedSlotsDecay     = 0.9
	// The change lasts for lifoDurationFactor times the patience of the clients after the last client has left. Trials that find no
	// greater patience are as far apart.
	lifoDurationFactor = 10
	// A request keeps its turn once it has waited 1/timeoutMarginDivisor longer than that patience.
	timeoutMarginDivisor = 8
)

// AdaptiveLIFO belongs to one queue, whose lock guards it. Its zero value is first in, first out.
type AdaptiveLIFO struct {
	// unanswered counts the clients that have left before their response, and answered those that have left during it.
	unanswered, answered wastedSlots
	change, trial        lifoPeriod
	nextTrial            time.Time
	timedOut             time.Time // when a request last timed out in order of arrival
}

// wastedSlots counts the slots whose clients have left.
type wastedSlots struct {
	slots   float64
	longest time.Duration // the longest time after which one of these clients has left
}

func (w *wastedSlots) add(stayed time.Duration) (enough bool) {
	w.slots, w.longest = w.slots+1, max(w.longest, stayed)
	return w.slots >= wastedSlotsThreshold
}

func (w *wastedSlots) decay() {
	w.slots *= wastedSlotsDecay
	if w.slots < 1-wastedSlotsDecay {
		*w = wastedSlots{}
	}
}

// lifoPeriod is a time in which the newest request starts first.
type lifoPeriod struct {
	patience time.Duration
	until    time.Time
}

func (p lifoPeriod) active(now time.Time) bool { return now.Before(p.until) }

func (p lifoPeriod) skipsRequest(now, arrived time.Time) bool {
	return p.active(now) && now.Sub(arrived) < p.patience+p.patience/timeoutMarginDivisor
}

// RecordServed records that a client has stayed for its response.
func (o *AdaptiveLIFO) RecordServed() {
	o.unanswered.decay()
	o.answered.decay()
}

// RecordAbandoned records that a client has left while its request ran, and reports whether the order has changed. answered means that
// the response had begun. Do not call RecordAbandoned for a stream that only its client ends.
func (o *AdaptiveLIFO) RecordAbandoned(now time.Time, waited, ran time.Duration, answered bool) (changed bool) {
	if waited <= ran { // it was not mainly the wait that took too long
		return false
	}
	if answered {
		return o.recordLeftDuringResponse(now, waited+ran)
	}
	if enough := o.unanswered.add(waited + ran); !enough && !o.change.active(now) {
		return false
	}
	patience := o.unanswered.longest
	o.unanswered = wastedSlots{}
	return o.startLIFO(now, patience)
}

func (o *AdaptiveLIFO) recordLeftDuringResponse(now time.Time, stayed time.Duration) (changed bool) {
	if o.trial.active(now.Add(-stayed)) { // the trial may have made the wait longer
		return false
	}
	if !o.answered.add(stayed) {
		return false
	}
	patience := o.answered.longest
	o.answered = wastedSlots{}
	switch {
	case now.Sub(o.timedOut) < patience: // the queue's timeout shows the overload, and would end each wait before its client does
		return o.startLIFO(now, patience)
	case !now.Before(o.nextTrial):
		o.trial, o.nextTrial = lifoPeriod{patience, now.Add(patience)}, now.Add(lifoDurationFactor*patience)
	}
	return false
}

// RecordLeftQueue records that a client has left while its request waited, and reports whether the order has changed.
func (o *AdaptiveLIFO) RecordLeftQueue(now, arrived time.Time) (changed bool) {
	stayed := now.Sub(arrived)
	switch active := o.change.active(now); {
	case o.trial.active(now) && stayed >= o.trial.patience/2: // an earlier end has another reason
		if !active || stayed > o.change.patience {
			o.nextTrial = o.trial.until // other clients may have still more patience
		}
		return o.startLIFO(now, stayed)
	case active:
		o.startLIFO(now, 0)
	}
	return false
}

// RecordTimeout records that the timeout of the queue has ended a wait for a slot.
func (o *AdaptiveLIFO) RecordTimeout(now, arrived time.Time) {
	if !o.change.active(arrived) && !o.trial.active(arrived) { // else the request may have been passed over
		o.timedOut = now
	}
}

// startLIFO begins or prolongs the change, and reports whether it has begun.
func (o *AdaptiveLIFO) startLIFO(now time.Time, patience time.Duration) (begun bool) {
	active := o.change.active(now)
	if active {
		patience = max(patience, o.change.patience)
	}
	o.change = lifoPeriod{patience, now.Add(lifoDurationFactor * patience)}
	return !active
}

// NewestFirst reports whether the next slot goes to the newest request, and not to the oldest, which arrived at the time oldest.
func (o *AdaptiveLIFO) NewestFirst(now, oldest time.Time) bool {
	return o.change.skipsRequest(now, oldest) || o.trial.skipsRequest(now, oldest)
}
