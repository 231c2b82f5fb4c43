package local

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/local/child"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/internal/local/room"
)

// workload is a function with its replicas.
type workload struct {
	provider *Provider
	def      *program.Version
	created  time.Time
	history  child.History // has its own lock

	// want is the requested number of replicas. version changes with want and the definition.
	want int
	// scaled is true if the number of replicas was set.
	scaled  bool
	version uint64
	// active are the replicas that should run, oldest first. retired are those that linger or are stopping.
	active, retired []*replica
	started         int // number of replicas started so far
	load            map[string]int
	deleted         bool
	failedCommand   failedCommand
	// revision counts the changes of the process. The output of the present one begins at revisionFirstLine of history.
	revision, revisionFirstLine int
	// visitorError is function.Function.VisitorError. It outlasts the replicas, but not the revision.
	visitorError string
	// lastReady is function.Function.LastReady.
	lastReady time.Time
	// holdFrom is function.Function.HoldFrom.
	holdFrom time.Time
	// followsSchedule means that a timer will call applySchedule.
	followsSchedule bool
	// hibernation has what outlasts the replicas, and toldStop its StopReason until the next hibernation.
	hibernation function.Hibernation
	toldStop    string
	room        *room.Function
	// publishedRoom is the last status of room that the Fleet has got.
	publishedRoom room.Status
	lastOOMKill   function.OOMKill
	newVersion    newVersion
	fallback      restart.Fallback
	// rejection says why fallback has a rejected version.
	rejection function.FailedVersion
	files     filesState
}

// resize sets the number of replicas.
func (w *workload) resize(n int) {
	w.provider.cfg.Log.Debug("replicas", "function", w.def.Ref.String(), "from", w.want, "to", n)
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
	p, name := w.provider, w.def.Ref.Name+"-"+strconv.Itoa(w.started+1)
	w.started++
	r := &replica{
		workload: w,
		def:      w.def,
		name:     name,
		created:  time.Now(),
		room:     w.room.NewReplica(w.def.Definition, name),
		stop:     make(chan struct{}),
		reloaded: make(chan struct{}, 1),
		needs:    w.def.Needs,
		run:      run{uid: p.nextProcessUID()},
	}
	w.active = append(w.active, r)
	p.replicas[r.room] = r
	w.failedCommand.message = ""
	history := restart.HistoryAfterZero(w.failedCommand.delay, r.created.Sub(w.failedCommand.at))
	p.goroutines.Go(func() { p.supervise(r, history) })
}

// replicas yields the active replicas, and then the retired ones.
func (w *workload) replicas(yield func(*replica) bool) {
	for _, list := range [...][]*replica{w.active, w.retired} {
		for _, r := range list {
			if !yield(r) {
				return
			}
		}
	}
}

func (w *workload) hasStartedReplica() bool {
	return slices.ContainsFunc(w.active, (*replica).isStarted)
}

// hasProcess reports whether an active replica has a fwatchdog.
func (w *workload) hasProcess() bool { return slices.ContainsFunc(w.active, (*replica).hasProcess) }

func (w *workload) retireAll() {
	for len(w.active) > 0 {
		w.provider.retire(w.active[0])
	}
}

// stopOneOf stops one replica: if possible one that does not listen, then one whose handler cannot start again, then
// one that the gateway has ejected, then one without sessions, then one without work,
// then one whose handler was stopped, then the one with the
// lowest load, then the newest.
func (w *workload) stopOneOf(of []*replica) {
	r := slices.MinFunc(of, func(a, b *replica) int {
		return cmp.Or(
			order.FalseFirst(a.run.ports != nil, b.run.ports != nil),
			order.FalseFirst(!a.hasFailed(), !b.hasFailed()),
			order.FalseFirst(w.load[a.name] != function.DeletionCostStopFirst, w.load[b.name] != function.DeletionCostStopFirst),
			order.FalseFirst(w.load[a.name] == function.DeletionCostStopLast, w.load[b.name] == function.DeletionCostStopLast),
			order.FalseFirst(a.run.work != "", b.run.work != ""),
			order.FalseFirst(a.run.sleep.kept, b.run.sleep.kept),
			cmp.Compare(w.load[a.name], w.load[b.name]),
			b.created.Compare(a.created))
	})
	w.provider.retire(r)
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
			if r.isOutdated() {
				old = append(old, r)
			} else if !r.isStarted() {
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

// stopAll stops all replicas of a deleted function.
func (w *workload) stopAll() {
	w.deleted = true
	w.history.Close()
	w.want = 0
	w.retireAll()
}

func (w *workload) versionText() string { return fmt.Sprintf("%s-%d", w.provider.id, w.version) }
