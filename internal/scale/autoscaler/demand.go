package autoscaler

import (
	"context"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/autoscaler/scrape"
	"github.com/weir-run/weir/internal/scale/fleet"
)

const (
	// minMeanSpanSeconds is the shortest time for which a mean is calculated, in seconds. For a
	// shorter one the present value is more accurate.
	minMeanSpanSeconds = 0.02
	// timestampTolerance is how much LastStart may differ between two readings of the
	// same start, because it is transmitted as a float.
	timestampTolerance = time.Millisecond
)

// demandCollector computes the Demand of one function for one evaluation. The load is
// known from two sources: pods with fwatchdog have exact counters, of which a
// sample of pods is read; for all other pods the gateways know what they sent,
// and an observer adds what its pod got directly.
type demandCollector struct {
	a          *Autoscaler
	t          *trackedFunction
	fn         *function.Function
	pods       []*fleet.Pod
	gateways   []gatewayDemand
	dependents policy.Dependents
	now        time.Time
	peersRead  bool // all other instances of weir were read
	triggered  bool // the evaluation is between ticks

	observers    observerLoad
	sessions     sessionState
	failedScrape *podReading // of a started pod whose metrics could not be read, or nil
	progress     podProgress // since the last evaluation

	demand    policy.Demand
	read      map[string]podCounters // read in this evaluation, by UID
	inFlight  map[string]int         // present requests in each pod, by pod name
	hasLight  map[string]bool        // the pods in which a gateway has light requests, by name
	unhealthy []string               // see unhealthyPods
	rejected  float64                // requests that gateways and pods rejected since their last readings
	anyEnded  bool                   // a request has left a gateway or pod since its last reading
}

// collect sets c.demand. If all is true it reads every pod instead of a sample, but
// no pod twice.
func (c *demandCollector) collect(ctx context.Context, all bool) {
	backlog := c.a.backlog(c.fn.Ref)
	c.demand = policy.Demand{
		Replicas: c.fn.Replicas, PeersRead: c.peersRead, ExternallyScaled: c.fn.ExternallyScaled, Fixed: c.fn.Fixed, NeverScaled: c.fn.NeverScaled,
		Created: c.fn.Created, LastEnd: c.t.lastEnd, Failing: c.fn.StartFailure() != "", Dependents: c.dependents,
		StartTime: c.t.starts.typical, Backlog: float64(backlog.Ready), HeldBacklog: float64(backlog.Held), CallsPerPod: backlog.PerPod,
		CallsAfterOOMKill: backlog.AfterOOMKill,
	}
	c.inFlight, c.rejected = make(map[string]int, len(c.pods)), 0
	c.progress, c.hasLight, c.failedScrape = podProgress{}, map[string]bool{}, nil
	c.anyEnded = false
	watchdogs, others := c.classifyPods()
	c.addGatewayDemand()
	c.addForwardedRequests(others)
	c.addWatchdogLoad(ctx, watchdogs, all)
	c.capMeansAtOpenRequests()
	c.addObserverLoadToDemand()
	d := &c.demand
	d.ZeroBlocker = findScaleToZeroBlocker(c.fn, c.pods)
	limits, limited, draining := 0, 0, 0
	lacking, running := 0, 0 // pods that lack resources, and the requests that run in them
	for _, p := range c.pods {
		if p.State() == fleet.PodStarted {
			d.Started++
			d.Calls += float64(c.callsIn(p))
			if p.Info().Draining {
				draining++
			}
		}
		for _, g := range c.gateways {
			if reported := g.demand.Pods[p.Info().Name]; reported.UID == p.Info().UID && p.LearnedLimit() == 0 {
				p.RecordLearnedLimit(reported.Limit)
			}
		}
		if n := p.ConcurrencyLimit(); n > 0 {
			limits, limited = limits+n, limited+1
		}
		if p.Status().LacksResources && p.State() == fleet.PodStarted {
			lacking, running = lacking+1, running+c.inFlight[p.Info().Name]-int(c.read[p.Info().UID].Held)
		}
		d.LacksNode = d.LacksNode || p.Info().Reason == function.ReasonUnschedulable
		if p.State() == fleet.PodStarting {
			d.StartupLeft = max(d.StartupLeft, p.Info().StartupDeadline.Sub(c.now))
		}
		if work := p.Info().BusyReason; work != "" && p.State() != fleet.PodStopping {
			d.Working, d.BusyReason = d.Working+1, work
		}
		busy := c.inFlight[p.Info().Name] > 0 || c.hasLight[p.Info().Name] || c.read[p.Info().UID].Light > 0
		if busy && p.State() != fleet.PodStopping {
			d.Busy = append(d.Busy, p.Info().Name)
			if !d.UnreadyBusy && c.fn.Kind == function.KindDeployment && !p.Info().Ready {
				d.DrainAdvice = drainAdvice(p.Info(), c.read[p.Info().UID].Counters)
				d.UnreadyBusy = d.DrainAdvice != ""
			}
		}
	}
	d.Sessions = c.t.sessions.demand(c)
	c.countLostPods()
	c.findStall()
	c.unhealthy = unhealthyPods(c.pods, c.gateways, d.Replicas-d.Lost)
	d.Unhealthy, d.FixedOrder = len(c.unhealthy), c.fn.Kind == function.KindStatefulSet
	if c.fn.Hibernation.Keeps && d.Started > 0 {
		d.HibernateAfter = c.fn.Hibernation.After
	}
	if limited > 0 {
		d.MaxInflight = max(1, limits/limited)
	}
	switch perPod := max(1, running/max(1, lacking)); {
	case d.Started == 0:
		c.t.saturation = saturationDetector{}
	case lacking == d.Started && c.t.saturation.observe(c.now, perPod):
		d.SaturatedAt = perPod
	}
	d.Started -= min(draining, max(0, d.Started-d.Replicas)) // these are no replicas any more, and must not hide a burst
	d.Pods = c.describePods()
}

