package measure

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// An observer's fault counts after observerFaultDelay, because it starts a moment after the application, or after
	// startingObserverFaultDelay while its image may be pulled.
	observerFaultDelay         = 10 * time.Second
	startingObserverFaultDelay = 2 * time.Minute
	// lostObserverTimeout is for a pod on a lost node, which must not make its function's reductions expire.
	lostObserverTimeout = policy.TickInterval / 2
)

// observedPod is what the autoscaler remembers of a pod with an observer.
type observedPod struct {
	last scrape.ObserverMetrics // zero until it was read
	// unknownSince is since when the pod's activity is unknown, or zero.
	unknownSince time.Time
}

// ObserverFault says why the activity of a pod is unknown.
type ObserverFault struct {
	Pod *function.Pod
	// Unsure is that of the last reading. Err is nil if the observer has responded.
	Unsure string
	Err    error
}

// ObserverLoad is what the observers of a function add to one Snapshot.
type ObserverLoad struct {
	running, rate float64
	inFlight      map[string]int // by pod name
	open          int
	unknown       int // pods
	outdatedPod   string
	// Fault is the first that has lasted long enough to be reported, or nil.
	Fault *ObserverFault
	Peers []scrape.ActivePeer
}

// readObservers reads the observers of all pods. A sample would not do: an observer that has no rules
// takes the probes for requests.
func (c *reading) readObservers(ctx context.Context) {
	var pods []*fleet.Pod
	for _, p := range c.Pods {
		if p.Info().Observer != nil && p.State() != fleet.PodStopping {
			pods = append(pods, p)
		}
	}
	before := c.last.observed
	c.next.observed = nil
	if len(pods) == 0 {
		return
	}
	var ignored []netip.Prefix
	if c.meter.IgnoredPeers != nil {
		ignored = c.meter.IgnoredPeers()
	}
	readings, errs := make([]scrape.ObserverMetrics, len(pods)), make([]error, len(pods))
	var all errgroup.Group
	all.SetLimit(maxConcurrentScrapes)
	for i, p := range pods {
		if info := p.Info(); info.Addr == "" || info.Observer.HostNetwork {
			errs[i] = errors.New("the pod has no address of its own")
			continue
		}
		all.Go(func() error {
			ctx := ctx
			if isOnUnreachableNode(p) {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, lostObserverTimeout)
				defer cancel()
			}
			readings[i], errs[i] = c.meter.Observers.ReadObserver(ctx, p, scrape.EncodeObserverRules(p.Info().Observer, &c.Function.Spec, ignored))
			return nil
		})
	}
	_ = all.Wait() // each error is kept with its result
	c.next.observed, c.Observers.inFlight = make(map[string]observedPod, len(pods)), make(map[string]int, len(pods))
	for i, p := range pods {
		// The name stays when the application restarts, as does the observer.
		name := p.Info().Name
		pod := before[name]
		if errs[i] == nil {
			c.addObserverReading(name, pod.last, readings[i])
			pod.last = readings[i]
		}
		pod.unknownSince = c.checkObserver(p, pod, errs[i])
		c.next.observed[name] = pod
	}
}

// addObserverReading compares a reading with the last one, which may be zero.
func (c *reading) addObserverReading(name string, last, now scrape.ObserverMetrics) {
	// Any change of the time is activity, so the node's clock does not matter. A new observer reports its own
	// start, and one that was unsure may have missed something.
	if now.LastActive.Sub(last.LastActive).Abs() >= timestampTolerance || last.Unsure != "" && now.Unsure == "" {
		c.next.lastEnd = order.Latest(c.next.lastEnd, now.At)
	}
	load := &c.Observers
	load.inFlight[name] = int(math.Ceil(now.InFlight))
	running := now.InFlight - now.Idle
	if span := now.At.Sub(last.At).Seconds(); !last.At.IsZero() && span >= minMeanSpanSeconds && now.InFlightSeconds >= last.InFlightSeconds && now.Requests >= last.Requests {
		running = (now.InFlightSeconds - last.InFlightSeconds) / span
		load.rate += (now.Requests - last.Requests) / span
	}
	if now.Outdated {
		load.outdatedPod = name
	}
	load.running += running
	// Demand.Open is load while no pod is ready, so idle connections count as one.
	load.open += int(math.Ceil(now.InFlight - now.Idle + min(1, now.Idle)))
	for _, peer := range now.Peers {
		peer.Pod = name
		load.Peers = append(load.Peers, peer)
	}
}

// checkObserver counts a pod whose activity is unknown, and returns its new unknownSince.
func (c *reading) checkObserver(p *fleet.Pod, pod observedPod, err error) (newUnknownSince time.Time) {
	info := p.Info()
	if err == nil && pod.last.Unsure == "" || err != nil && isOnUnreachableNode(p) {
		return time.Time{}
	}
	if err != nil && !info.Ready && !info.Observer.ApplicationRuns && p.State() != fleet.PodStarted {
		// Like any pod that runs but does not respond, it has zero-after to start.
		if !info.Pending && c.Now.Sub(info.Created) < c.Function.Spec.ZeroAfter {
			c.Observers.unknown++
		}
		return time.Time{}
	}
	c.Observers.unknown++
	if pod.unknownSince.IsZero() {
		return c.Now
	}
	delay := observerFaultDelay
	if info.Observer.Starting {
		delay = startingObserverFaultDelay
	}
	if c.Observers.Fault == nil && c.Now.Sub(pod.unknownSince) >= delay {
		c.Observers.Fault = &ObserverFault{Pod: info, Unsure: pod.last.Unsure, Err: err}
	}
	return pod.unknownSince
}

// addObserverLoadToDemand adds the result of readObservers to the demand.
func (c *reading) addObserverLoadToDemand() {
	d, load := &c.Demand, &c.Observers
	d.ObservedRunning, d.ObservedRate = load.running, load.rate
	d.UnreadPods += load.unknown
	d.Open += load.open
	c.OutdatedPod = cmp.Or(c.OutdatedPod, load.outdatedPod)
	for name, open := range load.inFlight {
		c.Requests[name] += open
	}
}
