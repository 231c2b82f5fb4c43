package room

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/capacity"
	"github.com/weir-run/weir/internal/local/program"
)

// Function is a function as the Scheduler sees it. The owner keeps its exported fields up to date.
type Function struct {
	// Def is its latest definition, and Want the requested number of replicas.
	Def  *program.Definition
	Want int
	// Active are the replicas that should run, oldest first. Retired are those that linger or are stopping.
	Active, Retired []*Replica

	scheduler *Scheduler
	created   time.Time
	memory    memoryState
}

// Replica is a replica as the Scheduler sees it. The owner keeps its exported fields up to date.
type Replica struct {
	Def *program.Definition
	// Name and UID are those of its pod in the Fleet.
	Name, UID string
	// IsRetired: it is to stop. It may still linger.
	IsRetired bool
	// IsBusy: it is in use without requests.
	IsBusy bool
	// HasExited: one of its processes has ended by itself.
	HasExited bool
	// FinishesCalls: it lingers for its asynchronous calls.
	FinishesCalls bool
	// Needs are the functions that it depends on, and StopsAfter the dependents for which it lingers.
	Needs      []function.Ref
	StopsAfter []*Replica

	function *Function
	stopping bool // since OnStop
	// reservation is nil unless it has a process, or waits for admission.
	reservation *reservation
	// These two are true from an OOM kill until the next start.
	oomKilled, killedByPause bool
}

// Add adds a function, with the size that it had before a restart of weir.
func (sc *Scheduler) Add(d *program.Definition) *Function {
	f := &Function{Def: d, scheduler: sc, created: time.Now()}
	f.memory.sizeKey = d.SizeKey()
	f.memory.peak = sc.sizes.peaks[f.memory.sizeKey]
	sc.functions[d.Ref] = f
	return f
}

// Remove removes a function. Its replicas keep their reservations until they end.
func (sc *Scheduler) Remove(f *Function) { delete(sc.functions, f.Def.Ref) }

// OnReload forgets what the user may have repaired. A new process may also be smaller.
func (f *Function) OnReload(isNewProcess bool) {
	f.memory.forgetFailedStarts()
	if isNewProcess {
		f.memory.least = 0
		f.memory.insufficientSize = 0
	}
}

// NewReplica returns a replica that has no reservation yet.
func (f *Function) NewReplica(d *program.Definition, name string) *Replica {
	f.memory.oomKilled = false
	return &Replica{Def: d, Name: name, function: f}
}

// IsQueued reports whether the replica waits for admission.
func (r *Replica) IsQueued() bool { return r.reservation != nil && r.reservation.admission.isQueued() }

// Waiting says why, or is "".
func (r *Replica) Waiting() string {
	if r.reservation == nil {
		return ""
	}
	return r.reservation.waiting
}

// HasProcess is true from the admission of a replica until its Release.
func (r *Replica) HasProcess() bool {
	return r.reservation != nil && r.reservation.phase != capacity.PhaseNoProcess
}

// KilledByPause returns restart.Exit.KilledByPause for its last process.
func (r *Replica) KilledByPause() bool { return r.killedByPause }

func (r *Replica) isAwake() bool { return r.reservation != nil && r.reservation.phase.Awake() }

func (r *Replica) isStarted() bool {
	return r.function.scheduler.Fleet.FindPod(r.Def.Ref, r.UID).CanServe()
}

func (r *Replica) isStopPending() bool { return r.IsRetired && !r.stopping }

func (r *Replica) dependsOn(other *Replica) bool { return slices.Contains(r.Needs, other.Def.Ref) }

func (r *Replica) hasStoppingDependent() bool {
	return slices.ContainsFunc(r.function.scheduler.Retired, func(other *Replica) bool { return other.dependsOn(r) })
}
