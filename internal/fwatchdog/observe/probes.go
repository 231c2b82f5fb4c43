package observe

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
)

// The model of probe recognition
//
// The kubelet's probes must not keep a pod awake, but a client can have their address, size and period. The
// sidecar knows each probe's kind, port and period from weir, and sees only visits: who connected, when, and with
// how many bytes. A visit counts as activity unless a series explains it.
//
// The safe error is to count a probe: the pod stays awake for longer. To explain a client's visit could stop a pod
// that is in use. So a probe counts until it is learned, and a series in doubt is dropped and learned again.
//
// A series is a visit that recurs with a probe's period, from one peer to one port, with about the same size. It
// explains one visit in each period, and cannot save up a missed one. The real probe always comes, so if a client
// takes its place, the probe is left over and counts instead. Before it counts, reassignSeries checks that two series
// which look alike have not merely taken each other's visits.
//
// learnSeries starts a probe's own series when an unexplained visit repeats one of a period ago, and chance is unlikely.
// Trust is how long the series outlives its visits: each point is half a period past the due time. It starts at
// maxProbeConfidence and gains 1 with each visit. Two kinds of series may consist of somebody else's visits: that of an
// exec probe, which may make no connection and starts with 2, and one whose visits stray far from their due times
// (steady is well below 0). These lose 2 for a late visit, and end at 0. learnSeries also replaces a series that is
// overdue, or unsteady while a precise one exists. recordUnmatchedSample drops all series if one seems to block another.
//
// followups.go adds series for the connections that a probe causes, such as redirects. They are learned from
// what comes right beside the probe's own visits (its beats) and not alone. A follow-up gains 1 for each beat that
// it accompanies, and loses 2 for each that it misses and 3 for a late visit. It explains nothing until it has
// maxProbeConfidence, or earlyFollowUpConfidence in the first beats, and it ends at 0 or with the probe's own series.
//
// Known limit: beside an exec probe that makes no connection, a client in the pod with the same period passes for
// the probe. probes_test.go simulates both errors, and must pass after every change to these rules.

const (
	// maxSampleHistory limits the remembered visits. If they span less than a period, the pod is busy anyway.
	maxSampleHistory = 1024
	// maxProbeDuration limits how long an open connection may pass for a slow probe, whatever its timeout.
	maxProbeDuration = 30 * time.Second
	// maxProbeConfidence is how much regular visits can make up for late or missing ones, each of which costs 2.
	maxProbeConfidence = 8
	// probeSizeTolerance is how much a probe's size varies with TLS or HTTP/2, whose last frames may not arrive.
	probeSizeTolerance = 96
	// maxUnmatchedSamples is the surplus at which all series are learned again.
	maxUnmatchedSamples = 12
)

// requestSample is a connection that has received data and may be a probe, or one exchange on a connection that a
// proxy in the pod keeps open. Its times are on the classifier's clock.
type requestSample struct {
	endpoint
	bytes   uint64
	at, end time.Duration // of the request, and of the last data
	// blur is how much earlier than at it may have been.
	blur  time.Duration
	local bool // it comes from the pod itself
	kept  bool // its connection stays open
	wiped bool // its bytes are unknown

	role  trafficRole
	probe *probe // with roleProbe
}

// trafficRole is what a visit was taken for.
type trafficRole uint8

const (
	roleClient trafficRole = iota
	roleProbe
	roleProbeFollowUp
)

func newRequestSample(s *sockdiag.TCPSocket, t, began time.Duration) requestSample {
	peer := s.Peer.Addr()
	return requestSample{
		endpoint: endpoint{peer, s.Local.Port()}, bytes: s.In, at: began, end: t - min(s.SinceIn, s.SinceOut),
		local: peer.IsLoopback() || peer == s.Local.Addr(), wiped: s.Aborted(),
	}
}

// probeMatcher tells the kubelet's probes from clients, which may have the same address, size and period.
type probeMatcher struct {
	all     []*probe
	history []requestSample // in the order of their arrival
	// surplus counts the unexplained visits that look like a probe's, while another probe has no series.
	surplus int
}

type probe struct {
	contract.ObserverProbe
	period, timeout, delay time.Duration
	// jitter is how early a visit may be, and how late it may be without loss of trust.
	jitter time.Duration

	own        probeSeries
	beats      int // visits since a probe last found its series
	companions []*probeSeries
}

// probeSeries is a visit that recurs with a probe's period.
type probeSeries struct {
	probe *probe
	last  requestSample
	// due is when the next visit is expected, and wasDue when the last one was.
	due, wasDue time.Duration
	// steady is the jitter minus four times the mean deviation of its visits.
	steady time.Duration
	trust  int
	// active: it explains visits. A follow-up must first earn trust.
	active bool
}