// capMeansAtOpenRequests removes an error of measurement. Pods and gateways are read at slightly different times, so one request
// may measure as 1.001, and get two replicas. But while no request ends, their number only grows, so its mean is at most the present one.
func (c *demandCollector) capMeansAtOpenRequests() {
	d := &c.demand
	if c.anyEnded || c.rejected > 0 || !d.Complete || d.UnreadPods > 0 {
		return
	}
	open := 0
	for _, g := range c.gateways {
		open += g.demand.Waiting
	}
	for _, n := range c.inFlight {
		open += n
	}
	if mean := d.Running + d.Queued + d.Waiting; open > 0 && mean > float64(open) {
		share := float64(open) / mean
		d.Running *= share
		d.Queued *= share
		d.Waiting *= share
	}
}

// classifyPods returns the pods whose counters can be read, and the UIDs of those that
// only the gateways know. A watchdog at a URL is among the latter, because the
// address of its metrics is unknown, and so is a pod that is lost or has failed. A pod that never responded has no load. Unless it
// is pending, it prevents scaling down until it has had zero-after to start.
func (c *demandCollector) classifyPods() (watchdogs []*fleet.Pod, others map[string]bool) {
	others = map[string]bool{}
	for _, p := range c.pods {
		info, status := p.Info(), p.Status()
		switch {
		case p.State() == fleet.PodStopping:
		case info.Observer != nil, isOnUnreachableNode(p), info.Failure != "" && p.State() != fleet.PodStarted:
			others[info.UID] = true
		case status.Kind == fleet.KindWatchdog && info.MetricsAddr != "":
			watchdogs = append(watchdogs, p)
		case status.Kind == fleet.KindWatchdog, status.Kind == fleet.KindNoWatchdog:
			others[info.UID] = true
		case info.Pending:
		case c.now.Sub(info.Created) < c.fn.Spec.ZeroAfter:
			c.demand.UnreadPods++
		}
	}
	return watchdogs, others
}

// readingInterval is the time since the last reading of a gateway, in seconds. It is 0 if that is too short for a mean.
type readingInterval float64

func (c *demandCollector) lastReading(g gatewayDemand) (fleet.Demand, readingInterval) {
	last, known := c.t.gateways[g.gateway]
	if span := g.now.Sub(last.now).Seconds(); known && span >= minMeanSpanSeconds {
		return last.demand, readingInterval(span)
	}
	return last.demand, 0
}

// meanRequests returns the mean number of requests between two totals of their seconds, or else the present number.
func (span readingInterval) meanRequests(total, before float64, present int) float64 {
	if span == 0 || total < before {
		return float64(present)
	}
	return (total - before) / float64(span)
}

