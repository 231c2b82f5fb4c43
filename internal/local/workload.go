package local

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// workload is a function with its replicas. The caller of its methods holds the Provider's mu.
type workload struct {
	provider *Provider
	def      *functionDefinition
	created  time.Time
	history  logHistory // has its own lock

	// want is the requested number of replicas. version changes with want and the definition.
	want int
	// scaled is true if the number of replicas was set.
	scaled  bool
	version uint64
	// active are the replicas that should run, oldest first. stopping are the retired ones.
	active, stopping []*replica
	started          int // number of replicas started so far
	load             map[string]int
	deleted          bool
	// zeroedAt is when a Command was last scaled to zero because it had failed, after zeroedDelay.
	zeroedAt    time.Time
	zeroedDelay time.Duration
	// failedStart and failedExit describe that failure, until the next replica starts.
	failedStart string
	failedExit  *function.ProcessExit
	// revision counts the changes of the process. The output of the present one begins at revisionFirstLine of history.
	revision, revisionFirstLine int
	// visitorError is function.Function.VisitorError, for as long as visitorErrorRevision is the revision.
	visitorError         string
	visitorErrorRevision int
	// lastReady is function.Function.LastReady.
	lastReady time.Time
	// holdFrom is function.Function.HoldFrom.
	holdFrom time.Time
	// followsSchedule means that a timer will call applySchedule.
	followsSchedule bool
	// hibernation has what outlasts the replicas, and toldStop its StopReason until the next hibernation.
	hibernation function.Hibernation
	toldStop    string
	memory      memoryState
	newVersion  newVersion
	fallback    fallbackState
	files       filesState
}

// resize sets the number of replicas.
func (w *workload) resize(n int) {
	w.provider.cfg.Log.Debug("replicas", "function", w.def.ref.String(), "from", w.want, "to", n)
	w.want = n
	w.bumpVersion()
	for len(w.active) < n {
		if !w.reuseDrainingReplica() {
			w.startReplica()
		}
	}
	for len(w.active) > n {
		w.stopOneOf(w.active)
	}
	w.publish()
}

// bumpVersion changes the version, so that a Scale with an old version fails.
func (w *workload) bumpVersion() {
	w.version = w.provider.serial.Add(1)
	w.provider.changed.Broadcast() // the maximum may have risen
}

// startMissingReplicas replaces replicas that were stopped.
func (w *workload) startMissingReplicas() {
	for len(w.active) < w.want {
		w.startReplica()
		w.publish()
	}
}

func (w *workload) startReplica() {
	w.started++
	w.failedStart, w.memory.oomKilled = "", false
	r := &replica{
		workload: w, def: w.def, needs: w.def.needs, created: time.Now(), stop: make(chan struct{}), wake: make(chan struct{}, 1), reloaded: make(chan struct{}, 1),
		name: w.def.ref.Name + "-" + strconv.Itoa(w.started),
	}
	r.uid = w.provider.nextProcessUID()
	w.active = append(w.active, r)
	w.provider.replicas.Go(r.run)
}

// stopOneOf stops one replica: if possible one that does not listen, then one whose handler cannot start again, then
// one that the gateway has ejected, then one without sessions, then one without work,
// then one whose handler was stopped, then the one with the
// lowest load, then the newest.
func (w *workload) stopOneOf(of []*replica) {
	r := slices.MinFunc(of, func(a, b *replica) int {
		return cmp.Or(
			order.FalseFirst(a.ports != nil, b.ports != nil),
			order.FalseFirst(!w.hasFailed(a), !w.hasFailed(b)),
			order.FalseFirst(w.load[a.name] != function.DeletionCostStopFirst, w.load[b.name] != function.DeletionCostStopFirst),
			order.FalseFirst(w.load[a.name] == function.DeletionCostStopLast, w.load[b.name] == function.DeletionCostStopLast),
			order.FalseFirst(a.work != "", b.work != ""),
			order.FalseFirst(a.sleep.kept, b.sleep.kept),
			cmp.Compare(w.load[a.name], w.load[b.name]),
			b.created.Compare(a.created))
	})
	w.stop(r)
}

