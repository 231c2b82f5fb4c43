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
	// maxProbeFollowUps is the kubelet's limit of redirects.
	maxProbeFollowUps = 10
	// maxProbeFollowUpGap is the longest pause between the connections of one probe; maxExecProbeFollowUpGap is that of a script.
	maxProbeFollowUpGap, maxExecProbeFollowUpGap = 40 * time.Millisecond, 150 * time.Millisecond
	// What comes with one of a probe's first earlyProbeCount is most likely its follow-up. It is accepted with
	// earlyFollowUpConfidence, and a script may take its whole timeout. Later, it is more likely a client, and needs maxProbeConfidence.
	earlyProbeCount, earlyFollowUpConfidence = 6, 2
	// minRefererHeaderBytes is less than the header that the kubelet adds when it follows a redirect.
	minRefererHeaderBytes = 16
)

// mayHaveCaused reports whether beat, a visit of this probe, can have caused v.
func (p *probe) mayHaveCaused(beat, v *requestSample) bool {
	if reach := min(p.timeout, p.period/2); v.end < beat.at-reach || v.at-v.blur > beat.end+reach {
		return false
	}
	return v.local || p.Kind != contract.ProbeExec && p.Kind != contract.ProbeGRPC &&
		v.peer == beat.peer && v.bytes >= beat.bytes+minRefererHeaderBytes && v.end >= beat.at-maxProbeFollowUpGap
}

// isProbeFollowUp reports whether v can be the follow-up of an earlier visit.
func (ps *probeMatcher) isProbeFollowUp(p *probe, v *requestSample) bool {
	return slices.ContainsFunc(ps.history, func(h requestSample) bool { return h.at <= v.at && p.mayHaveCaused(&h, v) })
}

// mistookRedirectForProbe reports whether the series of p looks like the redirects of a probe, and v like the probe itself.
// Without that, the probe would never be found, because a follow-up cannot come first.
func (ps *probeMatcher) mistookRedirectForProbe(p *probe, v *requestSample) bool {
	own := &p.own.last
	return !own.local && own.endpoint == v.endpoint && own.bytes >= v.bytes+minRefererHeaderBytes && ps.isProbeFollowUp(p, own) && !ps.isProbeFollowUp(p, v)
}

// learnFollowUps looks at what came with the probe's previous visit. All of that has ended by now.
func (ps *probeMatcher) learnFollowUps(p *probe, now time.Duration) {
	beat := &p.own.last
	var near []*requestSample
	for i := range ps.history {
		if h := &ps.history[i]; h.role != roleProbe && p.mayHaveCaused(beat, h) {
			near = append(near, h)
		}
	}
	if len(near) > 4*maxProbeFollowUps { // clients keep the pod busy
		near = nil
	}
	gap, early := maxProbeFollowUpGap, p.beats <= earlyProbeCount
	if p.Kind == contract.ProbeExec {
		gap = maxExecProbeFollowUpGap
	}
	// The closest come first, so that each can extend the probe's span for the next.
	distance := func(v *requestSample, from, to time.Duration) time.Duration {
		return max(0, from-v.end, v.at-v.blur-to)
	}
	slices.SortStableFunc(near, func(a, b *requestSample) int {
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
		wanted := tight && slices.ContainsFunc(ps.history, func(h requestSample) bool {
			return h.role == roleClient && p.isSimilar(&h, v) && (h.at-v.at).Abs() < p.period-p.jitter && ps.isNearProbe(&h)
		})
		var s *probeSeries
		if i := slices.IndexFunc(missing, func(s *probeSeries) bool { return p.isSimilar(&s.last, v) }); i >= 0 {
			s = missing[i]
			if !wanted && !s.active {
				continue
			}
			missing = slices.Delete(missing, i, i+1)
		} else if wanted && len(p.companions) < maxProbeFollowUps && !ps.similarSeenWithoutProbe(p, v, now) {
			s = &probeSeries{probe: p}
			p.companions = append(p.companions, s)
		} else {
			continue
		}
		s.trust = min(s.trust+1, maxProbeConfidence)
		if !s.active {
			s.last, s.due, s.wasDue = *v, v.at+p.period, v.at
			s.active = s.trust == maxProbeConfidence || early && s.trust >= earlyFollowUpConfidence
			if s.active {
				s.trust = max(s.trust, maxProbeConfidence/2)
				ps.markCurrentPeriodMatched(s)
			}
		}
	}
	for _, s := range missing {
		s.trust -= 2
	}
	p.companions = slices.DeleteFunc(p.companions, func(s *probeSeries) bool { return s.trust <= 0 || s.active && now > s.due+2*p.period })
}

// markCurrentPeriodMatched uses up the present period of a new series if its visit has come already, and has counted.
func (ps *probeMatcher) markCurrentPeriodMatched(s *probeSeries) {
	for i := range ps.history {
		if h := &ps.history[i]; h.role == roleClient && s.expectsProbeAt(h.at) && s.probe.isSimilar(&s.last, h) {
			h.role = roleProbeFollowUp
			s.recordMatch(*h)
		}
	}
}

func (ps *probeMatcher) isNearProbe(v *requestSample) bool {
	return slices.ContainsFunc(ps.history, func(beat requestSample) bool { return beat.probe != nil && beat.probe.mayHaveCaused(&beat, v) })
}

// similarSeenWithoutProbe reports whether a visit like v came far from every probe since the previous visit of p. It is
// then a client's, and only by chance beside the probe. The last moments are left out: their probe may still run.
func (ps *probeMatcher) similarSeenWithoutProbe(p *probe, v *requestSample, now time.Duration) bool {
	for i := range ps.history {
		h := &ps.history[i]
		if h.role == roleClient && h.at > p.own.last.end && h.end < now-min(p.timeout, p.period/2) && p.isSimilar(h, v) && !ps.isNearProbe(h) {
			return true
		}
	}
	return false
}
