package dashboard

import (
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// maxFailedShare is how many requests of a healthy function may fail. The chart's alert FunctionFails has the same limit.
const maxFailedShare = 0.05

// normalStartReasons are those of replicas that start without anybody's help.
var normalStartReasons = []string{"", "ContainerCreating", "PodInitializing", "WaitingForRoom", "WaitingForOldReplica", "WaitingForPort", function.ReasonUnschedulable}

// troubleOf names in a few words what is most wrong with a function, or returns "". notStarted is its NotStartedReason.
func troubleOf(row *functionRow, fn *function.Function, notStarted string, now time.Time) string {
	reasons := strings.Split(notStarted, ", ")
	switch {
	case slices.ContainsFunc(reasons, func(reason string) bool { return !slices.Contains(normalStartReasons, reason) }):
		return "Replica down"
	case fn.OOMKill.IsRecent(now):
		return "Out of memory"
	case slices.Contains(reasons, function.ReasonUnschedulable):
		return "Waiting for a node"
	case row.Async.Retries.Slowed != "":
		return "Retries slowed"
	}
	if trouble := troubleWithLoad(row); trouble != "" {
		return trouble
	}
	if len(fn.InvalidSettings) > 0 {
		return "Invalid setting"
	}
	return ""
}

func troubleWithLoad(row *functionRow) string {
	if row.Activity == nil {
		return ""
	}
	// Asynchronous calls are meant to wait, and so are requests during a start.
	requestsWait := row.Waiting+row.Held >= 1 && row.Backlog == 0
	switch {
	case row.Failures.Share > maxFailedShare:
		return "Failing"
	case row.ReplicaProblem != "":
		return "Needs attention"
	case row.Rejected > 0, requestsWait && row.Ready >= row.Max:
		return "Overloaded"
	}
	return ""
}
