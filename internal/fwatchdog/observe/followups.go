package observe

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// A probe can cause further connections, its follow-ups: a redirect that the kubelet follows, a proxy in the pod
// that passes it on, or the other commands of a script. One that keeps coming right beside the probe gets a
// series of its own.
const (
	// maxFollowUps is the kubelet's limit of redirects.
	maxFollowUps = 10
	// maxFollowUpGap is the longest pause between the connections of one probe; maxExecFollowUpGap is that of a script.
	maxFollowUpGap, maxExecFollowUpGap = 40 * time.Millisecond, 150 * time.Millisecond
	// What comes with one of a probe's first earlyProbeCount is most likely its follow-up. It is accepted with
	// earlyConfidence, and a script may take its whole timeout. Later, it is more likely a client, and needs maxConfidence.
	earlyProbeCount, earlyConfidence = 6, 2
	// refererBytes is less than the header that the kubelet adds when it follows a redirect.
	refererBytes = 16
)

// mayHaveCaused reports whether beat, a visit of this probe, can have caused v.
func (p *probe) mayHaveCaused(beat, v *exchangeSample) bool {
	if reach := min(p.timeout, p.period/2); v.end < beat.at-reach || v.at-v.blur > beat.end+reach {
		return false
	}
	return v.local || p.Kind != contract.ProbeExec && p.Kind != contract.ProbeGRPC &&
		v.peer == beat.peer && v.bytes >= beat.bytes+refererBytes && v.end >= beat.at-maxFollowUpGap
}

// isFollowUp reports whether v can be the follow-up of an earlier visit.
func (ps *probeMatcher) isFollowUp(p *probe, v *exchangeSample) bool {
	return slices.ContainsFunc(ps.history, func(h exchangeSample) bool { return h.at <= v.at && p.mayHaveCaused(&h, v) })
}

// tracksRedirect reports whether the series of p looks like the redirects of a probe, and v like the probe itself.
// Without that, the probe would never be found, because a follow-up cannot come first.
func (ps *probeMatcher) tracksRedirect(p *probe, v *exchangeSample) bool {
	own := &p.own.last
	return !own.local && own.endpoint == v.endpoint && own.bytes >= v.bytes+refererBytes && ps.isFollowUp(p, own) && !ps.isFollowUp(p, v)
}

// learnFollowUps looks at what came with the probe's previous visit. All of that has ended by now.
func (ps *probeMatcher) learnFollowUps(p *probe, now time.Duration) {
	beat := &p.own.last
	var near []*exchangeSample
	for i := range ps.history {
		if h := &ps.history[i]; h.role != roleProbe && p.mayHaveCaused(beat, h) {
			near = append(near, h)
		}
	}
	if len(near) > 4*maxFollowUps { // clients keep the pod busy
		near = nil
	}
	gap, early := maxFollowUpGap, p.beats <= earlyProbeCount
	if p.Kind == contract.ProbeExec {
		gap = maxExecFollowUpGap
	}
	// The closest come first, so that each can extend the probe's span for the next.
	distance := func(v *exchangeSample, from, to time.Duration) time.Duration {
		return max(0, from-v.end, v.at-v.blur-to)
	}
	slices.SortStableFunc(near, func(a, b *exchangeSample) int {
		return cmp.Compare(distance(a, beat.at, beat.end), distance(b, beat.at, beat.end))
	})
	from, to := beat.at, beat.end
	missing := slices.Clone(p.companions)
	for _, v := range near {
		tight := distance(v, from, to) <= gap || early && p.Kind == contract.ProbeExec
		if tight {
			from, to = min(from, v.at), max(to, v.end)
		}
		// Without a surplus, it is the follow-up of another probe that runs at the same time.
		wanted := tight && slices.ContainsFunc(ps.history, func(h exchangeSample) bool {
			return h.role == roleClient && p.isSimilar(&h, v) && (h.at-v.at).Abs() < p.period-p.jitter && ps.isNearProbe(&h)
		})
		var s *probeSeries
		if i := slices.IndexFunc(missing, func(s *probeSeries) bool { return p.isSimilar(&s.last, v) }); i >= 0 {
			s = missing[i]
			if !wanted && !s.active {
				continue
			}
			missing = slices.Delete(missing, i, i+1)
		} else if wanted && len(p.companions) < maxFollowUps && !ps.isIsolated(p, v, now) {
			s = &probeSeries{probe: p}
			p.companions = append(p.companions, s)
		} else {
			continue
		}
		s.trust = min(s.trust+1, maxConfidence)
		if !s.active {
			s.last, s.due, s.wasDue = *v, v.at+p.period, v.at
			s.active = s.trust == maxConfidence || early && s.trust >= earlyConfidence
			if s.active {
				s.trust = max(s.trust, maxConfidence/2)
				ps.consumeCurrentPeriod(s)
			}
		}
	}
	for _, s := range missing {
		s.trust -= 2
	}
	p.companions = slices.DeleteFunc(p.companions, func(s *probeSeries) bool { return s.trust <= 0 || s.active && now > s.due+2*p.period })
}

// consumeCurrentPeriod uses up the present period of a new series if its visit has come already, and has counted.
func (ps *probeMatcher) consumeCurrentPeriod(s *probeSeries) {
	for i := range ps.history {
		if h := &ps.history[i]; h.role == roleClient && s.isOpenAt(h.at) && s.probe.isSimilar(&s.last, h) {
			h.role = roleFollowUp
			s.recordMatch(*h)
		}
	}
}

func (ps *probeMatcher) isNearProbe(v *exchangeSample) bool {
	return slices.ContainsFunc(ps.history, func(beat exchangeSample) bool { return beat.probe != nil && beat.probe.mayHaveCaused(&beat, v) })
}

// isIsolated reports whether a visit like v came far from every probe since the previous visit of p. It is
// then a client's, and only by chance beside the probe. The last moments are left out: their probe may still run.
func (ps *probeMatcher) isIsolated(p *probe, v *exchangeSample, now time.Duration) bool {
	for i := range ps.history {
		h := &ps.history[i]
		if h.role == roleClient && h.at > p.own.last.end && h.end < now-min(p.timeout, p.period/2) && p.isSimilar(h, v) && !ps.isNearProbe(h) {
			return true
		}
	}
	return false
}
