package report

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/format"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// A provider reports a failure only while it lasts, so a server that crashes while it loads looks like a slow start for most of
// the time, and like a sleeping one at zero. This file keeps the failure until a replica has shown that it works.

const (
	// startPatience is how long a start, or a wait for a node, may take before somebody should look. It is the default of a
	// Deployment's progressDeadlineSeconds.
	startPatience = 10 * time.Minute
	// After a crash loop, a process must run twice as long as the last one, but between these two longer.
	minOutlivingTime, maxOutlivingTime = 5 * time.Second, time.Minute
)

// passingReasons are those of replicas that start, or start again, without anybody's help.
var passingReasons = []string{
	"", "ContainerCreating", "PodInitializing", "SchedulingGated", function.ReasonUnschedulable, "Error", "Completed", "OOMKilled", "CrashLoopBackOff",
	"WaitingForRoom", "WaitingForOldReplica", "WaitingForPort", "NotListening", "NotReady", "BackOff",
}

func newFault(kind fleet.FaultKind, exit *function.ProcessExit, texts ...string) *fleet.Fault {
	texts = slices.DeleteFunc(texts, func(text string) bool { return text == "" })
	f := &fleet.Fault{Kind: kind, Text: excerpt(strings.Join(texts, ": "), maxDetailsLength)}
	if exit != nil {
		f.Output = exit.Output
	}
	return f
}

func lastsUntilAReplicaWorks(f *fleet.Fault) bool {
	return f != nil && (f.Kind == fleet.FaultCannotStart || f.Kind == fleet.FaultCrashes)
}

// replicaFaults follows the Fault of one function.
type replicaFaults struct {
	fault *fleet.Fault
	// seen is when fault was last present.
	seen       time.Time
	awaitsNode bool
	// outlived has the crash loops that are over, by the UID of the process that has ended them.
	outlived map[string]function.CrashLoop
	// lastServed is when the function last had a started replica, or needed none.
	lastServed time.Time
}

// observe reports whether a function that could not start has now started.
func (r *replicaFaults) observe(now time.Time, fn *function.Function, pods []*fleet.Pod) (recovered bool) {
	serves := slices.ContainsFunc(pods, func(p *fleet.Pod) bool { return p.State() == fleet.PodStarted })
	if serves || fn.Replicas == 0 || r.lastServed.IsZero() {
		r.lastServed = now
	}
	before := r.fault
	switch present := r.presentFault(now, fn, pods); {
	case fn.Spec.Stopped:
		r.fault = nil
	case present != nil:
		r.fault = present
		r.seen = now
	case serves, fn.LastReady.After(r.seen):
		r.fault = nil
		return before != nil && before.Kind != fleet.FaultCrashes // a request may cause the next crash
	case !lastsUntilAReplicaWorks(before) && fn.Replicas > 0:
		r.fault = nil
	}
	return false
}

func (r *replicaFaults) presentFault(now time.Time, fn *function.Function, pods []*fleet.Pod) (fault *fleet.Fault) {
	outlived := r.outlived
	r.outlived = nil
	r.awaitsNode = false
	var overdue *fleet.Fault
	for _, p := range pods {
		info := p.Info()
		if p.State() == fleet.PodStopping {
			continue
		}
		loop := info.CrashLoop
		if loop.Seconds > 0 && (outlived[info.UID] == loop || hasOutlived(now, p)) {
			r.outlived = setMapEntry(r.outlived, info.UID, loop)
			loop = function.CrashLoop{}
		}
		fault = cmp.Or(fault, faultOfPod(p, loop))
		overdue = cmp.Or(overdue, r.overdueFault(now, fn, p))
		r.awaitsNode = r.awaitsNode || info.Reason == function.ReasonUnschedulable
	}
	switch {
	case fn.Exit != nil:
		return newFault(fleet.FaultCannotStart, fn.Exit, "the command at "+fn.Exit.Summary)
	case fault == nil && fn.Reason != "":
		return newFault(fleet.FaultDown, nil, fn.Reason, fn.Message)
	}
	return cmp.Or(fault, overdue)
}

// hasOutlived reports whether the present process of a pod has got further than the last one of its CrashLoop.
func hasOutlived(now time.Time, p *fleet.Pod) bool {
	info := p.Info()
	if p.State() != fleet.PodStarted {
		return false
	}
	last := time.Duration(info.CrashLoop.Seconds) * time.Second
	return !info.CrashLoop.Listened || now.Sub(info.RunningSince) >= last+min(max(last, minOutlivingTime), maxOutlivingTime)
}

// faultOfPod returns nil for a pod that works, or is expected to. loop is its CrashLoop, unless that is over.
func faultOfPod(p *fleet.Pod, loop function.CrashLoop) *fleet.Fault {
	info := p.Info()
	switch {
	case loop.Seconds > 0:
		kind := fleet.FaultCannotStart
		if loop.Listened {
			kind = fleet.FaultCrashes
		}
		if info.Exit != nil {
			return newFault(kind, info.Exit, info.Name+" at "+info.Exit.Summary)
		}
		return newFault(kind, nil, info.Name, cmp.Or(info.LastExit, info.Failure)+"; weir logs has its output")
	case p.Status().Condition == fleet.ConditionFailed:
		return newFault(fleet.FaultCannotStart, nil, info.Name, "its handler has stopped, and does not start again")
	case p.State() == fleet.PodStarted:
		return nil
	case info.Failure != "":
		return newFault(fleet.FaultCannotStart, nil, info.Name, cmp.Or(info.Message, info.Failure))
	case !slices.Contains(passingReasons, info.Reason):
		return newFault(fleet.FaultDown, nil, info.Name, info.Reason, info.Message)
	}
	return nil
}

// overdueFault is for a pod that has not failed, but has taken too long to get a node, or to become the first ready one.
func (r *replicaFaults) overdueFault(now time.Time, fn *function.Function, p *fleet.Pod) *fleet.Fault {
	info := p.Info()
	patience := max(startPatience, fn.Spec.HoldTimeout)
	if info.Reason == function.ReasonUnschedulable && now.Sub(info.Created) >= patience {
		return newFault(fleet.FaultNoNode, nil, info.Name, info.Message)
	}
	runsLong := !info.RunningSince.IsZero() && now.Sub(info.RunningSince) >= patience && now.After(info.StartupDeadline)
	if !runsLong || now.Sub(r.lastServed) < patience {
		return nil
	}
	text := info.Name + " has not been ready for " + format.Duration(patience) + ". If it needs more time, raise " + contract.SettingName("weir/hold-timeout")
	if info.Message != "" {
		text += ". Cause: " + info.Message
	}
	return newFault(fleet.FaultNotReady, nil, text)
}

// withFaultAtZero keeps a function that has failed from looking as if it only slept.
func withFaultAtZero(m policy.Summary, fn *function.Function, fault *fleet.Fault) policy.Summary {
	const atZero = ": scaled to zero until the next request"
	switch {
	case fn.Replicas > 0, fn.Spec.Stopped:
	case fault != nil && fault.Kind == fleet.FaultCrashes:
		m.Headline = "the last replica has kept crashing" + atZero
	case fault != nil, fn.Exit != nil:
		m.Headline = "the last start has failed" + atZero
	}
	return m
}