// addGatewayDemand adds the requests that wait at the gateways.
func (c *demandCollector) addGatewayDemand() {
	d := &c.demand
	for _, g := range c.gateways {
		last, span := c.lastReading(g)
		waiting := g.demand.Waiting
		if g.demand.OnlyLight {
			waiting = 0
			d.OpenLight++
		}
		d.Waiting += span.meanRequests(g.demand.WaitingSeconds, last.WaitingSeconds, waiting)
		if span > 0 && g.demand.Requests >= last.Requests {
			d.Arrivals += max(0, float64(g.demand.Requests-last.Requests)-float64(g.demand.Light)+float64(last.Light)) / float64(span)
		}
		c.rejected += max(0, float64(g.demand.Rejected)-float64(last.Rejected))
		c.anyEnded = c.anyEnded || !g.demand.LastEnd.Equal(last.LastEnd)
		d.Open += g.demand.Running + g.demand.Waiting
		d.LastStart = order.Latest(d.LastStart, g.demand.LastStart)
		d.LastEnd = order.Latest(d.LastEnd, g.demand.LastEnd)
		d.LastWake = order.Latest(d.LastWake, g.demand.LastWake)
		for name, p := range g.demand.Pods {
			c.inFlight[name] += p.Running + p.Connections
			if p.Light > 0 {
				c.hasLight[name] = true
			}
		}
	}
}

// addForwardedRequests adds the requests that the gateways sent to the pods with these UIDs.
func (c *demandCollector) addForwardedRequests(uids map[string]bool) {
	if len(uids) == 0 {
		return
	}
	d := &c.demand
	for _, g := range c.gateways {
		last, span := c.lastReading(g)
		for name, p := range g.demand.Pods {
			if !uids[p.UID] {
				continue
			}
			before := last.Pods[name]
			if before.UID != p.UID {
				before = fleet.PodDemand{}
			}
			d.Running += span.meanRequests(p.RunningSeconds, before.RunningSeconds, p.Running)
			if span > 0 && p.Attempts >= before.Attempts {
				d.Rate += float64(p.Attempts-before.Attempts) / float64(span)
			}
			finished := float64(p.Attempts) - float64(before.Attempts) - float64(p.Running-before.Running)
			c.progress.add(podProgress{seconds: max(0, p.RunningSeconds-before.RunningSeconds), finished: max(0, finished), running: float64(p.Running)})
		}
	}
}

// ScrapeError is the error in the warning about a pod whose metrics cannot be read.
type ScrapeError struct{ error }

// addWatchdogLoad adds the load that the watchdogs counted.
func (c *demandCollector) addWatchdogLoad(ctx context.Context, watchdogs []*fleet.Pod, all bool) {
	d := &c.demand
	d.Complete, d.LoadKnown = true, len(watchdogs) == 0
	var grouped [numStrata][]*fleet.Pod
	for _, p := range watchdogs {
		g := stratumOf(p, c.now)
		grouped[g] = append(grouped[g], p)
	}
	all = all || len(watchdogs) <= maxUnsettledPodsWithoutSampling && len(grouped[stratumSettled]) < len(watchdogs)
	var total loadRates
	for _, pods := range grouped {
		picked := pods
		if !all {
			picked = samplePods(pods, c.now)
		}
		d.Complete = d.Complete && len(picked) == len(pods)
		if sum, read := c.readLoadRates(ctx, picked); read > 0 {
			total.add(sum, float64(len(pods))/float64(read))
			d.LoadKnown = true
		}
	}
	if !d.LoadKnown {
		c.useGatewayLoad(watchdogs)
	}
	d.LastEnd = order.Latest(d.LastEnd, c.t.lastEnd)
	service := c.t.service.withProgress(c.progress)
	d.Service = service.duration()
	d.ServiceIsGuess = service.weight < minTimedRequests
	d.Running += total.running
	d.Held += total.held
	d.Queued += total.queued
	d.Rejected += total.rejected * d.Service.Seconds()
	d.Rate += total.started
	d.CPU += total.cpu
	if total.stuckPods >= minFailedPods {
		d.Abandoned = total.abandoned
	}
}

// readLoadRates reads the pods, and returns the load and the number of those that responded.
func (c *demandCollector) readLoadRates(ctx context.Context, picked []*fleet.Pod) (sum loadRates, read int) {
	d := &c.demand
	for _, r := range c.readPodsCached(ctx, picked) {
		if r.err != nil {
			d.UnreadPods++
			if r.pod.State() == fleet.PodStarted {
				c.failedScrape = new(r)
			}
			c.a.warnRateLimited("pod "+c.fn.String(), "cannot read the metrics of a pod; its function is not scaled down until they can be read", ScrapeError{r.err})
			continue
		}
		read++
		if last, known := c.t.pods[r.pod.Info().UID]; known && r.counters.LastStart.Sub(last.LastStart).Abs() < timestampTolerance {
			r.counters.LastStart = last.LastStart
		}
		r.counters.asleep = r.pod.Info().Asleep && r.counters.InFlight+r.counters.Queued+r.counters.Light == 0
		r.counters.starting = r.pod.State() != fleet.PodStarted
		rates := c.ratesSinceLastReading(&r)
		rates.abandoned = r.counters.Abandoned
		if c.isStuckFromStart(&r) {
			rates.stuckPods = 1
		}
		sum.add(rates, 1)
		c.read[r.pod.Info().UID] = r.counters
		name := r.pod.Info().Name
		open := int(math.Ceil(r.counters.InFlight + r.counters.Queued))
		c.inFlight[name] = max(c.inFlight[name], open)
		d.Open += open
		if r.counters.Light > 0 && d.Open == 0 {
			d.Open, d.OpenLight = 1, 1
		}
		d.LastStart = order.Latest(d.LastStart, r.counters.LastStart)
	}
	return sum, read
}

