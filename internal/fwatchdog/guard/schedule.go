package guard

import (
	"context"
	"math/rand/v2"
	"runtime"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/resource"
)

// A sample costs more CPU time than a small request, so samples are frequent only while requests run or are
// rejected. Otherwise, whoever needs a result requests one: see NeedsSample and LoadChanged.

// Intervals between samples.
const (
	// minInterval applies while requests wait, and others have just started or ended.
	minInterval = 10 * time.Millisecond
	// urgentInterval applies if usage would reach its threshold within
	// urgentHorizonIntervals busyIntervals when it continues to grow at the same rate, or if it grows while requests wait.
	urgentInterval         = 25 * time.Millisecond
	urgentHorizonIntervals = 4
	// busyInterval applies while requests run that may reach a threshold, or that others wait for.
	busyInterval = 100 * time.Millisecond
	// busyInterval also applies for a second after a sample predicts that usage will reach its threshold within
	// nearThresholdHorizon.
	nearThresholdHorizon = 2 * steadyInterval
	// maxSampleAge is how long a sample is current. It applies while only small requests run, while a guard is
	// tripped, and after manyRequestsThreshold have ended between two samples.
	maxSampleAge          = 200 * time.Millisecond
	manyRequestsThreshold = 20
	// steadyInterval applies when requests have ended before each of the last minSteadySamples.
	steadyInterval   = time.Second
	minSteadySamples = 5
	// idleInterval applies otherwise. These samples only serve the log.
	idleInterval = 10 * time.Second
)

// diskSampleTimeout limits the wait for a sample of the disk. A network file system may not respond.
const diskSampleTimeout = 10 * time.Millisecond

// samplingSchedule is the state of Run.
type samplingSchedule struct {
	last     time.Time     // of the last sample; written under Guard.mu
	finished uint64        // requests until then
	steady   int           // number of samples in a row before which requests have ended
	disk     chan struct{} // has a value while the disk is being sampled
}

// Run samples until ctx ends. It takes the first samples immediately.
func (g *Guard) Run(ctx context.Context) {
	if runtime.GOOS != "linux" {
		g.log("file descriptors and processes do not limit requests: %s does not have /proc and cgroups", runtime.GOOS)
	}
	defer g.interval.Store(0) // nobody must wait for another sample
	g.disk = make(chan struct{}, 1)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for requested := true; ; {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			if !requested && g.interval.Load() == int64(idleInterval) && g.isHandlerAsleep(g.Gate.currentLoad()) {
				timer.Reset(idleInterval)
				continue
			}
		case <-g.sampleNow:
			requested = true
			if wait := minInterval - time.Since(g.last); wait > 0 {
				timer.Reset(wait)
				continue
			}
		}
		requested = false
		now, load := time.Now(), g.Gate.currentLoad()
		g.sampleAll(now)
		timer.Reset(g.planNextSample(now, load))
		g.LoadChanged() // a request may have started meanwhile
	}
}

// isHandlerAsleep reports whether the handler sleeps, and no request is about to wake it.
func (g *Guard) isHandlerAsleep(load requestLoad) bool {
	return load.openRequests()+load.waiting == 0 && g.Asleep != nil && g.Asleep()
}

// sampleAll samples the processes, and the disk unless its last sample still hangs.
func (g *Guard) sampleAll(now time.Time) {
	processes, disk := g.samplers[0], g.samplers[1]
	select {
	case g.disk <- struct{}{}:
	default:
		processes.sample(now)
		return
	}
	if !disk.mayHang() { // another goroutine would cost more than the sample
		processes.sample(now)
		disk.sample(now)
		<-g.disk
		return
	}
	done := make(chan struct{})
	go func() { disk.sample(now); <-g.disk; close(done) }()
	processes.sample(now)
	select {
	case <-done:
	case <-time.After(diskSampleTimeout):
	}
}

// mayHang reports whether a sample of the disk may take long. No sample may run during the call.
func (s *sampler) mayHang() bool {
	return slices.ContainsFunc(s.monitors, func(m *resourceMonitor) bool { return !resource.IsLocalDisk(m.source) })
}

