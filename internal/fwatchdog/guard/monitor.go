package guard

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/host/resource"
)

// resourceMonitor compares one resource with its threshold. It is used by one goroutine.
type resourceMonitor struct {
	kind       ResourceKind
	name       string // for the log
	threshold  resource.Threshold
	isDefault  bool // the user has not set the threshold
	free       bool // the threshold applies to the free amount, not to the used amount
	single     bool // one request may run while the guard is tripped, as for memory
	source     resource.Source
	perWaiter  float64 // what is reserved for a waiting request
	perRequest float64 // what is reserved for a running request; 0 if the estimator measures it
	// freedByRestart means that the handler may leak the resource, and that only its end frees it then.
	freedByRestart bool
	baseline       idleBaseline
	neighbors      sharedCgroupMemory

	// Results of the last sample.
	samples   []resource.Sample
	known     bool    // a sample could be taken
	idle      bool    // no request ran before or after it was taken
	raised    float64 // highest share of a limit to which the threshold is raised, or 0
	capped    bool    // maxReserve has replaced the threshold
	usage     float64 // highest share of a limit
	used      float64 // of the first sample
	growth    float64 // of used since the previous sample
	remaining float64 // amount below the nearest threshold; negative above it
	cleared   bool    // usage is far enough from all thresholds for the guard to clear

	tripped time.Time // zero if the guard has not tripped
	// remainingWhenIdle is the value of remaining in the last sample without requests before the guard tripped, or 0.
	remainingWhenIdle float64
	shortSince        time.Time // see Shortage
	leak              leakDetector

	// State of the log.
	tripLogged    time.Time // last message about a trip
	suppressed    bool      // the current trip is not logged
	singleLogged  bool      // "one request at a time" was logged
	failureLogged bool      // a failure to read was logged
}

// A tripped guard clears after minTripTime at the earliest, when usage has
// fallen to recoveryUsedFactor of the threshold or free space has risen to recoveryFreeFactor of
// it. This prevents it from switching back and forth. A handler that idles above
// that level never gets there: see isBackAtBaseline.
const (
	recoveryUsedFactor = 8.0 / 9
	recoveryFreeFactor = 9.0 / 8
	minTripTime        = time.Second
)

// logInterval is the shortest interval between messages about trips.
const logInterval = 10 * time.Second

// takeSample takes a sample. It returns false if that is not possible. The resource then
// does not limit requests.
func (m *resourceMonitor) takeSample(load requestLoad, g *Guard) (sampled bool) {
	var err error
	m.samples, err = m.source.Read(m.samples[:0])
	after := g.Gate.currentLoad()
	m.idle = load.running == 0 && after.running == 0 && after.finished == load.finished
	if err == nil {
		var lasting uint64
		if m.kind == Memory {
			lasting = uint64(load.lastingWork.Bytes)
		}
		m.baseline.update(m.samples, load, m.idle, lasting)
	}
	known := err == nil && m.compareWithThreshold()
	switch {
	case known && m.failureLogged:
		m.failureLogged = false
		g.log("%s can be read again", m.name)
	case err != nil && !errors.Is(err, resource.ErrNoData) && !m.failureLogged:
		m.failureLogged = true
		g.log("%s cannot be read, not limiting requests by it: %v", m.name, err)
	}
	if !known {
		m.tripped, m.known = time.Time{}, false
		m.shortSince = time.Time{}
		m.leak = leakDetector{}
	}
	return known
}

// relevantSamples are the samples that the threshold applies to. An absolute threshold
// applies to our own cgroup, not to those above it.
func (m *resourceMonitor) relevantSamples() []resource.Sample {
	if m.threshold.Absolute() {
		return m.samples[:min(1, len(m.samples))]
	}
	return m.samples
}

