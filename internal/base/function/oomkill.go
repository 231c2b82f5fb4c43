package function

import (
	"fmt"
	"time"
)

// oomKillDisplayTime is how long an OOM kill is displayed. Kubernetes keeps its Event for as long.
const oomKillDisplayTime = time.Hour

// OOMKill is the end of a function's container for lack of memory. The kernel usually kills fwatchdog together with its
// handler, so the pod's log says nothing about it. The zero value means that there was none.
type OOMKill struct {
	At  time.Time
	Pod string
	// MaxInflight is that of the Pod.
	MaxInflight int
}

// IsRecent reports whether there was a kill that is still to be displayed.
func (k OOMKill) IsRecent(now time.Time) bool { return now.Sub(k.At) < oomKillDisplayTime }

// String describes the kill and its remedy.
func (k OOMKill) String() string {
	limit := "set fwatchdog's max_inflight, with max_queue so that the others wait"
	switch {
	case k.MaxInflight == 1:
		limit = ""
	case k.MaxInflight > 1:
		limit = fmt.Sprintf("lower max_inflight from %d, with max_queue so that the others wait", k.MaxInflight)
	}
	text := fmt.Sprintf("Pod %s ran out of memory at %s, and was killed (OOMKilled). Raise its memory limit", k.Pod, k.At.UTC().Format(time.RFC3339))
	if limit != "" {
		text += ", or let fewer requests run at once: " + limit
	}
	return text + ". If it stayed below its limit, the pod or the node has run out."
}
