package measure

import (
	"math"
	"time"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	maxPodsWithoutSampling = 3 // up to this many pods all are read
	maxSampleSize          = 16
	// maxUnsettledPodsWithoutSampling replaces maxPodsWithoutSampling while some pods are new, starting or short of resources,
	// because the load is uneven then.
	maxUnsettledPodsWithoutSampling = 64
	// sampleRotationPeriod is how long the same pods are sampled: their counters give a mean
	// only from one reading to the next.
	sampleRotationPeriod = policy.StableWindow
)

// A samplingStratum has pods whose load is alike. A pod that was read stands only for others of its stratum.
type samplingStratum int

const (
	stratumSettled        samplingStratum = iota
	stratumNew                            // clients with open connections have not found it yet
	stratumLacksResources                 // it lacks a resource, and admits few requests
	stratumStarting                       // it serves nothing
	numStrata
)

func stratumOf(p *fleet.Pod, now time.Time) samplingStratum {
	switch status := p.Status(); {
	case status.State != fleet.PodStarted:
		return stratumStarting
	case status.LacksResources:
		return stratumLacksResources
	case now.Sub(p.Info().Created) < policy.StableWindow:
		return stratumNew
	}
	return stratumSettled
}

// sampleSize is large enough for an error of 5 % at 95 % confidence.
func sampleSize(pods int) int {
	if pods <= maxPodsWithoutSampling {
		return pods
	}
	n := float64(pods)
	return min(maxSampleSize, int(math.Ceil(n*15.37/(n+14.37))))
}

// samplePods picks the pods to read. They are spread evenly over the list, because gateways fill pods with few slots
// from its beginning. Each has its turn.
func samplePods(pods []*fleet.Pod, now time.Time) []*fleet.Pod {
	size := sampleSize(len(pods))
	if size == len(pods) {
		return pods
	}
	turn := uint64(now.Unix()) / uint64(sampleRotationPeriod.Seconds())
	first := int(turn % uint64(len(pods)))
	picked := make([]*fleet.Pod, size)
	for i := range picked {
		picked[i] = pods[(first+i*len(pods)/size)%len(pods)]
	}
	return picked
}
