package main

import (
	"maps"
	"slices"
	"time"
)

// gpuBegin is when the load and the faults of onGPU begin. It has been at zero for minutes by then.
const gpuBegin = 10 * time.Minute

// onGPU completes a scenario to that of a model server: one slot, a slow start, and no replicas while it is idle.
// One early request lets weir time it.
func onGPU(s scenario) scenario {
	setDefault(&s.startup, time.Minute)
	setDefault(&s.service, time.Second)
	setDefault(&s.length, 25*time.Minute)
	s.maxInflight = 1
	s.bursts = slices.Concat([]burst{{10 * time.Second, 1}}, s.bursts)
	if s.load == nil {
		s.load = noLoad
	}
	all := labels{"weir/zero": "true", "weir/zero-after": "1m", "weir/max": "20"}
	maps.Copy(all, s.labels)
	s.labels = all
	return s
}

// every is a single request per interval, for some time from gpuBegin.
func every(interval, length time.Duration) []burst {
	all := trickle(interval, length)
	for i := range all {
		all[i].at += gpuBegin
	}
	return all
}

// timingRequests follow the early request, because weir shortens the line of a start only after it has timed five.
var timingRequests = []burst{{80 * time.Second, 1}, {82 * time.Second, 1}, {84 * time.Second, 1}, {86 * time.Second, 1}}

var staysAwake = labels{"weir/zero": "false"}

// gpuScenarios have healthy functions.
var gpuScenarios = []scenario{
	onGPU(scenario{
		name: "gpu-trickle", title: "GPU: a request of 0.2 s every 3 s, from zero",
		seed: 20, service: 200 * time.Millisecond, bursts: slices.Concat(timingRequests, every(3*time.Second, 5*time.Minute)),
	}),
	onGPU(scenario{
		name: "gpu-steady", title: "GPU: requests of 5 s that keep three pods busy, from zero",
		seed: 21, service: 5 * time.Second, bursts: every(5*time.Second/3, 5*time.Minute),
	}),
	onGPU(scenario{
		name: "gpu-burst", title: "GPU: 100 simultaneous requests of 5 s, at zero",
		seed: 22, service: 5 * time.Second, bursts: []burst{{gpuBegin, 100}},
	}),
	onGPU(scenario{
		name: "gpu-warm-burst", title: "GPU: 60 simultaneous requests of 5 s, with one pod",
		seed: 23, service: 5 * time.Second, bursts: []burst{{gpuBegin, 60}}, replicas: 1, labels: staysAwake,
	}),
	onGPU(scenario{
		name: "gpu-clients", title: "GPU: 15 clients that wait for each response of 1 s, from zero",
		seed: 25, clients: 15, clientsFrom: gpuBegin, clientsTo: gpuBegin + 8*time.Minute,
	}),
	onGPU(scenario{
		name: "gpu-batch", title: "GPU: 500 async calls of 1 s, at zero",
		seed: 24, asyncCalls: []burst{{gpuBegin, 500}},
	}),
	onGPU(scenario{
		name: "gpu-small-batch", title: "GPU: 45 async calls of 1 s, with one pod",
		seed: 26, asyncCalls: []burst{{gpuBegin, 45}}, labels: labels{"weir/zero-after": "10m"},
	}),
	onGPU(scenario{
		name: "gpu-stream", title: "GPU: three async calls of 1 s each second, with one pod",
		seed: 27, asyncCalls: every(time.Second/3, 5*time.Minute), labels: labels{"weir/zero-after": "10m"},
	}),
}

// faulty is onGPU with faults. It starts faster, because most faults show only after a start.
func faulty(s scenario, faults ...fault) scenario {
	s.faults = faults
	s.startup = 10 * time.Second
	s.length = 40 * time.Minute
	return onGPU(s)
}

func untilRepair(kind faultKind) fault { return fault{kind, gpuBegin, gpuBegin + 20*time.Minute} }

// faultScenarios have a table of their own.
var faultScenarios = []scenario{
	faulty(scenario{
		name: "slow-node", title: "A node takes 100 s, for a request of 0.2 s every 3 s",
		service: 200 * time.Millisecond, bursts: slices.Concat(timingRequests, every(3*time.Second, 5*time.Minute)),
	}, fault{noNode, gpuBegin, gpuBegin + 100*time.Second}),
	faulty(scenario{
		name: "bad-image", title: "The image is missing, and 60 calls of 2 s are queued",
		service: 2 * time.Second, asyncCalls: []burst{{gpuBegin, 60}},
	}, untilRepair(badImage)),
	faulty(scenario{
		name: "dead-dependency", title: "A dependency is down, and 60 calls of 2 s are queued",
		service: 2 * time.Second, asyncCalls: []burst{{gpuBegin, 60}},
	}, untilRepair(deadDependency)),
	faulty(scenario{
		name: "hung-handler", title: "The handler hangs, and one client retries after 2 s",
		clients: 1, clientsFrom: gpuBegin, clientsTo: gpuBegin + 20*time.Minute, patience: 2 * time.Second,
	}, untilRepair(hungHandler)),
	faulty(scenario{
		name: "crash", title: "Each start crashes for good, after four requests",
		bursts: []burst{{gpuBegin, 4}},
	}, fault{crashAtStart, gpuBegin, forever}),
	faulty(scenario{
		name: "eviction", title: "The idle pod is evicted, and no node comes",
		bursts: []burst{{gpuBegin, 1}},
	}, fault{eviction, gpuBegin + 40*time.Second, forever}, fault{noNode, gpuBegin + 30*time.Second, forever}),
	faulty(scenario{
		name: "startup-cpu", title: "A start needs twice the CPU target, for one request",
		bursts: []burst{{gpuBegin, 1}}, startupCPU: 1, labels: labels{"weir/type": "cpu"},
	}),
}
