package report

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// The local provider preempts functions without the autoscaler. This file adds that, and OOM kills, to the explanations.

// withCapacityReason returns usual, unless the function waits for capacity, was preempted, or was killed for lack of memory.
func withCapacityReason(usual policy.Summary, fn *function.Function, started int) policy.Summary {
	m := fn.Memory
	hibernates := fn.Replicas > 0 && fn.Replicas == fn.Hibernation.Replicas
	switch {
	case m.Waiting != "" && hibernates:
		return policy.Summary{Headline: "waiting to wake, because " + m.Waiting}
	case m.Waiting != "" && fn.Replicas > 0 && started == 0:
		return policy.Summary{Headline: "waiting to start, because " + m.Waiting}
	case m.Waiting != "":
		usual.OverrideHeadline("a replica waits, because " + m.Waiting)
	case fn.Spec.Stopped:
	case fn.Reason == function.ReasonOutOfMemory && fn.Replicas == 0:
		return policy.Summary{Headline: fn.Message}
	case m.SleptFor != "" && hibernates:
		usual.OverrideHeadline(preemptionText(m))
	case m.SleptFor != "" && fn.Replicas == 0:
		return policy.Summary{Headline: preemptionText(m)}
	case m.Holds != "":
		usual.Headline += "; holds " + m.Holds
	}
	return usual
}

// withOOMKill adds a recent kill to m, although its pod may be ready again.
func withOOMKill(m policy.Summary, kill function.OOMKill, now time.Time) policy.Summary {
	if kill.IsRecent(now) {
		m.Headline += "; OOM kill " + format.Duration(max(time.Second, now.Sub(kill.At))) + " ago"
		m.Add("Out of memory", kill.String())
	}
	return m
}

func preemptionText(m function.MemoryStatus) string {
	return "slept early to make room for " + m.SleptFor
}

// observePreemption records a change that observe would take for a user's.
func (l *activityLog) observePreemption(now time.Time, fn *function.Function) {
	if fn.Memory.SleptFor != "" && fn.Replicas == 0 && l.expected > 0 {
		why := preemptionText(fn.Memory)
		l.addChange(ReplicaChange{At: now, From: l.expected, Summary: why, Why: why})
	}
}