// planNextSample returns the interval after a sample that began at now with load, and wakes those who wait for it.
func (g *Guard) planNextSample(now time.Time, load requestLoad) (interval time.Duration) {
	_, _, tripped := g.Tripped()
	g.mu.Lock()
	defer g.mu.Unlock()
	ended := load.finished - g.finished
	g.steady++
	if ended == 0 && load.openRequests() == 0 {
		g.steady = 0
	}
	switch {
	case g.isHandlerAsleep(load):
		interval = idleInterval
	case load.waiting > 0 && min(now.Sub(load.lastStart), now.Sub(load.lastEnd)) < maxSampleAge:
		interval = minInterval
	case g.samplers[0].urgent || g.samplers[1].urgent:
		interval = urgentInterval
	case now.Sub(g.neared) < steadyInterval,
		load.openRequests() > 0 && (tripped || load.waiting > 0 || g.Gate.anyRoute(g.Gate.estimate.needsFrequentSampling)):
		interval = busyInterval
	case load.openRequests() > 0 || tripped || ended >= manyRequestsThreshold || load.waiting > 0 || g.Gate.anyRoute(g.Gate.estimate.isReleasingMemory):
		interval = maxSampleAge
	case g.steady >= minSteadySamples:
		interval = steadyInterval
	default:
		interval = idleInterval
	}
	g.last, g.finished, g.alarmed = now, load.finished, false
	g.interval.Store(int64(interval))
	if g.updated != nil {
		close(g.updated)
		g.updated = nil
	}
	return interval
}

// NeedsSample reports whether the caller should use WaitForSample before it reads any result. toAdmit means that it
// wants to start a request. Under steady traffic, one that would run alone does not have to wait.
func (g *Guard) NeedsSample(now time.Time, toAdmit bool) bool {
	interval := time.Duration(g.interval.Load())
	if toAdmit && interval > 0 && (g.nearlyOut.Load() || g.work.grows.Load()) {
		return true
	}
	hasLastingWork := g.work.reported.Load() || g.work.found.Load()
	if interval <= maxSampleAge || toAdmit && interval == steadyInterval && g.Gate.currentLoad().openRequests() == 0 && !hasLastingWork {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return now.Sub(g.last) > maxSampleAge
}

// LoadChanged must be called after a request has started or ended. While samples are rare, short requests would never be
// measured, so it sets an alarm for a sample while any run. The delay is random, which gives a request the same chance of
// being sampled as with one sample every maxSampleAge.
func (g *Guard) LoadChanged() {
	if time.Duration(g.interval.Load()) <= maxSampleAge {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch running := g.Gate.currentLoad().openRequests() > 0; {
	case running && !g.alarmed:
		g.alarmed = true
		g.SetAlarm(1 + rand.N(maxSampleAge))
	case !running && g.alarmed:
		g.alarmed = false
		g.SetAlarm(0)
	}
}

// RequestSample makes Run take a sample soon.
func (g *Guard) RequestSample() {
	select {
	case g.sampleNow <- struct{}{}:
	default: // a sample is already requested
	}
}

// NextSample returns a channel that is closed after the next sample.
func (g *Guard) NextSample() (sampled <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.updated == nil {
		g.updated = make(chan struct{})
	}
	return g.updated
}

// WaitForSample requests a new sample and waits until the Gate reflects it.
// It returns the cause if ctx ends first.
func (g *Guard) WaitForSample(ctx context.Context) error {
	updated := g.NextSample()
	g.RequestSample()
	select {
	case <-updated:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sampleTimeout limits the wait for a sample, which takes less than a millisecond unless the container has used up its CPU quota.
const sampleTimeout = time.Second

// SampleNow waits for a new sample.
func (g *Guard) SampleNow() {
	ctx, cancel := context.WithTimeout(context.Background(), sampleTimeout)
	defer cancel()
	_ = g.WaitForSample(ctx)
}

// SampleIfStale waits for a new sample unless the last one is current.
func (g *Guard) SampleIfStale() {
	if g.NeedsSample(time.Now(), false) {
		g.SampleNow()
	}
}
