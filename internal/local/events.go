package local

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/local/child"
)

// What the process of a replica tells, and how that changes the replica.

// handleEvent takes the lock itself.
func (p *Provider) handleEvent(r *replica, uid string, event child.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := r.workload
	switch e := event.(type) {
	case child.Launched:
		r.run = run{uid: uid, since: time.Now(), live: live{process: r.run.process, pid: e.PID}}
		r.backOff = false
		r.failure = ""
		r.room.OnLaunch(e.PID)
		w.publish()
	case child.Reachable:
		r.run.ports = &e.Ports
		w.publish()
	case child.Unreachable:
		r.markUnreachable()
	case child.Reported:
		p.handleReport(r, e.Event)
	case child.PortFound:
		p.setServerPort(r, e.Fixed)
	case child.AddressInUse:
		r.run.sawAddrInUse = true
	case child.Down:
		p.setProblem(r, e.Problem, e.Fails)
	case child.Recovered:
		if r.run.problem.Reason != "" {
			r.clearProblem()
			w.publish()
		}
	case child.Unready:
		p.judgeTrial(r, e)
	case child.Warning:
		p.warn(r.def.Ref, e.Reason, e.Message)
	}
}

// handleReport takes an event of fwatchdog.
func (p *Provider) handleReport(r *replica, e contract.Event) {
	w := r.workload
	if r.def.HibernateAfter > 0 && slices.Contains(sleepEvents, e.Kind) {
		p.recordSleepEvent(r, e)
	}
	w.describeForRoom()
	r.room.OnEvent(e)
	switch e.Kind {
	case contract.EventAcceptsControl:
		r.run.acceptsControl = true
		w.applySchedule()
	case contract.EventListening:
		r.run.stderrToken = e.Text
		if r.run.ports != nil { // it was too slow for its event
			w.publish()
		}
	case contract.EventProgramMissing:
		if w.newVersion.pending && !r.isOutdated() && !r.isStarted() {
			w.newVersion.failure = r.missingProgramFailure(fmt.Sprintf("%.300s", e.Text))
			w.publish()
		}
	case contract.EventOutsideRoute:
		if !r.isOutdated() {
			w.visitorError = fmt.Sprintf("%.400s", e.Text)
			w.publish()
		}
	case contract.EventBusy:
		if r.run.work == "" && e.Text != "" {
			w.bumpVersion() // the autoscaler may have just decided to stop it
		}
		r.run.work = fmt.Sprintf("%.300s", e.Text)
		r.run.workHasSlot = e.HasSlot
		w.publish()
	}
}

// markReady is called when the start of a process, or a wake-up, has succeeded.
func (r *replica) markReady() {
	if r.run.startTime == 0 {
		r.run.startTime = time.Since(r.run.since)
	}
	if !r.isOutdated() {
		r.workload.lastReady = time.Now()
		r.workload.confirmNewVersion()
	}
}

func (r *replica) markUnreachable() {
	r.run.sleep = sleepState{}
	if !r.stopping { // a stopping replica keeps its address
		r.run.ports = nil
		r.workload.publish()
	}
}

// setProblem records why r does not serve. With fail, requests no longer wait for it, and only another failure replaces that.
func (p *Provider) setProblem(r *replica, problem child.Problem, fail bool) {
	if r.stopping || r.isStarted() {
		return
	}
	if r.failure != "" && !fail {
		return
	}
	failure := cmp.Or(problem.Public, problem.Text)
	newFailure := fail && r.failure != failure
	if newFailure || r.run.problem.Reason != problem.Reason {
		p.warn(r.def.Ref, problem.Reason, r.name+": "+problem.Text)
	} else if r.run.problem == problem {
		return
	}
	r.run.problem = problem
	if fail {
		r.failure = failure
	}
	r.workload.publish()
}

func (r *replica) clearProblem() {
	r.run.problem = child.Problem{}
	r.failure = ""
}