// saveReadings stores the readings, so that the next evaluation can compare with them.
// Pods that were not read keep their previous reading.
func (c *demandCollector) saveReadings() {
	pods := make(map[string]podCounters, len(c.pods))
	for _, p := range c.pods {
		uid := p.Info().UID
		if counters, ok := c.read[uid]; ok {
			pods[uid] = counters
		} else if last, ok := c.t.pods[uid]; ok {
			pods[uid] = last
		}
	}
	c.t.pods = pods
	c.t.service = c.t.service.withProgress(c.progress)
	c.t.starts.observe(c.now, c.pods, c.fn.Memory.WaitingReason != "")
	c.t.gateways = nil
	if len(c.gateways) > 0 {
		c.t.gateways = make(map[string]gatewayReading, len(c.gateways))
		for _, g := range c.gateways {
			c.t.gateways[g.gateway] = gatewayReading{g.now, *g.demand}
		}
	}
}

// loadRates is the load of pods between two readings. running, held and queued are mean
// numbers of requests, cpu is mean milli-CPU, rejected and started are requests
// per second. abandoned and stuckPods are present numbers; see isStuckFromStart.
type loadRates struct{ running, held, queued, rejected, started, cpu, abandoned, stuckPods float64 }

// add adds s, multiplied by scale.
func (r *loadRates) add(s loadRates, scale float64) {
	r.running += s.running * scale
	r.held += s.held * scale
	r.queued += s.queued * scale
	r.rejected += s.rejected * scale
	r.started += s.started * scale
	r.cpu += s.cpu * scale
	r.abandoned += s.abandoned * scale
	r.stuckPods += s.stuckPods * scale
}

// ratesSinceLastReading compares a reading with the previous one. If there is none, or if the
// counters went back, it returns ratesForFirstReading. It sets r.counters.unclaimed and r.counters.restart.
func (c *demandCollector) ratesSinceLastReading(r *podReading) loadRates {
	uid, name := r.pod.Info().UID, r.pod.Info().Name
	last, known := c.t.pods[uid]
	now := r.counters.Counters
	span := now.At.Sub(last.At).Seconds()
	if !known || now.InFlightSeconds < last.InFlightSeconds || now.Requests < last.Requests || now.Rejected < last.Rejected {
		return c.ratesForFirstReading(now)
	}
	c.anyEnded = c.anyEnded || now.Requests > last.Requests
	rejected := now.Rejected - last.Rejected
	finished := max(0, now.Requests-last.Requests-rejected)
	if finished > 0 || now.LightEnded > last.LightEnded {
		c.t.lastEnd = order.Latest(c.t.lastEnd, now.At)
	}
	restart, restarted := last.restart.withReading(last.Counters, now, finished)
	r.counters.restart = restart
	if !restarted {
		c.progress.add(podProgress{seconds: now.InFlightSeconds - last.InFlightSeconds, finished: finished, running: now.InFlight})
	}
	// The gateways' reports are older than the reading, so a rejection counts only once
	// they have not claimed it in a later tick. Those of a pod that the last evaluation
	// skipped count at once, because they belong to this longer span.
	unclaimed := max(0, last.unclaimed+rejected-c.rejectedFromGateways(name, uid))
	r.counters.unclaimed = unclaimed
	if span < minMeanSpanSeconds || last.asleep {
		present := loadRates{running: now.InFlight, held: now.Held, queued: now.Queued}
		if restarted {
			return restart.capLoad(present, 0)
		}
		return present
	}
	var notRetried float64
	if skipped := last.At.Before(c.t.state.EvaluatedAt()); skipped || len(c.gateways) == 0 {
		notRetried = unclaimed
	} else if !c.triggered {
		notRetried = max(0, unclaimed-rejected)
	}
	r.counters.unclaimed -= notRetried
	c.rejected += notRetried
	measured := loadRates{
		running:  (now.InFlightSeconds - last.InFlightSeconds) / span,
		held:     meanWaitingForMemory(last.Counters, now),
		queued:   max(0, now.QueuedSeconds-last.QueuedSeconds) / span,
		rejected: notRetried / span,
		started:  max(0, finished+now.InFlight-last.InFlight) / span,
		cpu:      max(0, now.CPUSeconds-last.CPUSeconds) / span * 1000,
	}
	if last.starting || r.counters.starting { // each further pod would need as much for its own start
		measured.cpu = 0
	}
	if slots := r.pod.Status().MaxInflight; slots > 0 { // span has the delays of two responses, so a full pod may seem overfull
		measured.running = min(measured.running, max(float64(slots), last.InFlight, now.InFlight))
	}
	if restarted {
		return restart.capLoad(measured, c.t.service.duration())
	}
	r.counters.restart.usual = measured
	return measured
}

