package main

import (
	"math"
	"slices"
	"time"
)

// model is what the models of other autoscalers share. They see the exact load without delay,
// decide only at intervals, and never scale to zero.
type model struct{ sim *simulation }

func (model) trigger() {}

// pods converts concurrent requests to pods.
func (m model) pods(load float64) float64 {
	return load / (float64(m.sim.maxInflight) * m.sim.result.spec.Proportion)
}

func (m model) scale(replicas int) { m.sim.scale(min(max(replicas, 1), m.sim.result.spec.Max)) }

// roundUp ignores the error of floating-point sums.
func roundUp(pods float64) int { return int(math.Ceil(pods - 1e-6)) }

// The defaults of Knative's autoscaler. Times are in ticks.
const (
	knativeInterval     = 2
	knativeStableWindow = 60
	knativePanicWindow  = 6
)

// knative models Knative's autoscaler with the metric concurrency.
type knative struct {
	model
	// totals has the integral of running and waiting requests at the start, and at each tick.
	totals []float64
	// Panic mode lasts until the tick panicUntil, and keeps panicPods.
	panicUntil, panicPods int
}

func newKnative(s *simulation) scaler {
	k := &knative{model: model{s}, totals: []float64{0}}
	if s.replicas > 1 { // it keeps the pods that it finds until its window is full
		k.panicUntil, k.panicPods = knativeStableWindow, s.replicas
	}
	return k
}

func (k *knative) tick() {
	now := len(k.totals)
	k.totals = append(k.totals, k.sim.running.seconds(k.sim.now)+k.sim.waitingSeconds)
	if now%knativeInterval != 0 {
		return
	}
	ready := max(1, k.sim.readyPods())
	stable := max(k.wanted(knativeStableWindow), ready/2)
	urgent := k.wanted(knativePanicWindow)
	if urgent >= 2*ready {
		k.panicUntil = now + knativeStableWindow
	}
	if now <= k.panicUntil {
		k.panicPods = max(k.panicPods, stable, urgent)
	} else {
		k.panicPods = 0
	}
	k.scale(max(stable, k.panicPods))
}

// wanted returns the pods for the mean load of a window.
func (k *knative) wanted(window int) int {
	now := len(k.totals) - 1
	window = min(window, now)
	return roundUp(k.pods((k.totals[now] - k.totals[now-window]) / float64(window)))
}

// The defaults of a HorizontalPodAutoscaler without the field behavior.
const (
	hpaInterval   = 15 * time.Second
	hpaDownWindow = 5 * time.Minute
	hpaTolerance  = 0.1
	hpaFirstStep  = 4 // beyond these replicas, one step at most doubles them
)

// hpa models a HorizontalPodAutoscaler whose metric is the present number of running and waiting requests.
type hpa struct {
	model
	due    time.Duration
	recent []int // the recommendations within hpaDownWindow
}

func newHPA(s *simulation) scaler {
	return &hpa{model: model{s}, due: time.Duration(s.random.Int64N(int64(hpaInterval))), recent: []int{s.replicas}}
}

func (h *hpa) tick() {
	s := h.sim
	if s.now < h.due {
		return
	}
	h.due += hpaInterval
	pods := h.pods(float64(s.running.value + len(s.waiting)))
	if present := float64(s.replicas); math.Abs(pods-present) <= hpaTolerance*present {
		pods = present
	}
	h.recent = append(h.recent, roundUp(pods))
	if len(h.recent) > int(hpaDownWindow/hpaInterval) {
		h.recent = h.recent[1:]
	}
	h.scale(min(slices.Max(h.recent), max(hpaFirstStep, 2*s.replicas)))
}
