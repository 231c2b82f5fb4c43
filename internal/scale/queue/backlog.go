package queue

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// Backlog describes the calls of a function that are ready to run, in all instances. Changes by other
// instances, and requeued calls, are up to a second late. Those that wait in the gateway for a slot are not
// included, because the gateway counts them.
func (q *Queue) Backlog(ref function.Ref) fleet.Backlog {
	f := q.queueOf(storage.LaneOf(ref))
	if f.readyCount() == 0 && f.running() == 0 { // so that an idle function costs the gateway nothing
		return fleet.Backlog{}
	}
	return f.allowance(time.Now()).backlog
}