// ratesForFirstReading returns the present numbers of requests, but no more than the pod's totals allow as means since
// the last evaluation. Until a new pod got its requests, they were counted at a gateway or in other pods.
func (c *demandCollector) ratesForFirstReading(now scrape.Counters) loadRates {
	span := c.now.Sub(c.t.state.EvaluatedAt()).Seconds()
	if c.t.state.EvaluatedAt().IsZero() || span < minMeanSpanSeconds {
		return loadRates{running: now.InFlight, held: now.Held, queued: now.Queued}
	}
	running := min(now.InFlight, now.InFlightSeconds/span)
	return loadRates{running: running, held: running * now.Held / max(1, now.InFlight), queued: min(now.Queued, now.QueuedSeconds/span)}
}

// rejectedFromGateways is how many requests of weir's gateways the pod rejected
// since the last evaluation. The gateways retry them or let them wait, and count
// them there.
func (c *demandCollector) rejectedFromGateways(name, uid string) (n float64) {
	for _, g := range c.gateways {
		p, ok := g.demand.Pods[name]
		if !ok || p.UID != uid {
			continue
		}
		before := c.t.gateways[g.gateway].demand.Pods[name]
		if before.UID != uid || before.Rejected > p.Rejected {
			before.Rejected = 0
		}
		n += float64(p.Rejected - before.Rejected)
	}
	return n
}

// podCounters are a pod's Counters, with what the collector passes on to the next reading.
type podCounters struct {
	scrape.Counters
	restart restartLoadFilter
	asleep  bool // the pod slept, and had no requests
	// starting: the pod did not serve.
	starting bool
	// unclaimed is how many of Rejected do not count yet, because a gateway may still report them.
	unclaimed float64
}

// podReading is one pod's counters, or the error of reading them.
type podReading struct {
	pod      *fleet.Pod
	counters podCounters
	err      error
}

// readPodsCached returns the readings of the pods. It reads only those that were not read in
// this evaluation yet, and a pod that sleeps only once, until it gets a request.
func (c *demandCollector) readPodsCached(ctx context.Context, pods []*fleet.Pod) []podReading {
	if c.read == nil {
		c.read = make(map[string]podCounters, min(len(c.pods), maxSampleSize))
	}
	var done []podReading
	var missing []*fleet.Pod
	for _, p := range pods {
		if counters, ok := c.read[p.Info().UID]; ok {
			done = append(done, podReading{pod: p, counters: counters})
		} else if last := c.t.pods[p.Info().UID]; last.asleep && p.Info().Asleep && c.inFlight[p.Info().Name] == 0 && !c.hasLight[p.Info().Name] {
			done = append(done, podReading{pod: p, counters: last})
		} else {
			missing = append(missing, p)
		}
	}
	if len(missing) == 0 {
		return done
	}
	return append(done, c.a.readPods(ctx, missing)...)
}

// maxConcurrentScrapes limits how many pods of one function are read concurrently. A reduction must read all within maxReductionAge.
const maxConcurrentScrapes = 64

func (a *Autoscaler) readPods(ctx context.Context, pods []*fleet.Pod) []podReading {
	readings := make([]podReading, len(pods))
	if len(pods) == 1 {
		readings[0].pod = pods[0]
		readings[0].counters.Counters, readings[0].err = a.cfg.Counters.Read(ctx, pods[0])
		return readings
	}
	var all errgroup.Group
	all.SetLimit(maxConcurrentScrapes)
	for i, p := range pods {
		all.Go(func() error {
			readings[i].pod = p
			readings[i].counters.Counters, readings[i].err = a.cfg.Counters.Read(ctx, p)
			return nil
		})
	}
	_ = all.Wait() // each error is kept with its result
	return readings
}
