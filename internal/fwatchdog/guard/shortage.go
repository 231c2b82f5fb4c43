package guard

import "time"

// Waiting relieves a shortage only if something frees the resource. Descriptors and processes that have leaked are freed
// only by the end of the handler, and a handler that gets no requests never crashes. So once they have stayed used up
// for leakDelay, the guard stops protecting the handler from that crash: see Gate.isUsedUp.

// leakDelay gives timers and pools the time to close what requests have left open. With the kubelet's default of one probe
// in ten seconds, the pod gets requests again within twenty.
const leakDelay = 10 * time.Second

// leakDetector tells a leak from a resource that running requests use, or that is about to be freed.
type leakDetector struct {
	since  time.Time // the first sample in which the resource was used up without a running request, or zero
	leaked bool
}

// update takes a sample. A leak ends only when the resource is no longer used up.
func (d *leakDetector) update(now time.Time, usedUp, idle bool) {
	switch {
	case !usedUp:
		*d = leakDetector{}
	case !idle:
	case d.since.IsZero():
		d.since = now
	case now.Sub(d.since) >= leakDelay:
		d.leaked = true
	}
}

// A Shortage is a resource whose threshold holds requests back.
type Shortage struct {
	Kind  ResourceKind
	Since time.Time
	// Unexplained means that descriptors of the handler, or processes, are above their threshold although no request
	// runs, and that open streams do not account for that.
	Unexplained bool
}

// Shortages returns the shortages of the last sample. A kind can occur more than once.
func (g *Guard) Shortages() (all []Shortage) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.samplers {
		for _, status := range s.statuses {
			if !status.shortage.Since.IsZero() {
				all = append(all, status.shortage)
			}
		}
	}
	return all
}

// updateShortage follows updateTrip. It returns the zero Shortage if there is none.
func (m *resourceMonitor) updateShortage(now time.Time, load requestLoad, g *Guard) Shortage {
	known := m.leak.leaked
	m.leak.update(now, m.isDefault && m.isExhausted(), m.idle)
	if m.leak.leaked && !known {
		g.log("%s: %s for %s without any running request: accepting one request at a time while they succeed. "+
			"If the handler leaks them, set handler_max_requests; otherwise raise the limit", m.name, m.describe(), leakDelay)
	}
	if !m.holdsRequestsBack() {
		m.shortSince = time.Time{}
		return Shortage{}
	}
	if m.shortSince.IsZero() {
		m.shortSince = now
	}
	// A stream takes about as many threads as descriptors.
	exceededWithoutStreams := m.remaining+float64(load.streams*handlerDescriptorsPerRequest) <= 0
	return Shortage{Kind: m.kind, Since: m.shortSince, Unexplained: m.freedByRestart && m.idle && exceededWithoutStreams}
}

// holdsRequestsBack reports whether the guard has tripped, and still matters. Garbage often takes memory above a default
// threshold. Once it has been collected, the estimator is enough protection, even if the guard has not cleared yet.
func (m *resourceMonitor) holdsRequestsBack() bool {
	collected := m.kind == Memory && m.isDefault && !m.exceeded()
	return !m.tripped.IsZero() && !collected
}

// exhaustedFraction is the share of descriptors or processes above which even a single request will probably fail.
const exhaustedFraction = 0.98

// isExhausted reports whether the guard of descriptors or processes has tripped, and almost none are left.
func (m *resourceMonitor) isExhausted() bool {
	counted := m.kind == FileDescriptors || m.kind == Processes
	return counted && !m.tripped.IsZero() && m.usage >= exhaustedFraction
}
