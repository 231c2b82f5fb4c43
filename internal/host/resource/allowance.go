package resource

import (
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// unlimited is more requests than can ever run.
const unlimited = 1<<31 - 1

// allowance is the result of a sample: what one resource, or all of them, allow.
type allowance struct {
	// running is how many requests may run, not counting streams. resource does not allow more.
	running  int
	resource Kind
	// certain means that one more would not fit if it were like the running ones, or like the smallest recent ones.
	certain bool
	// plausible is how many requests might fit if the estimate is too high. Up to that number wait, and more are rejected.
	plausible int
	// waiting is the number of waiting requests for which fwatchdog itself has room.
	waiting int
	// occupied means that the running requests hold so much that not even one more may start beside them.
	occupied bool
	// large means that each of the running requests holds much.
	large bool
	// measuring means that no request may start, because the usage without requests is being measured.
	measuring bool

	// tripped is since when a threshold has been exceeded, or zero.
	tripped time.Time
	// usedUp means that even an idle handler gets only one request per trialInterval. diskFull is the same for those that write.
	usedUp, diskFull bool
	// nearlyOut means that any request can lead to usedUp, so that each needs a new sample.
	nearlyOut bool
}

var allowAll = allowance{running: unlimited, resource: Memory, plausible: unlimited, waiting: unlimited}

// and returns what both allow.
func (a allowance) and(b allowance) allowance {
	if b.running < a.running || b.running == a.running && b.plausible < a.plausible {
		a.running, a.resource, a.certain = b.running, b.resource, b.certain
	}
	a.plausible, a.waiting = min(a.plausible, b.plausible), min(a.waiting, b.waiting)
	a.occupied, a.measuring = a.occupied || b.occupied, a.measuring || b.measuring
	a.large, a.nearlyOut = a.large || b.large, a.nearlyOut || b.nearlyOut
	a.tripped = wait.Earlier(a.tripped, b.tripped)
	a.usedUp, a.diskFull = a.usedUp || b.usedUp, a.diskFull || b.diskFull
	return a
}

// count rounds a number of requests down.
func count(n float64) int { return int(max(0, min(n, unlimited))) }