// setProbes replaces the probes. Those that stay the same keep what they have learned.
func (ps *probeMatcher) setProbes(all []contract.ObserverProbe) {
	old := ps.all
	ps.all = nil
	for _, spec := range all {
		if i := slices.IndexFunc(old, func(p *probe) bool { return p.ObserverProbe == spec }); i >= 0 {
			ps.all = append(ps.all, old[i])
			old = slices.Delete(old, i, i+1)
			continue
		}
		p := &probe{
			ObserverProbe: spec, period: time.Duration(min(spec.PeriodSeconds, 1<<24)) * time.Second, // a few of them must not overflow
			timeout: min(time.Duration(max(1, spec.TimeoutSeconds))*time.Second, maxProbeDuration), delay: time.Duration(spec.DelaySeconds) * time.Second,
		}
		p.jitter = min(p.period/100*45, 2*time.Second)
		ps.all = append(ps.all, p)
	}
}

// sizeTolerance returns by how many bytes two visits of one series may differ.
func (p *probe) sizeTolerance(a, b *requestSample) uint64 {
	if a.kept || b.kept || max(a.bytes, b.bytes) > probeSizeTolerance+32 && (p.Kind != contract.ProbeHTTP || a.local) {
		return probeSizeTolerance
	}
	return 1 // the FIN
}

func (p *probe) isSimilar(a, b *requestSample) bool {
	return a.endpoint == b.endpoint && (a.wiped || b.wiped || max(a.bytes, b.bytes)-min(a.bytes, b.bytes) <= p.sizeTolerance(a, b))
}

// recordEmptyConnection takes a connection that is known to have had no data. While the TCP probes of its port may end like
// that, they explain nothing: a client could take their place.
func (ps *probeMatcher) recordEmptyConnection(port uint16, t time.Duration) {
	for _, p := range ps.all {
		if p.Kind == contract.ProbeTCP && p.Port == port {
			p.own, p.companions, p.delay = probeSeries{}, nil, max(p.delay, t+2*p.period)
		}
	}
}

// expectsProbeAt reports whether the series has not yet had its visit for the period of t, and has not ended.
func (s *probeSeries) expectsProbeAt(t time.Duration) bool {
	return s.active && t >= s.due-s.earlyTolerance() && t < s.due+time.Duration(s.trust)*s.probe.period/2
}

// earlyTolerance returns how early a visit may be. It is less for a steady series: several that look alike could
// otherwise make room for a client, if each moved up to the place of the one before.
func (s *probeSeries) earlyTolerance() time.Duration {
	return s.probe.jitter - min(max(0, s.steady), s.probe.jitter/2)
}

// mismatchScore ranks the free series for a visit. Follow-ups of rare probes come last, so that one which was learned
// from another probe's visits stays unused, and ends.
func (s *probeSeries) mismatchScore(t time.Duration) time.Duration {
	if s == &s.probe.own {
		return (t - s.due).Abs()
	}
	return (t - s.due).Abs() + min(s.probe.period/8, 2*s.probe.jitter)
}

// recordMatch moves the series on by one period. The kubelet's ticker keeps its beat after a late probe, so the
// series follows a delay slowly. But it never saves up a whole period, in which a client could hide.
func (s *probeSeries) recordMatch(v requestSample) {
	p := s.probe
	s.wasDue, s.steady = s.due, s.steady+(p.jitter-min(4*(v.at-s.due).Abs(), 2*p.jitter)-s.steady)/8
	s.due = max(s.due+(v.at-s.due)/8, v.at-p.period/100*45) + p.period
	s.last = v
}

func (ps *probeMatcher) eachSeries(yield func(*probeSeries) bool) {
	for _, p := range ps.all {
		if !yield(&p.own) {
			return
		}
		for _, s := range p.companions {
			if !yield(s) {
				return
			}
		}
	}
}

// maxPendingTime returns how long an open connection may still turn out to be a probe, counted from its beginning,
// and how many connections of its endpoint can be one.
func (ps *probeMatcher) maxPendingTime(v requestSample) (longest time.Duration, places int) {
	for s := range ps.eachSeries {
		// A handshake may not be complete yet.
		if s.expectsProbeAt(v.at) && (s.probe.isSimilar(&s.last, &v) || s.last.endpoint == v.endpoint && v.bytes < s.last.bytes && s.probe.Kind != contract.ProbeHTTP && !v.kept) {
			longest = max(longest, s.probe.timeout+time.Second)
		}
		if s.active && s.last.endpoint == v.endpoint {
			places++
		}
	}
	return longest, places
}

// matchProbe reports whether a finished visit belongs to a probe.
func (ps *probeMatcher) matchProbe(v requestSample) (isProbe bool) {
	if len(ps.all) == 0 {
		return false
	}
	var best *probeSeries
	for s := range ps.eachSeries {
		if s.expectsProbeAt(v.at) && s.probe.isSimilar(&s.last, &v) && (best == nil || s.mismatchScore(v.at) < best.mismatchScore(v.at)) {
			best = s
		}
	}
	if best == nil {
		best = ps.reassignSeries(&v)
	}
	switch {
	case best == nil:
		v.probe = ps.learnSeries(v)
		if v.probe != nil {
			v.role = roleProbe
		} else {
			ps.recordUnmatchedSample(&v)
		}
	case best != &best.probe.own:
		if v.at > best.due+best.probe.jitter { // more likely, there is one series too many
			best.trust -= 3
		}
		best.recordMatch(v)
		v.role = roleProbeFollowUp
	default:
		p := best.probe
		if (p.Kind == contract.ProbeExec || best.steady < -p.jitter/2) && v.at > best.due+p.jitter {
			best.trust -= 2
		} else {
			best.trust = min(best.trust+1, maxProbeConfidence)
		}
		if best.trust <= 0 { // the visits of a slower probe, or of a client beside a probe that makes no connection
			p.own, p.companions = probeSeries{}, nil
			break
		}
		ps.learnFollowUps(p, v.at)
		best.recordMatch(v)
		p.beats++
		v.role, v.probe = roleProbe, p
	}
	if len(ps.history) == maxSampleHistory {
		ps.history = slices.Delete(ps.history, 0, maxSampleHistory/8)
	}
	ps.history = append(ps.history, v)
	return v.role != roleClient
}