// maxReserve returns the most that the threshold keeps free. Descriptors and processes need no such bound, because their
// limits do not say what the machine can bear, and only a leak comes near a large one.
func (m *resourceMonitor) maxReserve() float64 {
	switch {
	case !m.isDefault:
	case m.kind == Memory:
		return resource.MaxMemoryReserve
	case m.countsBytes():
		return resource.MaxDiskReserve
	case m.kind == Disk:
		return resource.MaxInodeReserve
	}
	return math.Inf(1)
}

func (m *resourceMonitor) countsBytes() bool {
	if m.kind == Disk {
		return m.name != "inodes"
	}
	return m.kind == Memory
}

// compareWithThreshold compares the samples with the threshold. It returns false if there is
// no sample for which both a limit and a threshold are known.
func (m *resourceMonitor) compareWithThreshold() (known bool) {
	usage, remaining, cleared := 0.0, math.Inf(1), true
	m.raised = 0
	m.capped = false
	maxReserve := m.maxReserve()
	for i, s := range m.relevantSamples() {
		used, limit := float64(s.Used), float64(s.Limit)
		if s.Limit > 0 {
			usage = max(usage, used/limit)
		}
		if m.free {
			if s.Limit == 0 {
				continue
			}
			free := limit - used
			threshold := min(float64(resource.MinFree(m.threshold, s.Limit)), maxReserve)
			m.capped = m.capped || threshold == maxReserve
			remaining = min(remaining, free-threshold)
			cleared = cleared && free >= recoveryFreeFactor*threshold
		} else {
			n, ok := resource.MaxUsed(m.threshold, s.Limit)
			if !ok {
				continue
			}
			usual := max(float64(n), limit-maxReserve)
			m.capped = m.capped || usual > float64(n)
			threshold := m.baseline.raiseThreshold(usual, i, limit, maxReserve)
			if threshold > usual {
				m.raised = max(m.raised, threshold/limit)
			}
			remaining = min(remaining, threshold-used)
			cleared = cleared && used <= max(recoveryUsedFactor*threshold, threshold-maxReserve)
		}
		known = true
	}
	if !known {
		return false
	}
	used := float64(m.samples[0].Used)
	m.growth = used - m.used
	if !m.known {
		m.growth = 0
	}
	m.used, m.usage, m.remaining, m.cleared, m.known = used, usage, remaining, cleared, true
	return true
}

// exceeded reports whether usage has reached the threshold, or free space is
// below it.
func (m *resourceMonitor) exceeded() bool {
	if m.free {
		return m.remaining < 0
	}
	return m.remaining <= 0
}

// isBackAtBaseline reports whether usage is below the threshold while no request runs, or
// nearer to its last level without requests than to the threshold.
func (m *resourceMonitor) isBackAtBaseline() bool {
	isNearIdleLevel := m.remainingWhenIdle > 0 && m.remaining > m.remainingWhenIdle/2
	return !m.exceeded() && (m.idle || isNearIdleLevel)
}

// updateTrip trips or clears the guard.
func (m *resourceMonitor) updateTrip(now time.Time, g *Guard) {
	switch {
	case m.tripped.IsZero() && m.exceeded():
		m.tripped = now
		m.suppressed = !m.tripLogged.IsZero() && now.Sub(m.tripLogged) < logInterval
		if !m.suppressed {
			m.tripLogged = now
			g.log("%s: %s, threshold %s: delaying or rejecting requests", m.name, m.describe(), m.describeThreshold())
		}
	case !m.tripped.IsZero() && (m.cleared || m.isBackAtBaseline()) && now.Sub(m.tripped) >= minTripTime:
		if !m.suppressed {
			g.log("%s: %s, threshold %s: accepting requests again after %s", m.name, m.describe(), m.describeThreshold(), now.Sub(m.tripped).Round(time.Millisecond))
		}
		m.tripped = time.Time{}
	}
	if m.idle && m.tripped.IsZero() {
		m.remainingWhenIdle = m.remaining
	}
	if m.kind == Memory && m.idle && m.exceeded() && !m.singleLogged && !m.isStarvedBy(g.work.use) {
		m.singleLogged = true
		g.log("memory: %s without any running request, threshold %s: accepting one request at a time", m.describe(), m.describeThreshold())
	}
}

