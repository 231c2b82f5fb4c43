// Package measure reads the load of a function from its pods and from the gateways, and returns it as a Snapshot. It
// decides nothing, changes nothing, and tells nobody.
//
// The load has two sources. Pods with fwatchdog have exact counters, of which a sample is read. For all other pods the
// gateways know what they have sent, and an observer adds what its pod has got directly.
package measure

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// CounterReader reads a pod's counters.
type CounterReader interface {
	Read(ctx context.Context, pod *fleet.Pod) (scrape.Counters, error)
}

// ObserverReader reads the observer of a pod. rules is the value of contract.HeaderObserverRules.
type ObserverReader interface {
	ReadObserver(ctx context.Context, pod *fleet.Pod, rules string) (scrape.ObserverMetrics, error)
}

// Meter makes Snapshots. It has no state of its own, and is safe for concurrent use.
type Meter struct {
	Counters CounterReader
	// Observers is needed if pods have an observer.
	Observers ObserverReader
	// IgnoredPeers returns the addresses that no observer counts, the most important ones first. It may be nil.
	IgnoredPeers func() []netip.Prefix
	// Backlog describes the async calls of a function that are ready to run.
	Backlog func(function.Ref) fleet.Backlog
}

// Input is what is known of a function before its pods are read.
type Input struct {
	Entry      *fleet.Entry
	Gateways   []GatewayDemand
	Dependents policy.Dependents
	// PeersRead: all other instances of weir were read.
	PeersRead bool
	// Triggered: the evaluation is between ticks, so the other instances' reports are those of the last tick.
	Triggered bool
}

// GatewayDemand is the demand for one function at one gateway.
type GatewayDemand struct {
	Gateway string
	Now     time.Time
	Demand  *fleet.Demand
}

// History is what one Snapshot passes on to the next. It is never changed afterwards.
type History struct {
	at       time.Time
	pods     map[string]PodCounters    // the last reading, by UID
	gateways map[string]gatewayReading // the last reading, by gateway
	observed map[string]observedPod    // by name
	// lastEnd is when a request was last seen to have finished in a pod.
	lastEnd time.Time
	// scrapeFailingSince is since when each Snapshot has had a pod that serves but cannot be read, or zero.
	scrapeFailingSince time.Time

	service       serviceTimeEstimate
	starts        startTimes
	saturation    saturationDetector
	startFailures startFailures
	sessions      sessionTracker
	podFailures   fleet.FailureLog
	memoryWait    MemoryWait
}

// reading makes one Snapshot.
type reading struct {
	*Snapshot
	meter *Meter

	failedScrape *podReading     // of a started pod whose metrics could not be read, or nil
	progress     podProgress     // since the last Snapshot
	hasLight     map[string]bool // the pods in which a gateway has light requests, by name
	anyEnded     bool            // a request has left a gateway or pod since its last reading
}

// Read measures a function, from a sample of its pods if it has many. last is the History of its previous Snapshot, or nil.
func (m *Meter) Read(ctx context.Context, now time.Time, in Input, last *History) *Snapshot {
	// The function's Version must be older than the demand: if anything changes later, a write fails with a conflict.
	c := m.begin(Snapshot{Input: in, Now: now, Function: in.Entry.Function(), Pods: in.Entry.Pods(), last: cmp.Or(last, &History{})})
	c.readObservers(ctx)
	return c.finish(ctx, false)
}

// ReadAll returns the Snapshot of the same moment from all pods. It reads none of them again.
func (m *Meter) ReadAll(ctx context.Context, sample *Snapshot) *Snapshot {
	c := m.begin(Snapshot{
		Input: sample.Input, Now: sample.Now, Function: sample.Function, Pods: sample.Pods, last: sample.last,
		Counters: maps.Clone(sample.Counters), Observers: sample.Observers,
	})
	c.next.observed = sample.next.observed
	c.next.lastEnd = sample.next.lastEnd
	return c.finish(ctx, true)
}

func (m *Meter) begin(s Snapshot) *reading {
	s.next = new(*s.last)
	s.Requests = make(map[string]int, len(s.Pods))
	return &reading{Snapshot: &s, meter: m, hasLight: map[string]bool{}}
}

func (c *reading) finish(ctx context.Context, all bool) *Snapshot {
	c.findSessions()
	c.measureDemand(ctx, all)
	c.Failures = c.countFailures()
	c.MemoryWait = c.findMemoryWait()
	c.findBlockedMetrics()
	c.saveReadings()
	return c.Snapshot
}

// saveReadings completes the next History. Pods that were not read keep their previous reading.
func (c *reading) saveReadings() {
	next := c.next
	next.at = c.Now
	next.memoryWait = c.MemoryWait
	next.service = c.last.service.withProgress(c.progress)
	next.starts.observe(c.Now, c.Pods, c.Function.Memory.WaitingReason != "")
	next.pods = make(map[string]PodCounters, len(c.Pods))
	for _, p := range c.Pods {
		if counters := c.LatestCounters(p); !counters.At.IsZero() {
			next.pods[p.Info().UID] = counters
		}
	}
	next.gateways = nil
	for _, g := range c.Gateways {
		if next.gateways == nil {
			next.gateways = make(map[string]gatewayReading, len(c.Gateways))
		}
		next.gateways[g.Gateway] = gatewayReading{now: g.Now, demand: *g.Demand}
	}
}