// replaceOutdatedReplicas replaces replicas with an old definition one by one. It starts a new one first if the maximum
// allows that, and stops an old one when all new ones are ready. If they never are, the old ones keep
// running. It returns true if there is nothing to replace.
func (w *workload) replaceOutdatedReplicas() (done bool) {
	w.stopPortConflicts()
	for {
		var old []*replica
		ready := true
		for _, r := range w.active {
			if !r.def.sameProcess(w.def) {
				old = append(old, r)
			} else if !w.isStarted(r) {
				ready = false
			}
		}
		switch {
		case len(old) == 0 || w.deleted || !w.provider.running:
			return true
		case len(w.active) <= w.want && len(w.active) < w.maxProcesses():
			w.startReplica()
			w.publish()
			return false
		case !ready:
			return false
		}
		w.stopOneOf(old)
		w.startMissingReplicas()
	}
}

// isStarted reports whether the Fleet has found the replica ready.
func (w *workload) isStarted(r *replica) bool {
	p := r.fleetPod()
	return p != nil && p.State() == fleet.PodStarted && !p.Status().LacksResources && p.Status().Condition != fleet.ConditionFailed
}

// hasFailed reports whether the Fleet has found that the replica's handler cannot start again.
func (w *workload) hasFailed(r *replica) bool {
	p := r.fleetPod()
	return p != nil && p.Status().Condition == fleet.ConditionFailed
}

// stopAll stops all replicas of a deleted function.
func (w *workload) stopAll() {
	w.deleted = true
	w.history.close()
	w.want = 0
	for len(w.active) > 0 {
		w.stop(w.active[0])
	}
}

// publish updates the function in the Fleet.
func (w *workload) publish() {
	if w.provider.fleet == nil || w.deleted {
		return
	}
	verb := "stop"
	if w.def.hibernateAfter > 0 {
		verb = "hibernate"
	}
	fn := &function.Function{
		Ref: w.def.ref, Kind: function.KindProcess, Spec: w.spec(), InvalidSettings: w.def.invalidSettings,
		Replicas: w.want, Version: w.versionText(), NeverScaled: !w.scaled, ManualMax: w.maxReplicas(),
		Revision: strconv.Itoa(w.revision), LastReady: w.lastReady, Created: w.created, Info: w.def.info, Hibernation: w.hibernationStatus(),
		BusyAdvice: "To " + verb + " it anyway, " + w.provider.cfg.Command.settingAdvice("awake_while_busy", "false"),
	}
	if w.def.oneCopy {
		fn.MaxAdvice = oneCopyAdvice()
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
	if w.visitorErrorRevision == w.revision {
		fn.VisitorError = w.visitorError
	}
	w.fillMemoryStatus(fn)
	fn.HoldFrom = w.holdFrom
	if w.failedStart != "" {
		fn.Reason, fn.Message = ReasonStartFailed, w.failedStart
		fn.Exit = w.failedExit
	}
	for _, list := range [][]*replica{w.active, w.stopping} {
		for _, r := range list {
			fn.Pods = append(fn.Pods, r.pod())
		}
	}
	if w.def.addr != "" {
		fn.Kind, fn.Fixed, fn.Replicas = function.KindURL, true, 1
		fn.Pods = []function.Pod{w.externalURLPod()}
	}
	w.fillFailedVersion(fn)
	w.provider.fleet.Put(fn)
}

// externalURLPod returns the pod of a function with url. The Fleet checks whether it is ready.
func (w *workload) externalURLPod() function.Pod {
	pod := function.Pod{Name: "url", UID: w.def.addr, Addr: w.def.addr, Ready: true, Permanent: true, Created: w.created}
	if port := w.def.spec.MetricsPort; port != 0 {
		host, _, _ := net.SplitHostPort(w.def.addr) // the address is valid
		pod.MetricsAddr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	return pod
}

// sameProcess reports whether two definitions start the same process.
func (d *functionDefinition) sameProcess(other *functionDefinition) bool {
	if d == other {
		return true
	}
	sameGroup := d.spec.Group == other.spec.Group && d.spec.GroupShare == other.spec.GroupShare
	return sameGroup && d.grace == other.grace && d.directory == other.directory && d.release.equal(other.release) &&
		maps.Equal(d.environment, other.environment) && slices.Equal(d.secrets, other.secrets)
}

func (w *workload) versionText() string { return fmt.Sprintf("%s-%d", w.provider.id, w.version) }
