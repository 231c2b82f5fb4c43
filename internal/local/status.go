package local

import (
	"net"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/room"
)

// publish updates the function in the Fleet.
func (w *workload) publish() {
	if w.provider.fleet == nil || w.deleted {
		return
	}
	w.describeForRoom()
	verb := "stop"
	if w.def.HibernateAfter > 0 {
		verb = "hibernate"
	}
	fn := &function.Function{
		Ref: w.def.Ref, Kind: function.KindProcess, Spec: w.spec(), InvalidSettings: w.def.InvalidSettings,
		Replicas: w.want, Version: w.versionText(), NeverScaled: !w.scaled, ManualMax: w.maxReplicas(),
		Revision: strconv.Itoa(w.revision), LastReady: w.lastReady, Created: w.created, Info: w.def.Info, Hibernation: w.hibernationStatus(),
		BusyAdvice: "To " + verb + " it anyway, " + w.provider.cfg.Command.SettingAdvice("awake_while_busy", "false"),
	}
	if w.def.OneCopy {
		fn.MaxAdvice = program.OneCopyAdvice()
	}
	if old, now := w.blockingReplica(), time.Now(); old != nil {
		fn.AwaitedPod, w.holdFrom = old.name, now.Add(old.maxStopDuration())
		if old.servesForNewVersion() {
			fn.AwaitedPodServes = old.lingersFor
		}
	} else if w.holdFrom.After(now) {
		w.holdFrom = now
	}
	if w.files.noted {
		fn.FilesNote = filesNote
	}
	fn.VisitorError = w.visitorError
	w.fillRoomStatus(fn)
	fn.HoldFrom = w.holdFrom
	if w.failedCommand.message != "" {
		fn.Reason, fn.Message = ReasonStartFailed, w.failedCommand.message
		fn.Exit = w.failedCommand.exit
	}
	for r := range w.replicas {
		fn.Pods = append(fn.Pods, r.pod())
	}
	if w.def.Addr != "" {
		fn.Kind, fn.Fixed, fn.Replicas = function.KindURL, true, 1
		fn.Pods = []function.Pod{w.externalURLPod()}
	}
	w.fillFailedVersion(fn)
	w.provider.fleet.Put(fn)
}

func (w *workload) fillRoomStatus(fn *function.Function) {
	status := w.room.Status()
	w.publishedRoom = status
	fn.Memory = status.MemoryStatus
	fn.Unschedulable = status.Unschedulable
	fn.Paused = status.Paused
	fn.OOMKill = w.lastOOMKill
	if status.Queued || status.Paused {
		w.holdFrom = time.Now().Add(function.MaxHoldTimeout)
	}
	if status.OOMKilled {
		fn.Reason, fn.Message = function.ReasonOutOfMemory, room.MessageOOMKilled
	}
}

// externalURLPod returns the pod of a function with url. The Fleet checks whether it is ready.
func (w *workload) externalURLPod() function.Pod {
	pod := function.Pod{Name: "url", UID: w.def.Addr, Addr: w.def.Addr, Ready: true, Permanent: true, Created: w.created}
	if port := w.def.Spec.MetricsPort; port != 0 {
		host, _, _ := net.SplitHostPort(w.def.Addr) // the address is valid
		pod.MetricsAddr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return pod
}

// pod returns the replica as a pod.
func (r *replica) pod() function.Pod {
	closed := r.stopping || r.stay.closed
	pod := function.Pod{
		Name: r.name, UID: r.run.uid, Created: r.created, RunningSince: r.run.since, GracePeriod: r.def.Grace, Asleep: r.run.sleep.hibernates,
		Draining: r.drain.draining || r.surplus && !r.isRetired(), Retired: r.drain.draining, Superseded: r.drain.superseded, StderrToken: r.run.stderrToken,
		Stopping: closed, BusyReason: r.run.work, Ready: r.run.ports != nil && !closed, LastExit: r.lastExit, Exit: r.exit, Crashes: r.crashes, Message: r.run.sleep.message,
		CrashLoop: r.crashLoop,
	}
	if waiting := r.room.Waiting(); waiting != "" {
		pod.Reason, pod.Message = "WaitingForRoom", waiting
	} else if r.backOff {
		pod.Reason, pod.Failure = "BackOff", r.failure
	} else if other := r.blockingReplica(); other != nil {
		pod.Reason, pod.Message = "WaitingForOldReplica", "the maximum of replicas includes "+other.name+" until it has ended"
		if r.mayNeedPortOf(other) {
			pod.Reason, pod.Message = "WaitingForPort", "it may need the same port as "+other.name
		}
		if r.needsFilesOf(other) {
			pod.Reason, pod.Message = "WaitingForOldReplica", "it gets the handler's files when "+other.name+" has ended"
		}
		if r.mustStartAfter(other) {
			pod.Reason, pod.Message = "WaitingForOldReplica", "it starts when "+other.name+" and its stopping dependents have ended"
		}
		if !other.isRetired() {
			pod.Failure = other.failure
		}
	} else if r.run.problem.Reason != "" && !r.isStarted() {
		pod.Reason, pod.Message = r.run.problem.Reason, r.run.problem.Text
		pod.Failure = r.failure
	}
	if len(r.stopsAfter) > 0 && pod.Reason == "" {
		pod.Message = "stops when its stopping dependents have ended"
	} else if r.finishesCalls() && pod.Reason == "" {
		pod.Message = "stops when its asynchronous calls have ended; to stop it now, use weir calls cancel"
	} else if r.lingersFor != "" && pod.Reason == "" {
		pod.Message = "has not stopped yet, because " + r.lingersFor
	}
	if r.run.ports != nil {
		pod.Addr, pod.MetricsAddr = loopback(r.run.ports.Function), loopback(r.run.ports.Metrics)
	}
	return pod
}

func loopback(port int) string { return net.JoinHostPort(program.LoopbackAddress, strconv.Itoa(port)) }
