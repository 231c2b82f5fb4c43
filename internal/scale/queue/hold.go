package queue

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Hold says why no further call of a function starts.
type Hold string

// The holds.
const (
	NoHold          Hold = ""
	HoldNotRunning  Hold = "not-running" // before Queue.Run
	HoldNoFunction  Hold = "no-function"
	HoldStopped     Hold = "stopped"     // weir/stopped
	HoldRefused     Hold = "refused"     // the last calls were rejected before they reached a handler
	HoldFullStore   Hold = "full-store"  // the callbacks of the last calls wait for space
	HoldSlowStore   Hold = "slow-store"  // too many outcomes are being stored
	HoldConcurrency Hold = "concurrency" // weir/async-concurrency
	HoldProcessors  Hold = "processors"  // the running calls keep the processors busy
	HoldTimeouts    Hold = "timeouts"    // more calls at once have timed out
	HoldMemory      Hold = "memory"      // that of weir itself
	HoldRate        Hold = "rate"        // weir/async-rate, which another instance may be enforcing
	HoldOOMKill     Hold = "oom-kill"    // HoldSlots while a pod has a fleet.OOMLimit
	HoldSlots       Hold = "slots"       // enough calls wait in the gateway, or the slots belong to other instances
)

// explain returns a text that can follow "held back". HoldNoFunction has a StoreNotice instead.
func (h Hold) explain(e *fleet.Entry, memoryRemedy string) string {
	fn := e.Function()
	name := contract.SettingName
	switch h {
	case HoldNotRunning:
		return "until weir has started"
	case HoldStopped:
		return "by " + name("weir/stopped") + "; remove it to go on"
	case HoldRefused:
		return "because no replica has accepted the last calls; weir calls " + fn.Name + " says why, and they wait for up to WEIR_ASYNC_MAX_AGE"
	case HoldFullStore:
		return "because the store has no room for their callbacks; let the receiver catch up, or raise WEIR_ASYNC_MAX_STORE"
	case HoldSlowStore:
		return "because the store is slow to save results; check its disk and WEIR_NATS_SYNC, or the servers of WEIR_NATS_URL"
	case HoldConcurrency:
		return fmt.Sprintf("to %d at once by %s", fn.Spec.AsyncConcurrency, name("weir/async-concurrency"))
	case HoldProcessors:
		if fn.Kind != function.KindProcess {
			return "because the running calls use up the CPU limit of each pod; raise that or weir/max, or choose their number with weir/async-concurrency"
		}
		return "because the running calls keep the processors busy; to choose their number, set " + name("weir/async-concurrency")
	case HoldTimeouts:
		return "because more calls at once have timed out; set " + name("max_inflight") + " to what a replica can do at once, or choose their number with " + name("weir/async-concurrency")
	case HoldMemory:
		return "because weir's own memory has no room for more calls at once; " + memoryRemedy
	case HoldRate:
		return "to " + fn.Spec.AsyncRate.Text + " by " + name("weir/async-rate")
	case HoldOOMKill:
		return oomLimits{entry: e, now: time.Now()}.explain()
	case HoldSlots:
		return "until a replica has a free slot; " + name("max_inflight") + " and " + name("weir/max") + " decide how many there are"
	}
	return ""
}
