package policy

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/format"
)

// These constants are the defaults of Knative's autoscaler (pkg/autoscaler/config
// and pkg/autoscaler/scaling in knative/serving).
const (
	// StableWindow is the time that load is averaged over normally, and how long
	// panic mode lasts after its cause has ended.
	StableWindow = 60 * time.Second
	// PanicWindow is the time that load is averaged over in panic mode.
	PanicWindow = StableWindow / 10
	// Panic mode begins when the load of the panic window needs panicThreshold times the started pods.
	panicThreshold = 2
)

const (
	// minTarget prevents a tiny target from asking for an unlimited number of replicas.
	minTarget = 0.01
	// maxDesiredReplicas is more than any function has, and prevents overflows.
	maxDesiredReplicas = 1 << 30
)

// averages remembers the load for the two windows.
type averages struct{ load, extra loadWindow }

// extraLoad counts the replicas that a function needs beyond those for its target. A function that scales by CPU, for example,
// may use little of it while requests fill all its slots. stable and panic are the averages of the two windows.
type extraLoad struct{ now, stable, panic float64 }

// measure returns the present load, and the extra replicas.
func (e *evaluation) measure() (load, extra float64) {
	load = e.load()
	return load, max(0, e.occupiedPods()-load/e.out.Target)
}

// replicasForAllWork is how many replicas the present work needs if all of it counts, without rounding.
func (e *evaluation) replicasForAllWork() float64 {
	load, extra := e.measure()
	return load/e.out.Target + extra
}

// replicasIf is the same for a part of the work.
func (e *evaluation) replicasIf(part *Demand) float64 {
	w := work{Demand: part, spec: e.spec, line: e.line}
	return max(w.load()/e.out.Target, w.occupiedPods())
}

// record adds a share of the present load, and puts the means into the Decision.
func (a *averages) record(e *evaluation, share float64) {
	load, extra := e.measure()
	load *= share
	extra *= share
	if e.LoadKnown {
		a.load = a.load.record(e.at, load)
		a.extra = a.extra.record(e.at, extra)
	}
	e.out.Load = load
	e.out.Stable = a.load.mean(e.at, StableWindow)
	e.out.Panic = a.load.mean(e.at, PanicWindow)
	e.out.extra = extraLoad{now: extra, stable: a.extra.mean(e.at, StableWindow), panic: a.extra.mean(e.at, PanicWindow)}
	if e.isAtZero() && !e.hasWaitingWork() { // the time at zero must not dilute the next burst
		*a = averages{}
	}
}

// replicasFor is ceil(load / target). The tolerance prevents a rounding error of
// the mean from adding a replica.
func replicasFor(load, target float64) int {
	const tolerance = 1e-9
	return int(min(maxDesiredReplicas, math.Ceil(load/target*(1-tolerance))))
}

func (d *Decision) replicasWith(load, extra float64) int {
	return replicasFor(load+extra*d.Target, d.Target)
}

// stableReplicas and panicReplicas are the replicas that the load of a window needs.
func (d *Decision) stableReplicas() int { return d.replicasWith(d.Stable, d.extra.stable) }
func (d *Decision) panicReplicas() int  { return d.replicasWith(d.Panic, d.extra.panic) }

// ReplicasForCurrentLoad is how many replicas the present load needs, regardless of the windows and the limits.
func (d *Decision) ReplicasForCurrentLoad() int { return d.replicasWith(d.Load, d.extra.now) }

// forStableLoad chooses the replicas for the mean load of the stable window.
func forStableLoad(e *evaluation) choice {
	replicas := e.out.stableReplicas()
	return choice{replicas: replicas, reason: ReasonLoad, needed: replicas}
}

// panicMode follows a fast rise of the load at once, and removes no replica until a stable window after it.
type panicMode struct {
	isOn bool
	// causedAt is when it last had a cause, and replicas the most that it has wanted.
	causedAt time.Duration
	replicas int
}

// observe begins panic mode after a change of leader and after a wake-up, because the windows are empty then.
func (p *panicMode) observe(e *evaluation) {
	isTakenOver := e.isFirst && e.present > 0
	if isTakenOver || e.woken {
		*p = panicMode{isOn: true, causedAt: e.at, replicas: e.present}
	}
}

func (p *panicMode) apply(e *evaluation, c choice) choice {
	forPanic := e.out.panicReplicas()
	if forPanic >= panicThreshold*max(1, e.Started) {
		p.isOn = true
		p.causedAt = e.at
	}
	left := StableWindow - (e.at - p.causedAt)
	if !p.isOn || left <= 0 {
		*p = panicMode{}
		return c
	}
	e.out.InPanicMode = true
	forLoad := max(c.replicas, forPanic)
	p.replicas = max(p.replicas, e.present, forLoad)
	c = choice{replicas: p.replicas, reason: ReasonPanic, needed: p.replicas}
	if p.replicas <= max(forLoad, e.out.Min) {
		return c
	}
	if e.out.countsDownToSleep() && e.out.IdleAfter-e.out.Idle < left {
		return c.raise(p.replicas, "in case the load rises")
	}
	return c.raise(p.replicas, "for another "+format.Duration(max(TickInterval, left))+" in case the load rises")
}