// allowedCapacity returns what the last sample allows. o is the load right before it.
func (m *resourceMonitor) allowedCapacity(o requestLoad, now time.Time) capacity {
	a := allowAll
	a.resource = m.kind
	if m.perRequest > 0 {
		a.running = floorCount(float64(o.running) + m.remaining/m.perRequest)
	}
	if free, _ := resource.NearestLimit(m.samples); m.perWaiter > 0 {
		if m.kind == FileDescriptors { // the descriptors above the threshold are reserved for probes
			free = int64(m.remaining)
		}
		a.waiting = floorCount(float64(o.waiting) + float64(free)/m.perWaiter)
	}
	if !m.holdsRequestsBack() {
		return a
	}
	a.running, a.tripped = 0, m.tripped
	switch {
	case m.isStarvedBy(o.lastingWork):
		a.closed = true
	case m.kind == Memory || m.single: // single requests still run: an idle handler would not collect its garbage
	case m.kind == Disk && m.isDefault:
		a.diskFull = true
	case m.leak.leaked:
		a.leaked = true
	default:
		a.usedUp = !m.isDefault || m.isExhausted()
		a.nearlyOut = !a.usedUp
	}
	// Above a default threshold, requests wait as long as others keep starting or ending. They are rejected once that
	// stalls.
	stalled := (o.running > 0 || a.closed) && min(now.Sub(m.tripped), now.Sub(o.lastStart), now.Sub(o.lastEnd)) > smallRequestSettleTime
	a.rejects = !m.isDefault || m.single || a.usedUp || stalled
	return a
}

// reachesThresholdWithin reports whether usage grows above its threshold, or would reach it within d when it continues to
// grow as in the elapsed time.
func (m *resourceMonitor) reachesThresholdWithin(elapsed, d time.Duration) bool {
	return m.growth > 0 && (m.remaining > 0 || !m.idle) && elapsed > 0 && m.growth/elapsed.Seconds()*d.Seconds() > m.remaining
}

func (m *resourceMonitor) describeThreshold() string {
	switch {
	case m.raised > 0:
		return fmt.Sprintf("%.1f%% (raised from %s for what the handler holds without requests)", 100*m.raised, m.threshold)
	case !m.capped:
		return m.threshold.String()
	case m.free:
		return m.formatAmount(uint64(m.maxReserve()))
	}
	return "all but " + m.formatAmount(uint64(m.maxReserve()))
}

func (m *resourceMonitor) formatAmount(n uint64) string {
	if m.countsBytes() {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprint(n)
}

// describe returns the sample with the highest usage as text for the log.
func (m *resourceMonitor) describe() string {
	highest := m.samples[0]
	for _, s := range m.relevantSamples() {
		if s.Limit > 0 && (highest.Limit == 0 || s.UsedFraction() > highest.UsedFraction()) {
			highest = s
		}
	}
	amount := m.formatAmount
	if m.free {
		return fmt.Sprintf("%s of %s free", amount(highest.Limit-min(highest.Limit, highest.Used)), amount(highest.Limit))
	}
	if highest.Limit == 0 {
		return amount(highest.Used) + " used"
	}
	return fmt.Sprintf("%s of %s used", amount(highest.Used), amount(highest.Limit))
}

// fillReading adds the last sample to r, if the need of this resource is estimated.
func (m *resourceMonitor) fillReading(r *usageReading) {
	if i := slices.Index(estimatedResources[:], m.kind); i >= 0 {
		r.used[i], r.remaining[i] = m.neighbors.ownUsage(m.used, m.remaining), m.remaining
	}
	if m.kind == Memory {
		_, limit := resource.NearestLimit(m.samples)
		r.memoryLimit = float64(limit)
		if m.threshold.Absolute() {
			r.memoryLimit = m.used + m.remaining
		}
	}
}
