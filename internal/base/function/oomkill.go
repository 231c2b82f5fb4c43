package function

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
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
	// Local means that Pod is a process on weir's machine, whose fwatchdog has logged the kill. MaxInflight is unknown then.
	Local bool
}

// IsRecent reports whether there was a kill that is still to be displayed.
func (k OOMKill) IsRecent(now time.Time) bool { return now.Sub(k.At) < oomKillDisplayTime }

// String describes the kill and its remedy.
func (k OOMKill) String() string {
	if k.Local {
		return fmt.Sprintf("The kernel killed %s at %s for lack of memory. Give weir more memory, or let fewer requests run at once: "+
			"set or lower %s, with %s so that the others wait. For a leak, set %s. The replica's log lists the requests that ran.",
			k.Pod, k.At.UTC().Format(time.RFC3339), contract.SettingName("max_inflight"), contract.SettingName("max_queue"), contract.SettingName("handler_max_requests"))
	}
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
