package server

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue/concurrency"
)

// machineSampler counts the threads of local replicas, for queue.Config.SampleThreads.
type machineSampler struct {
	processors    int
	countRunnable func(function.Ref) (threads, handlers int)
}

func (m machineSampler) sample(_ context.Context, e *fleet.Entry) concurrency.Sample {
	calls, slots, pods := 0, 0, e.Pods()
	for _, p := range pods {
		calls += int(p.Calls.Load())
		slots, _ = p.CallLimit()
	}
	threads, handlers := m.countRunnable(e.Function().Ref)
	mayBeServers := handlers == len(pods) && slots > 1
	return concurrency.Sample{Threads: threads, Processors: m.processors, Calls: calls, Replicas: len(pods), OwnProcesses: handlers == calls && !mayBeServers}
}

// maxSampledPods is how many of the pods with calls stand for all.
const maxSampledPods = 3

// podSampler asks fwatchdog for the threads of pods, for queue.Config.SampleThreads.
type podSampler struct{ scraper *scrape.Scraper }

func (r podSampler) sample(ctx context.Context, e *fleet.Entry) (s concurrency.Sample) {
	pods := slices.DeleteFunc(slices.Clone(e.Pods()), func(p *fleet.Pod) bool { return !concurrency.IsMeasurable(p) })
	rand.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
	asked := 0
	for _, p := range pods {
		if p.Calls.Load() == 0 || asked == maxSampledPods {
			continue
		}
		asked++
		if c, err := r.scraper.Read(ctx, p); err == nil && c.CountsThreads {
			s.Threads, s.Processors, s.Calls = s.Threads+c.RunnableThreads, s.Processors+p.Info().Processors, s.Calls+int(max(0, c.InFlight-c.Held))
		}
	}
	s.Failed = asked > 0 && s.Processors == 0
	return s
}
