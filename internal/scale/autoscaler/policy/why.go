package policy

import (
	"cmp"
	"fmt"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// NoWatchdogBlocker is the ZeroBlocker of pods without fwatchdog, and that of a Demand that names none.
var NoWatchdogBlocker = function.ScaleToZeroBlocker{
	Cause:  "its pods have no fwatchdog, and may get requests directly from their Service, which weir cannot count",
	Remedy: "add the sidecar that counts them with weir inject, or, if all requests come through weir, set the annotation weir/gateway-only to true",
}

// Explain describes the Decision in a sentence, with the numbers that led to it.
func (d Decision) Explain() string {
	switch d.Reason {
	case ReasonIdle:
		if d.Started == 0 {
			return fmt.Sprintf("no replica has started, and no requests for %s; the limit is %s", format.RoundToSeconds(d.Idle), d.IdleAfter)
		}
		return fmt.Sprintf("no requests for %s; the limit is %s", format.RoundToSeconds(d.Idle), d.IdleAfter)
	case ReasonWake:
		if d.Dependents.Wakes {
			return d.Dependents.Describe()
		}
		return fmt.Sprintf("requests have waited for %s without any replica: %s", FallbackWakeDelay, d.calculationText())
	case ReasonSchedule:
		if d.trace.inWorkingHours {
			return "working hours (" + contract.SettingName(function.AwakeAnnotation) + ")"
		}
		return "wake-up time of the schedule"
	case ReasonLostNode:
		if d.Replicas < d.From {
			return "the replica on a lost node is back or was deleted, so the extra one goes: " + d.calculationText()
		}
		return "replicas on a lost node do not count: " + d.calculationText()
	case ReasonUnhealthyPod:
		if d.Replicas < d.From {
			return "no extra replica is needed for an avoided one: " + d.calculationText()
		}
		return "avoided replicas do not count: " + d.calculationText()
	case ReasonAtZero:
		return "scaled to zero; no requests"
	case ReasonFixedReplicas:
		return "the function runs outside of weir; its replicas cannot be changed"
	case ReasonZeroBlocked:
		return "not scaled to zero: " + cmp.Or(d.ZeroBlocker, NoWatchdogBlocker).String()
	case ReasonStopped:
		return "stopped by " + contract.SettingName("weir/stopped")
	case ReasonExternallyScaled:
		return "another autoscaler sets the replicas; weir only scales to and from zero"
	case ReasonNoData:
		return fmt.Sprintf("%d replicas have started, but the metrics of none are available%s", d.Started, d.backlogText())
	case ReasonReplicaBounds:
		if d.From == 0 {
			return fmt.Sprintf("started because scale-to-zero is off ("+contract.SettingName("weir/zero")+" is not set): min %d, max %d", d.Min, d.Max)
		}
		return fmt.Sprintf("%d replicas, outside of min %d and max %d", d.From, d.Min, d.Max)
	case ReasonNotAllPodsRead:
		return d.notReducedText("the metrics of some replicas have not been fetched")
	case ReasonPodMetricsMissing:
		return d.notReducedText(fmt.Sprintf("replicas without available metrics: %d", d.UnreadPods))
	case ReasonPeerUnreachable:
		return d.notReducedText("another instance of weir did not respond")
	case ReasonCallsRunning, ReasonSessions, ReasonOldVersion:
		return d.notReducedText(d.trace.blocker)
	case ReasonUnready:
		return d.notReducedText("a replica that is not ready would be deleted first, and might not finish its requests; " + d.DrainAdvice)
	}
	return d.calculationText()
}

func (d Decision) notReducedText(cause string) string {
	if d.Wanted == 0 {
		return fmt.Sprintf("no requests for %s, but not scaled to zero: %s", format.RoundToSeconds(d.Idle), cause)
	}
	return fmt.Sprintf("not scaled down to %d: %s; %s", d.Wanted, cause, d.calculationText())
}

func (d Decision) calculationText() string {
	panicMode, extra, notes := "", "", ""
	if d.trace.reserve > 0 {
		notes = "; replicas stay " + d.retentionText()
	}
	if d.trace.keptAtStart {
		notes = "; replicas stay while requests come (SlimFaas/ReplicasAtStart)"
	}
	if text := d.uncountedText(); text != "" {
		notes += "; " + text
	}
	if d.InPanicMode && d.Wanted > max(d.Min, d.stableReplicas()) { // every wake-up begins it, mostly without an effect
		panicMode = ", panic mode"
	}
	if max(d.Extra, d.ExtraStable, d.ExtraPanic) > 0 {
		extra = fmt.Sprintf(", plus %.4g replicas for running and waiting requests (%gs average %.4g, %gs average %.4g)",
			d.Extra, StableWindow.Seconds(), d.ExtraStable, PanicWindow.Seconds(), d.ExtraPanic)
	}
	return fmt.Sprintf("%.4g %s (%gs average %.4g, %gs average %.4g), target %.4g per replica%s: %d wanted (min %d, max %d), %d started%s%s%s%s",
		d.Load, loadUnit(d.Type), StableWindow.Seconds(), d.Stable, PanicWindow.Seconds(), d.Panic, d.Target, extra,
		d.Wanted, d.Min, d.Max, d.Started, d.replacementText(), panicMode, d.backlogText(), notes)
}

func (d Decision) backlogText() string {
	if d.Backlog == 0 {
		return ""
	}
	text := fmt.Sprintf(", %d async calls ready to run", d.Backlog)
	if d.AsyncRate.IsSet() {
		text += fmt.Sprintf(" at up to %s (%s)", d.AsyncRate.Text, contract.SettingName("weir/async-rate"))
	}
	return text
}

// loadUnit is the unit of a load.
func loadUnit(t function.ScaleType) string {
	switch t {
	case function.ScaleTypeRPS:
		return "requests per second"
	case function.ScaleTypeCPU:
		return "milli-CPU"
	case function.ScaleTypeQueue:
		return "requests and async calls"
	}
	return "concurrent requests"
}
