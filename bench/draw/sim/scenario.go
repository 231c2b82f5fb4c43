package main

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// scenario is a function and its load over time.
type scenario struct {
	name, title string
	seed        uint64
	length      time.Duration
	// warmUp is the time at the beginning that the score leaves out.
	warmUp time.Duration
	// labels are the function's settings. Apart from weir/max, the defaults are weir's own.
	labels    labels
	newScaler func(*simulation) scaler
	// firstTick is when the scaler is first called.
	firstTick time.Duration
	// drawn scenarios have a diagram in the document.
	drawn bool

	// load is how many requests would run if none had to wait. They arrive at random
	// times.
	load func(at time.Duration) float64
	peak float64 // maximum of load
	// recorded are the requests of a trace, in order.
	recorded []request
	// bursts are additional requests.
	bursts []burst
	// asyncCalls are put into the queue.
	asyncCalls []burst
	// cancelCalls is when the queue is emptied, if it is not 0.
	cancelCalls time.Duration
	// clients send requests one after the other, from clientsFrom to clientsTo.
	clients                int
	clientsFrom, clientsTo time.Duration
	// patience is how long a request waits for a pod, and for a hung handler.
	patience time.Duration
	faults   []fault

	// service is the mean duration of a request. Each request takes between 0.5 and 1.5
	// times as long.
	service time.Duration
	// startup is how long a pod takes to start. Some take up to 20 % longer.
	startup time.Duration
	// watchdogStartup is when its fwatchdog responds, although the handler may still be starting.
	watchdogStartup time.Duration
	// startupCPU is the share of a processor that a handler uses until it is ready.
	startupCPU  float64
	maxInflight int // of each pod
	// bypassGateway means that clients send requests directly to the pods, and do not
	// repeat rejected requests.
	bypassGateway bool
	replicas      int // at the start
}

type labels map[string]string

// parse panics on an invalid label: they all come from this program.
func (l labels) parse() function.Spec {
	all := labels{"weir/function": "true", "weir/max": "100"}
	maps.Copy(all, l)
	spec, _, invalid := function.Parse(function.SpecSources{Annotations: all})
	if len(invalid) > 0 {
		panic(invalid)
	}
	return spec
}

// burst is a number of simultaneous requests.
type burst struct {
	at       time.Duration
	requests int
}

func noLoad(time.Duration) float64 { return 0 }

// step is a load of 200 for five minutes, and of 20 before and after.
func step(at time.Duration) float64 {
	if at >= 2*time.Minute && at < 7*time.Minute {
		return 200
	}
	return 20
}

func sawtooth(at time.Duration) float64 {
	if at >= 14*time.Minute {
		return 20
	}
	return 20 + 180*math.Mod(at.Minutes(), 2)/2
}

// trickle is a single request per interval.
func trickle(interval, length time.Duration) []burst {
	var all []burst
	for at := interval / 3; at < length; at += interval {
		all = append(all, burst{at, 1})
	}
	return all
}

// scenarios are shown in bench/simulations.md, and have bounds in the tests.
var scenarios = slices.Concat(loadScenarios, gpuScenarios)

var loadScenarios = []scenario{
	{
		name: "step", title: "Step: ten times the load for five minutes", drawn: true,
		seed: 1, length: 12 * time.Minute, replicas: 3, load: step, peak: 200,
	},
	{
		name: "spike", title: "Spike: thirty times the load for ten seconds",
		seed: 2, length: 6 * time.Minute, replicas: 3, peak: 300,
		load: func(at time.Duration) float64 {
			if at >= 2*time.Minute && at < 2*time.Minute+10*time.Second {
				return 300
			}
			return 10
		},
	},
	{
		name: "ramp", title: "Ramp: five minutes up, five minutes down",
		seed: 3, length: 15 * time.Minute, replicas: 3, peak: 300,
		load: func(at time.Duration) float64 {
			minutes := at.Minutes()
			return 300 * max(0, min(1, (minutes-1)/5, (13-minutes)/5))
		},
	},
	{
		name: "sawtooth", title: "Sawtooth: from 20 to 200 every two minutes",
		seed: 4, length: 15 * time.Minute, replicas: 3, load: sawtooth, peak: 200,
	},
	{
		name: "sawtooth-window", title: "Sawtooth with a down-window of three minutes",
		seed: 4, length: 15 * time.Minute, replicas: 3, load: sawtooth, peak: 200,
		labels: labels{"weir/down-window": "3m"},
	},
	{
		name: "trickle", title: "Trickle: a request every 90 seconds, scaled to zero after 60",
		seed: 5, length: 15 * time.Minute, load: noLoad, bursts: trickle(90*time.Second, 15*time.Minute),
		labels: labels{"weir/zero": "true", "weir/zero-after": "1m"},
	},
	{
		name: "burst", title: "Burst: 300 simultaneous requests at zero replicas",
		seed: 6, length: 4 * time.Minute, load: noLoad,
		bursts: []burst{{30*time.Second + 300*time.Millisecond, 300}}, service: time.Second,
		labels: labels{"weir/zero": "true", "weir/zero-after": "1m"},
	},
	{
		name: "queue", title: "Queue: 20,000 async calls of 20 ms at once, with one pod",
		seed: 11, length: 4 * time.Minute, replicas: 1, load: noLoad, service: 20 * time.Millisecond,
		bursts:     []burst{{5 * time.Second, 50}},
		asyncCalls: []burst{{30*time.Second + 300*time.Millisecond, 20_000}},
	},
	{
		name: "clients", title: "Clients: 300 that wait for each response",
		seed: 9, length: 10 * time.Minute, replicas: 1, load: noLoad,
		clients: 300, clientsFrom: time.Minute, clientsTo: 5 * time.Minute,
	},
	{
		name: "slow", title: "Slow start: a step, with pods that take 30 s to start",
		seed: 7, length: 12 * time.Minute, replicas: 3, load: step, peak: 200, startup: 30 * time.Second,
	},
	{
		name: "bypass", title: "Bypass: a step, from clients that bypass the gateway",
		seed: 8, length: 12 * time.Minute, replicas: 4, load: step, peak: 200, bypassGateway: true,
		labels: labels{"weir/target-proportion": "0.7"},
	},
}

// withDefaults sets the fields that are not set in s: weir scales, with max_inflight 10,
// requests of 200 ms, and pods that start in 2 s.
func (s scenario) withDefaults() scenario {
	setDefault(&s.service, 200*time.Millisecond)
	setDefault(&s.startup, 2*time.Second)
	setDefault(&s.maxInflight, 10)
	setDefault(&s.patience, waitTimeout)
	setDefault(&s.watchdogStartup, 2*time.Second)
	if s.newScaler == nil {
		s.newScaler = newWeir
	}
	return s
}

func setDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}