// recordUnmatchedSample starts again if one probe seems to hold the visits of another, which then cannot find its series.
// If the visits are a client's, the probes only count for some periods more.
func (ps *probeMatcher) recordUnmatchedSample(v *requestSample) {
	if !slices.ContainsFunc(ps.all, func(p *probe) bool { return !p.own.active && v.at >= p.delay }) {
		ps.surplus = 0
	} else if slices.ContainsFunc(ps.all, func(p *probe) bool { return p.own.active && p.own.steady < 0 && p.isSimilar(&p.own.last, v) }) {
		ps.surplus++
	}
	if ps.surplus < maxUnmatchedSamples {
		return
	}
	ps.surplus = 0
	for _, p := range ps.all {
		p.own, p.companions = probeSeries{}, nil
	}
	for i := range ps.history {
		ps.history[i].role, ps.history[i].probe = roleClient, nil
	}
}

// reassignSeries returns a series that is free for v after another one has taken over its last visit, or nil. Probes
// that look alike and come at nearly the same time are easily mixed up.
func (ps *probeMatcher) reassignSeries(v *requestSample) *probeSeries {
	for s := range ps.eachSeries {
		if !s.active || !s.probe.isSimilar(&s.last, v) || v.at < s.wasDue-s.earlyTolerance() || v.at >= s.due-s.earlyTolerance() {
			continue
		}
		for other := range ps.eachSeries {
			if other != s && other.expectsProbeAt(s.last.at) && other.probe.isSimilar(&other.last, &s.last) {
				other.recordMatch(s.last)
				s.due = s.wasDue
				return s
			}
		}
	}
	return nil
}

// learnSeries makes v the series of a probe that has none or misses its own, if visits like it came with its period.
func (ps *probeMatcher) learnSeries(v requestSample) *probe {
	var best *probe
	var bestError time.Duration
	for _, p := range ps.all {
		exec := p.Kind == contract.ProbeExec
		taken := p.own.active && v.at < p.own.due+p.jitter && !ps.mistookRedirectForProbe(p, &v)
		// An unsteady series may consist of another probe's visits. A precise one replaces it.
		if taken && (exec || p.own.steady >= 0 || p.isSimilar(&p.own.last, &v)) {
			continue
		}
		if v.at < p.delay || exec && (!v.local || v.kept) || !exec && v.port != p.Port || p.Kind == contract.ProbeTCP && !v.wiped {
			continue
		}
		// An exec probe may make no connection at all, so it needs more evidence. What looks like the
		// follow-up of another visit waits for two more periods, in which the real series can be found.
		earlier := 1
		if exec {
			earlier++
		}
		off, ok := ps.recursEachPeriod(p, &v, earlier)
		if ok && ps.isProbeFollowUp(p, &v) {
			off, ok = ps.recursEachPeriod(p, &v, earlier+2)
		}
		if ok && (!taken || off < p.jitter/4) && (best == nil || off < bestError) {
			best, bestError = p, off
		}
	}
	if best == nil {
		return nil
	}
	for _, p := range ps.all {
		p.beats = 1 // their follow-ups can only now be told from those of this probe
	}
	best.own, best.companions = probeSeries{probe: best, last: v, due: v.at + best.period, wasDue: v.at, trust: maxProbeConfidence, active: true}, nil
	if best.Kind == contract.ProbeExec {
		best.own.trust = 2
	}
	return best
}

// recursEachPeriod reports whether each of the last periods had an unexplained visit like v, and how far off the worst was.
// In a crowd of clients, that would be chance.
func (ps *probeMatcher) recursEachPeriod(p *probe, v *requestSample, periods int) (worst time.Duration, ok bool) {
	for n := 1; n <= periods; n++ {
		off, crowd := forever, 0
		for i := range ps.history {
			if h := &ps.history[i]; h.role == roleClient && p.isSimilar(h, v) {
				distance := (v.at - time.Duration(n)*p.period - h.at).Abs()
				off = min(off, distance)
				if distance < p.period/2 {
					crowd++
				}
			}
		}
		worst = max(worst, off)
		if worst > p.jitter || crowd > (1+maxProbeFollowUps/2)*len(ps.all) {
			return 0, false
		}
	}
	return worst, true
}
