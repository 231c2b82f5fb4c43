package main

import (
	"context"
	"errors"
	"log/slog"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

var errNoResponse = errors.New("the pod does not respond")

var ref = function.Ref{Name: "trace", Namespace: "sim"}

// weir connects the real autoscaler to a simulation. It is the autoscaler's provider, and gives it
// only what it has in production: the states of pods, and the counters of fwatchdog and the gateway.
type weir struct {
	sim        *simulation
	autoscaler *autoscaler.Autoscaler
	fleet      *fleet.Fleet
	pods       map[string]*pod // those in fleet, by name
	revision   int             // of these pods
}

func newWeir(s *simulation) scaler {
	log := slog.New(slog.DiscardHandler)
	w := &weir{sim: s, fleet: fleet.New(fleet.Config{Log: log})}
	w.autoscaler = autoscaler.New(autoscaler.Config{
		Fleet: w.fleet, Provider: w, Counters: w, LocalDemand: w.report, Now: s.clock, Log: log,
		Backlog: func(function.Ref) fleet.Backlog { return fleet.Backlog{Ready: len(s.queue)} },
	})
	w.updateFleet()
	return w
}

func (w *weir) tick()    { w.step(true) }
func (w *weir) trigger() { w.step(false) }

func (w *weir) step(tick bool) {
	if w.revision != w.sim.revision {
		w.updateFleet()
	}
	d := w.autoscaler.EvaluateAndWait(context.Background(), w.fleet.Get(ref), tick)
	if d.ChangesReplicas() {
		w.sim.result.decisions = append(w.sim.result.decisions, d)
	}
}

// updateFleet does the work of a provider's watch and of the prober.
func (w *weir) updateFleet() {
	s := w.sim
	w.revision = s.revision
	w.pods = make(map[string]*pod, len(s.pods))
	fn := &function.Function{Ref: ref, Kind: function.KindDeployment, Created: epoch, Spec: s.result.spec, Replicas: s.replicas}
	for _, p := range s.pods {
		w.pods[p.name] = p
		info := function.Pod{
			Name: p.name, UID: p.name, Addr: p.name, MetricsAddr: p.name, MaxInflight: s.maxInflight,
			Created: epoch.Add(p.created), Ready: p.started, Stopping: p.stopping,
			Failure: p.failure, Pending: !p.hasNode || p.failure == imageFailure,
		}
		if p.crashes > 0 {
			info.LastExit = "exit code 1"
		}
		if !p.hasNode {
			info.Reason = function.ReasonUnschedulable
			info.Unscheduled = true
		}
		fn.Pods = append(fn.Pods, info)
	}
	w.fleet.Put(fn)
	for _, known := range w.fleet.Get(ref).Pods() {
		switch p := w.pods[known.Info().Name]; {
		case p.started:
			known.SetStatus(fleet.PodStatus{Kind: fleet.KindWatchdog, MaxInflight: s.maxInflight, State: fleet.PodStarted, HasFreeSlot: true})
		case p.responds:
			known.SetStatus(fleet.PodStatus{Kind: fleet.KindWatchdog, MaxInflight: s.maxInflight, State: fleet.PodStarting})
		}
	}
}

// report returns the gateway's counters. They include the function from its first request.
func (w *weir) report() fleet.DemandReport {
	s := w.sim
	report := fleet.DemandReport{Gateway: "sim", Now: s.clock()}
	if s.arrived == 0 && !s.awaitsDependency() {
		return report
	}
	pods := make(map[string]fleet.PodDemand, len(s.pods))
	for _, p := range s.pods {
		pods[p.name] = fleet.PodDemand{
			UID: p.name, Attempts: uint64(p.finished + p.running.value),
			Running: p.running.value - p.abandoned, RunningSeconds: p.running.seconds(s.now), LastSuccess: p.lastSuccess,
		}
	}
	report.Functions = []fleet.Demand{{
		Function: ref.String(), Requests: s.arrived, Pods: pods,
		Running: s.running.value, RunningSeconds: s.running.seconds(s.now),
		Waiting: len(s.waiting), WaitingSeconds: s.waitingSeconds,
		LastStart: s.lastStart, LastEnd: s.lastEnd, LastWake: s.lastWake,
		DependencyDown: s.now-s.dependencyMissingSince >= waitTimeout,
	}}
	return report
}

// Read returns the counters of a pod's fwatchdog. It is called concurrently for different pods.
func (w *weir) Read(_ context.Context, known *fleet.Pod) (scrape.Counters, error) {
	s, p := w.sim, w.pods[known.Info().Name]
	if p.exited || s.has(noMetrics) {
		return scrape.Counters{}, errNoResponse
	}
	return scrape.Counters{
		At: s.clock(), MaxInflight: s.maxInflight, LastStart: p.lastStart,
		InFlight: float64(p.running.value), InFlightSeconds: p.running.seconds(s.now),
		Requests: float64(p.finished + p.rejected), Rejected: float64(p.rejected),
		Abandoned: float64(p.abandoned), CPUSeconds: s.startupCPU * min(s.now-p.runningSince, p.startup).Seconds(),
	}, nil
}

func (w *weir) Scale(_ context.Context, _ function.Ref, replicas int, _ string) error {
	w.sim.scale(replicas)
	return nil
}

// The simulation always spares busy pods, has no hibernation, and has one instance of weir.

func (*weir) ProtectPods(context.Context, function.Ref, map[string]int) error { return nil }
func (*weir) Wake(context.Context, function.Ref, int) error                   { return nil }
func (*weir) Event(function.Ref, function.Event)                              {}
func (*weir) IsLeader() bool                                                  { return true }
func (*weir) Peers() []string                                                 { return nil }
