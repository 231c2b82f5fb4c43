package queue

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// Backlog returns how many calls of a function are ready to run, in all instances. Changes by other
// instances are up to a second late. Those that wait in the gateway for a slot are not included,
// because the gateway counts them.
func (q *Queue) Backlog(ref function.Ref) int {
	f := q.queueOf(LaneOf(ref))
	if f.readyCount() == 0 { // so that an idle function costs the gateway nothing
		return 0
	}
	return f.allowance(time.Now()).backlog
}
