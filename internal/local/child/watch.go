package child

import (
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// lookInterval is how often a process is looked at while it does not serve, and so how soon a repair is noticed.
	lookInterval = 100 * time.Millisecond
	// slowReadyNoticeDelay is how long a server may load before the status says that requests wait for it.
	slowReadyNoticeDelay = 10 * time.Second
)

// watch follows the pod of a process in the Fleet. While that serves, only a change causes the next look.
type watch struct {
	next    <-chan time.Time
	changed <-chan struct{}
	// firstStart is how long the server has taken to start, or 0 until then.
	firstStart time.Duration
	outage     restart.Clock
}

func (w *watch) lookSoon() {
	w.changed = nil
	w.next = time.After(lookInterval)
}

// look notices that the process is ready, and otherwise tells why it is not.
func (p *Process) look() {
	if p.state == stateStopping {
		return
	}
	entry := p.machine.fleet.Get(p.def.Ref)
	if entry == nil {
		p.watch.lookSoon()
		return
	}
	changed := entry.Changed()
	pod := p.machine.fleet.FindPod(p.def.Ref, p.spec.UID)
	if p.exposure.nextCheck == nil { // the function may have got keys
		p.checkExposure()
	}
	if p.state == stateStarting {
		p.lookAtStart(pod)
	}
	isDown := pod != nil && pod.State() == fleet.PodStarting
	if !p.awaitsReadyPath() {
		p.lookForOutage(pod, isDown)
	}
	if isDown || p.state == stateStarting {
		p.watch.lookSoon()
	} else {
		p.watch.changed = changed
	}
}

func (p *Process) lookAtStart(pod *fleet.Pod) {
	hasServed := pod != nil && pod.HasServed() // it may have crashed since
	if pod.CanServe() || hasServed {
		if p.awaitsReadyPath() {
			p.spec.Notify(Recovered{})
		}
		p.state = stateServing
		return
	}
	if p.spec.OnTrial {
		p.spec.Notify(Unready{Works: p.works(), Missing: p.reports.missing})
	}
	if p.awaitsReadyPath() {
		p.reportNotReady()
	}
}

// works counts threads that wait for a processor rather than CPU time, of which a compiler gets little on a busy machine.
func (p *Process) works() bool {
	threads, _ := proctable.CountRunnable(p.watchdog.Pid)
	return threads > 0
}

func (p *Process) awaitsReadyPath() bool {
	return p.state == stateStarting && p.def.Server && p.def.Setting("ready_path") != ""
}

// reportNotReady explains why a server that listens gets no requests. For weir run, it makes them fail after its StartTimeout.
// The server keeps loading.
func (p *Process) reportNotReady() {
	r, waited := &p.reports, time.Since(p.began)
	timedOut := p.command != nil && waited >= p.command.StartTimeout
	due := timedOut || r.slowToListen || waited >= slowReadyNoticeDelay
	if !r.listens || !due {
		return
	}
	text := fmt.Sprintf("the server listens, but %.200s has not returned 200 yet", p.def.Setting("ready_path"))
	if timedOut {
		text += fmt.Sprintf(" after %s", p.command.StartTimeout)
	}
	if r.readyStatus != 0 {
		text += fmt.Sprintf(" (last status: %d)", r.readyStatus)
	}
	if timedOut {
		text += ". " + notReadyAdvice(r.readyStatus)
	}
	p.spec.Notify(Down{Problem: Problem{Reason: reasonNotReady, Text: text}, Fails: timedOut})
}

// reportStartTimeout makes requests fail if the server of weir run has not started. It may still do so.
func (p *Process) reportStartTimeout() {
	if !p.reports.listens {
		text := p.notListeningText(p.command.StartTimeout) + ". If it needs more time, raise --start-timeout"
		p.spec.Notify(Down{Problem: Problem{Reason: reasonNotListening, Text: text}, Fails: true})
	}
}
