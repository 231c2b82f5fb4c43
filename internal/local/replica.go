package local

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/child"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/internal/local/room"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// replica runs one process of a function after another, until it is stopped. The Provider's mu protects the fields that change.
type replica struct {
	workload *workload
	def      *program.Version
	name     string
	created  time.Time
	room     *room.Replica
	// stop is closed to stop the replica, and stopping is true then.
	stop     chan struct{}
	stopping bool
	// reloaded has a value if the stack file has been read again.
	reloaded chan struct{}
	// needs are those of the last definition that has described its process.
	needs   []function.Ref
	surplus bool // see Provider.DrainPods

	retirement
	// run is its current or last process.
	run run

	// backOff is true during the delay after an exit. lastExit and exit describe the last exit.
	backOff   bool
	lastExit  string
	exit      *function.ProcessExit
	crashes   function.Crashes
	crashLoop function.CrashLoop
	// failure is function.Pod.Failure during that delay, or with a problem.
	failure string
}

// run is what weir knows about one process.
type run struct {
	uid       string
	since     time.Time
	startTime time.Duration  // until it was ready, or 0 if it has not been
	ports     *program.Ports // nil if it does not listen
	// stderrToken lets weir ask its fwatchdog what a failed call has written to stderr.
	stderrToken string
	// sawAddrInUse is true if it has said that an address is in use.
	sawAddrInUse bool
	trial        restart.Trial
	sleep        sleepState

	live
}

// live is zero when all processes of the run have ended.
type live struct {
	process *child.Process
	pid     int
	// idleTime is that of the last contract.ControlSetIdleTime, or 0.
	idleTime       time.Duration
	acceptsControl bool
	// problem says why the process does not serve yet.
	problem child.Problem
	// work is function.Pod.BusyReason. workHasSlot means that it includes a script whose client has left.
	work        string
	workHasSlot bool
}

// supervise is the goroutine of a replica. history comes from an earlier replica, if at all.
func (p *Provider) supervise(r *replica, history restart.History) {
	defer p.removeReplica(r)
	for p.awaitProcessSlot(r) {
		exit, runTime := p.runProcess(r)
		if stopping := p.releaseProcessSlot(r); stopping {
			return
		}
		var verdict restart.Verdict
		verdict, history = p.judgeExit(r, history, exit, runTime)
		var delayOver <-chan time.Time
		var reloaded <-chan struct{}
		switch verdict.Action {
		case restart.FallBack:
			return
		case restart.AwaitReload:
			reloaded = r.reloaded
		default:
			delayOver = time.After(verdict.Delay)
		}
		select {
		case <-delayOver:
		case <-reloaded:
		case <-r.stop:
			return
		}
		if verdict.Action == restart.ScaleToZero {
			p.scaleToZeroAfterFailure(r, verdict.Delay)
		}
	}
}

// runProcess waits for room, and runs one process. Its results are zero if the replica is stopped before.
func (p *Provider) runProcess(r *replica) (exit child.Exit, runTime time.Duration) {
	if !p.awaitRoom(r) {
		return child.Exit{}, 0
	}
	if files := r.def.Files; files != nil {
		files.Enter()
		ended := make(chan struct{})
		go p.watchForFiles(r, ended)
		defer func() {
			close(ended)
			files.Leave(exit.Stage >= restart.Listening)
		}()
	}
	start, uid := time.Now(), p.nextProcessUID()
	p.newProcess(r, uid, func(e child.Event) {
		if last, ok := e.(child.Exit); ok {
			exit = p.handleExit(r, uid, last)
		} else {
			p.handleEvent(r, uid, e)
		}
	}).Run()
	return exit, time.Since(start)
}

func (p *Provider) newProcess(r *replica, uid string, notify func(child.Event)) *child.Process {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := r.workload
	r.run.process = p.machine.NewProcess(child.Spec{
		Def:        r.def.Definition,
		Name:       r.name,
		UID:        uid,
		IsOutdated: r.isOutdated() || w.fallback.Rejected != nil,
		OnTrial:    w.hasAlternative(),
		FixedPort:  r.def.Port.Fixed,
		History:    &w.history,
		Notify:     notify,
	})
	if r.stopping {
		p.sendStop(r)
	}
	return r.run.process
}

// isOutdated reports whether the function has a newer version.
func (r *replica) isOutdated() bool { return !r.def.SameProcess(r.workload.def) }

// fleetPod returns the Fleet's pod of the replica's process, or nil.
func (r *replica) fleetPod() *fleet.Pod {
	return r.workload.provider.fleet.FindPod(r.def.Ref, r.run.uid)
}

// isStarted reports whether the Fleet has found the replica ready.
func (r *replica) isStarted() bool { return r.fleetPod().CanServe() }

// hasServed reports whether the gateway has got a response from its process that was no failure.
func (r *replica) hasServed() bool {
	pod := r.fleetPod()
	return pod != nil && pod.HasServed()
}

// hasFailed reports whether the Fleet has found that the replica's handler cannot start again.
func (r *replica) hasFailed() bool {
	pod := r.fleetPod()
	return pod != nil && pod.Status().Condition == fleet.ConditionFailed
}

func (r *replica) hasProcess() bool { return r.room.HasProcess() }
