// Package overload has the rule by which fwatchdog and the gateway order their queues.
//
// Requests start in order of arrival. Under lasting overload, each would then start just before its client leaves, and
// nobody would get a response. So once slots are wasted like that, the newest request starts first, for as long as clients
// keep leaving. A request that has waited longer than any of those clients did keeps its turn.
package overload

import "time"

// Message is for the log when the order changes.
const Message = "clients leave soon after their wait ends, so the newest requests now start first until that stops; add capacity to serve them all"

const (
	// The order changes when the wasted slots add up to enoughWaste. Each slot that was of use multiplies that sum by fading.
	enoughWaste = 2.5
	fading      = 0.9
	// The change lasts for holdFactor times the patience of the clients after the last client has left.
	holdFactor = 10
	// A request keeps its turn once it has waited 1/marginShare longer than that patience.
	marginShare = 8
)

// Order belongs to one queue, whose lock guards it. The zero Order is that of arrival.
type Order struct {
	waste    float64
	patience time.Duration // the longest time after which a client has left
	until    time.Time
}

// Served records that a client has stayed for its response.
func (o *Order) Served() {
	o.waste *= fading
	if o.waste < 1-fading {
		o.waste = 0
	}
}

// Abandoned records that a client has left while its request ran, and reports whether the order has changed. Do not call
// Abandoned for a stream that only its client ends.
func (o *Order) Abandoned(now time.Time, waited, ran time.Duration) (changed bool) {
	if waited <= ran { // it was not mainly the wait that took too long
		return false
	}
	active := now.Before(o.until)
	if !active && o.waste == 0 {
		o.patience = 0
	}
	o.waste, o.patience = o.waste+1, max(o.patience, waited+ran)
	if !active && o.waste < enoughWaste {
		return false
	}
	o.waste, o.until = 0, now.Add(holdFactor*o.patience)
	return !active
}

// LeftQueue records that a client has left while its request waited. A timeout of the queue does not count.
func (o *Order) LeftQueue(now time.Time) {
	if now.Before(o.until) {
		o.until = now.Add(holdFactor * o.patience)
	}
}

// NewestFirst reports whether the next slot goes to the newest request, and not to the oldest, which arrived at the time oldest.
func (o *Order) NewestFirst(now, oldest time.Time) bool {
	return now.Before(o.until) && now.Sub(oldest) < o.patience+o.patience/marginShare
}
