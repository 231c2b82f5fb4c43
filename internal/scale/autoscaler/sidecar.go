package autoscaler

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// A problem of an observer is reported after problemReportDelay, because it starts a moment after the application,
	// or after startingObserverReportDelay while its image may be pulled. It is reported again after problemReportInterval, before
	// Kubernetes deletes the Event.
	problemReportDelay          = 10 * time.Second
	startingObserverReportDelay = 2 * time.Minute
	problemReportInterval       = 30 * time.Minute
	// lostObserverTimeout is for a pod on a lost node, which must not make its function's reductions expire.
	lostObserverTimeout = maxReductionAge / 4
)

// unreliableObserverTexts say why an observer is unsure, and what to do.
var unreliableObserverTexts = map[string]string{
	contract.ObserverUnsupported: "the kernel or the container runtime does not report sockets (sock_diag). " +
		"Run the pod on a node and with a runtime that do, or add fwatchdog to the image instead",
	contract.ObserverReportsLost: "the kernel has dropped reports of closed connections. If this lasts, give the sidecar more CPU",
	contract.ObserverDataStale:   "it cannot read the pod's sockets in time. If this lasts, give the sidecar more CPU and memory",
}

// observedPod is what the autoscaler remembers of a pod with an observer.
type observedPod struct {
	last scrape.ObserverMetrics // zero until it was read
	// unknownSince is since when the pod's activity is unknown, or zero.
	unknownSince time.Time
}

// observerLoad is what the observers of a function add to one evaluation.
type observerLoad struct {
	running, rate float64
	inFlight      map[string]int // by pod name
	open          int
	unknown       int // pods
	// problems has the first one that has lasted long enough to be reported.
	problems []replicaProblem
	peers    []scrape.ActivePeer
}

// readObservers reads the observers of all pods. A sample would not do: an observer that has no rules
// takes the probes for requests.
func (c *demandCollector) readObservers(ctx context.Context) {
	var pods []*fleet.Pod
	for _, p := range c.pods {
		if p.Info().Observer != nil && p.State() != fleet.PodStopping {
			pods = append(pods, p)
		}
	}
	before := c.t.observed
	c.t.observed = nil
	if len(pods) == 0 {
		return
	}
	var ignored []netip.Prefix
	if c.a.cfg.IgnoredPeers != nil {
		ignored = c.a.cfg.IgnoredPeers()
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
			readings[i], errs[i] = c.a.cfg.Observers.ReadObserver(ctx, p, scrape.EncodeObserverRules(p.Info().Observer, &c.fn.Spec, ignored))
			return nil
		})
	}
	_ = all.Wait() // each error is kept with its result
	c.t.observed, c.observers.inFlight = make(map[string]observedPod, len(pods)), make(map[string]int, len(pods))
	for i, p := range pods {
		// The name stays when the application restarts, as does the observer.
		name := p.Info().Name
		pod := before[name]
		if errs[i] == nil {
			c.addObserverReading(name, pod.last, readings[i])
			pod.last = readings[i]
		}
		pod.unknownSince = c.checkObserver(p, pod, errs[i])
		c.t.observed[name] = pod
	}
}

// addObserverReading compares a reading with the last one, which may be zero.
func (c *demandCollector) addObserverReading(name string, last, now scrape.ObserverMetrics) {
	// Any change of the time is activity, so the node's clock does not matter. A new observer reports its own
	// start, and one that was unsure may have missed something.
	if now.LastActive.Sub(last.LastActive).Abs() >= timestampTolerance || last.Unsure != "" && now.Unsure == "" {
		c.t.lastEnd = order.Latest(c.t.lastEnd, now.At)
	}
	load := &c.observers
	load.inFlight[name] = int(math.Ceil(now.InFlight))
	running, requests := now.InFlight-now.Idle, 0.0
	if span := now.At.Sub(last.At).Seconds(); !last.At.IsZero() && span >= minMeanSpanSeconds && now.InFlightSeconds >= last.InFlightSeconds && now.Requests >= last.Requests {
		running, requests = (now.InFlightSeconds-last.InFlightSeconds)/span, now.Requests-last.Requests
		load.rate += requests / span
	}
	if now.CountsIdle && c.fn.Spec.BusyWhileConnected { // only connections with new data are known not to be idle
		running, now.Idle = min(running, requests), max(0, now.InFlight-requests)
	}
	load.running += running
	// Demand.Open is load while no pod is ready, so idle connections count as one.
	load.open += int(math.Ceil(now.InFlight - now.Idle + min(1, now.Idle)))
	for _, peer := range now.Peers {
		peer.Pod = name
		load.peers = append(load.peers, peer)
	}
}

// checkObserver counts a pod whose activity is unknown, and returns its new unknownSince.
func (c *demandCollector) checkObserver(p *fleet.Pod, pod observedPod, err error) (newUnknownSince time.Time) {
	info := p.Info()
	if err == nil && pod.last.Unsure == "" || err != nil && isOnUnreachableNode(p) {
		return time.Time{}
	}
	if err != nil && !info.Ready && !info.Observer.ApplicationRuns && p.State() != fleet.PodStarted {
		// Like any pod that runs but does not respond, it has zero-after to start.
		if !info.Pending && c.now.Sub(info.Created) < c.fn.Spec.ZeroAfter {
			c.observers.unknown++
		}
		return time.Time{}
	}
	c.observers.unknown++
	if pod.unknownSince.IsZero() {
		return c.now
	}
	delay := problemReportDelay
	if info.Observer.Starting {
		delay = startingObserverReportDelay
	}
	if c.observers.problems == nil && c.now.Sub(pod.unknownSince) >= delay {
		c.observers.problems = []replicaProblem{newObserverProblem(info, pod.last.Unsure, err)}
	}
	return pod.unknownSince
}

// newObserverProblem says why the activity of a pod is unknown.
func newObserverProblem(info *function.Pod, unsure string, err error) replicaProblem {
	problem := func(reason, format string, args ...any) replicaProblem {
		return replicaProblem{reason: reason, text: fmt.Sprintf("The function is not scaled down, because the sidecar %s of pod %s %s.",
			contract.ObserverName, info.Name, fmt.Sprintf(format, args...))}
	}
	switch o := info.Observer; {
	case o.HostNetwork:
		return problem("ObserverUnsure", "cannot tell the pod's traffic from the node's. Remove hostNetwork")
	case err == nil && unsure == scrape.UnreliableReasonOther:
		return problem("ObserverUnsure", "may miss traffic. See its log")
	case err == nil:
		return problem("ObserverUnsure", "may miss traffic: %s", unreliableObserverTexts[unsure])
	case o.Starting:
		return problem("ObserverUnavailable", "has not started. See kubectl describe pod")
	case o.Failure != "":
		return problem("ObserverUnavailable", "does not run: %.300s. Check its image and its log", o.Failure)
	case errors.Is(err, scrape.ErrNotObserver):
		return problem("ObserverUnavailable", "cannot be read on port %d: %v. "+
			"Check that the application does not use this port, and run weir inject again", o.Port, err)
	}
	return problem("ObserverUnavailable", "does not respond on port %d: %v. "+
		"If a NetworkPolicy selects the pod, allow this port from the pods of weir", info.Observer.Port, err)
}

// addObserverLoadToDemand adds the result of readObservers to the demand.
func (c *demandCollector) addObserverLoadToDemand() {
	d, load := &c.demand, &c.observers
	d.ObservedRunning, d.ObservedRate = load.running, load.rate
	d.UnreadPods += load.unknown
	d.Open += load.open
	for name, open := range load.inFlight {
		c.inFlight[name] += open
	}
}
