package measure

import (
	"context"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/weir-run/weir/internal/base/order"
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

// addWatchdogLoad adds the load that the watchdogs counted.
func (c *reading) addWatchdogLoad(ctx context.Context, watchdogs []*fleet.Pod, all bool) {
	d := &c.Demand
	d.Complete, d.LoadKnown = true, len(watchdogs) == 0
	var grouped [numStrata][]*fleet.Pod
	for _, p := range watchdogs {
		g := stratumOf(p, c.Now)
		grouped[g] = append(grouped[g], p)
	}
	all = all || len(watchdogs) <= maxUnsettledPodsWithoutSampling && len(grouped[stratumSettled]) < len(watchdogs)
	var total loadRates
	for _, pods := range grouped {
		picked := pods
		if !all {
			picked = samplePods(pods, c.Now)
		}
		d.Complete = d.Complete && len(picked) == len(pods)
		if sum, read := c.sumLoadRates(c.readPodsCached(ctx, picked)); read > 0 {
			total.add(sum, float64(len(pods))/float64(read))
			d.LoadKnown = true
		}
	}
	if !d.LoadKnown {
		c.useGatewayLoad(watchdogs)
	}
	d.LastEnd = order.Latest(d.LastEnd, c.next.lastEnd)
	service := c.last.service.withProgress(c.progress)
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

// sumLoadRates returns the load and the number of the pods that have responded.
func (c *reading) sumLoadRates(readings []podReading) (sum loadRates, read int) {
	d := &c.Demand
	for _, r := range readings {
		if r.err != nil {
			d.UnreadPods++
			if r.pod.State() == fleet.PodStarted {
				c.failedScrape = new(r)
			}
			c.ReadErr = r.err
			continue
		}
		read++
		if r.counters.Outdated {
			c.OutdatedPod = r.pod.Info().Name
		}
		if last, known := c.last.pods[r.pod.Info().UID]; known && r.counters.LastStart.Sub(last.LastStart).Abs() < timestampTolerance {
			r.counters.LastStart = last.LastStart
		}
		r.counters.Asleep = r.pod.Info().Asleep && r.counters.InFlight+r.counters.Queued+r.counters.Light == 0
		r.counters.starting = r.pod.State() != fleet.PodStarted
		rates := c.ratesSinceLastReading(&r)
		rates.abandoned = r.counters.Abandoned
		if c.isStuckFromStart(&r) {
			rates.stuckPods = 1
		}
		sum.add(rates, 1)
		c.Counters[r.pod.Info().UID] = r.counters
		name := r.pod.Info().Name
		open := int(math.Ceil(r.counters.InFlight + r.counters.Queued))
		c.Requests[name] = max(c.Requests[name], open)
		d.Open += open
		if r.counters.Light > 0 && d.Open == 0 {
			d.Open, d.OpenLight = 1, 1
		}
		d.LastStart = order.Latest(d.LastStart, r.counters.LastStart)
	}
	return sum, read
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
func (c *reading) ratesSinceLastReading(r *podReading) loadRates {
	uid, name := r.pod.Info().UID, r.pod.Info().Name
	last, known := c.last.pods[uid]
	now := r.counters.Counters
	span := now.At.Sub(last.At).Seconds()
	if !known || now.InFlightSeconds < last.InFlightSeconds || now.Requests < last.Requests || now.Rejected < last.Rejected {
		return c.ratesForFirstReading(now)
	}
	c.anyEnded = c.anyEnded || now.Requests > last.Requests
	rejected := now.Rejected - last.Rejected
	finished := max(0, now.Requests-last.Requests-rejected)
	if finished > 0 || now.LightEnded > last.LightEnded {
		c.next.lastEnd = order.Latest(c.next.lastEnd, now.At)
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
	if span < minMeanSpanSeconds || last.Asleep {
		present := loadRates{running: now.InFlight, held: now.Held, queued: now.Queued}
		if restarted {
			return restart.capLoad(present, 0)
		}
		return present
	}
	var notRetried float64
	if skipped := last.At.Before(c.last.at); skipped || len(c.Gateways) == 0 {
		notRetried = unclaimed
	} else if !c.Triggered {
		notRetried = max(0, unclaimed-rejected)
	}
	r.counters.unclaimed -= notRetried
	c.Rejected += notRetried
	measured := loadRates{
		running:  (now.InFlightSeconds - last.InFlightSeconds) / span,
		held:     max(0, now.HeldSeconds-last.HeldSeconds) / span,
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
		return restart.capLoad(measured, c.last.service.duration())
	}
	r.counters.restart.usual = measured
	return measured
}

// ratesForFirstReading returns the present numbers of requests, but no more than the pod's totals allow as means since
// the last evaluation. Until a new pod got its requests, they were counted at a gateway or in other pods.
func (c *reading) ratesForFirstReading(now scrape.Counters) loadRates {
	span := c.Now.Sub(c.last.at).Seconds()
	if c.last.at.IsZero() || span < minMeanSpanSeconds {
		return loadRates{running: now.InFlight, held: now.Held, queued: now.Queued}
	}
	running := min(now.InFlight, now.InFlightSeconds/span)
	return loadRates{running: running, held: running * now.Held / max(1, now.InFlight), queued: min(now.Queued, now.QueuedSeconds/span)}
}

// rejectedFromGateways is how many requests of weir's gateways the pod rejected
// since the last evaluation. The gateways retry them or let them wait, and count
// them there.
func (c *reading) rejectedFromGateways(name, uid string) (n float64) {
	for _, g := range c.Gateways {
		p, ok := g.Demand.Pods[name]
		if !ok || p.UID != uid {
			continue
		}
		before := c.last.gateways[g.Gateway].demand.Pods[name]
		if before.UID != uid || before.Rejected > p.Rejected {
			before.Rejected = 0
		}
		n += float64(p.Rejected - before.Rejected)
	}
	return n
}

// PodCounters are a pod's Counters, with what one reading passes on to the next reading.
type PodCounters struct {
	scrape.Counters
	restart restartLoadFilter
	// Asleep: the pod slept, and had no requests.
	Asleep bool
	// starting: the pod did not serve.
	starting bool
	// unclaimed is how many of Rejected do not count yet, because a gateway may still report them.
	unclaimed float64
}

// podReading is one pod's counters, or the error of reading them.
type podReading struct {
	pod      *fleet.Pod
	counters PodCounters
	err      error
}

// readPodsCached returns the readings of the pods. It reads only those that were not read in
// this evaluation yet, and a pod that sleeps only once, until it gets a request.
func (c *reading) readPodsCached(ctx context.Context, pods []*fleet.Pod) []podReading {
	if c.Counters == nil {
		c.Counters = make(map[string]PodCounters, min(len(c.Pods), maxSampleSize))
	}
	var done []podReading
	var missing []*fleet.Pod
	for _, p := range pods {
		if counters, ok := c.Counters[p.Info().UID]; ok {
			done = append(done, podReading{pod: p, counters: counters})
		} else if last := c.last.pods[p.Info().UID]; last.Asleep && p.Info().Asleep && c.Requests[p.Info().Name] == 0 && !c.hasLight[p.Info().Name] {
			done = append(done, podReading{pod: p, counters: last})
		} else {
			missing = append(missing, p)
		}
	}
	if len(missing) == 0 {
		return done
	}
	return append(done, c.meter.readPods(ctx, missing)...)
}

// maxConcurrentScrapes limits how many pods of one function are read concurrently. A reduction must read all within maxReductionAge.
const maxConcurrentScrapes = 64

func (m *Meter) readPods(ctx context.Context, pods []*fleet.Pod) []podReading {
	readings := make([]podReading, len(pods))
	if len(pods) == 1 {
		readings[0].pod = pods[0]
		readings[0].counters.Counters, readings[0].err = m.Counters.Read(ctx, pods[0])
		return readings
	}
	var all errgroup.Group
	all.SetLimit(maxConcurrentScrapes)
	for i, p := range pods {
		all.Go(func() error {
			readings[i].pod = p
			readings[i].counters.Counters, readings[i].err = m.Counters.Read(ctx, p)
			return nil
		})
	}
	_ = all.Wait() // each error is kept with its result
	return readings
}
