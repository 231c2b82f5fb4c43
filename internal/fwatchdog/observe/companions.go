package observe

import (
	"cmp"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// A probe can cause further connections, its companions: a redirect that the kubelet follows, a proxy in the pod
// that passes it on, or the other commands of a script. One that keeps coming right beside the probe gets a
// series of its own.
const (
	// maxCompanions is the kubelet's limit of redirects.
	maxCompanions = 10
	// companionGap is the longest pause between the connections of one probe; commandGap is that of a script.
	companionGap, commandGap = 40 * time.Millisecond, 150 * time.Millisecond
	// What comes with one of a probe's first earlyBeats is most likely its companion. It is accepted with
	// earlyTrust, and a script may take its whole timeout. Later, it is more likely a client, and needs maxTrust.
	earlyBeats, earlyTrust = 6, 2
	// refererBytes is less than the header that the kubelet adds when it follows a redirect.
	refererBytes = 16
)

// mayAccompany reports whether beat, a visit of this probe, can have caused v.
func (p *probe) mayAccompany(beat, v *visit) bool {
	if reach := min(p.timeout, p.period/2); v.end < beat.at-reach || v.at-v.blur > beat.end+reach {
		return false
	}
	return v.local || p.Kind != contract.ProbeExec && p.Kind != contract.ProbeGRPC &&
		v.peer == beat.peer && v.bytes >= beat.bytes+refererBytes && v.end >= beat.at-companionGap
}

// follows reports whether v can be the companion of an earlier visit.
func (ps *probes) follows(p *probe, v *visit) bool {
	return slices.ContainsFunc(ps.history, func(h visit) bool { return h.at <= v.at && p.mayAccompany(&h, v) })
}

// holdsRedirect reports whether the series of p looks like the redirects of a probe, and v like the probe itself.
// Without that, the probe would never be found, because a companion cannot come first.
func (ps *probes) holdsRedirect(p *probe, v *visit) bool {
	own := &p.own.last
	return !own.local && own.endpoint == v.endpoint && own.bytes >= v.bytes+refererBytes && ps.follows(p, own) && !ps.follows(p, v)
}

// learnCompanions looks at what came with the probe's previous visit. All of that has ended by now.
func (ps *probes) learnCompanions(p *probe, now time.Duration) {
	beat := &p.own.last
	var near []*visit
	for i := range ps.history {
		if h := &ps.history[i]; h.role != roleProbe && p.mayAccompany(beat, h) {
			near = append(near, h)
		}
	}
	if len(near) > 4*maxCompanions { // clients keep the pod busy
		near = nil
	}
	gap, early := companionGap, p.beats <= earlyBeats
	if p.Kind == contract.ProbeExec {
		gap = commandGap
	}
	// The closest come first, so that each can extend the probe's span for the next.
	distance := func(v *visit, from, to time.Duration) time.Duration { return max(0, from-v.end, v.at-v.blur-to) }
	slices.SortStableFunc(near, func(a, b *visit) int {
		return cmp.Compare(distance(a, beat.at, beat.end), distance(b, beat.at, beat.end))
	})
	from, to := beat.at, beat.end
	missing := slices.Clone(p.companions)
	for _, v := range near {
		tight := distance(v, from, to) <= gap || early && p.Kind == contract.ProbeExec
		if tight {
			from, to = min(from, v.at), max(to, v.end)
		}
		// Without a surplus, it is the companion of another probe that runs at the same time.
		wanted := tight && slices.ContainsFunc(ps.history, func(h visit) bool {
			return h.role == roleClient && p.alike(&h, v) && (h.at-v.at).Abs() < p.period-p.jitter && ps.besideProbe(&h)
		})
		var s *series
		if i := slices.IndexFunc(missing, func(s *series) bool { return p.alike(&s.last, v) }); i >= 0 {
			s = missing[i]
			if !wanted && !s.active {
				continue
			}
			missing = slices.Delete(missing, i, i+1)
		} else if wanted && len(p.companions) < maxCompanions && !ps.comesAlone(p, v, now) {
			s = &series{probe: p}
			p.companions = append(p.companions, s)
		} else {
			continue
		}
		s.trust = min(s.trust+1, maxTrust)
		if !s.active {
			s.last, s.due, s.wasDue = *v, v.at+p.period, v.at
			s.active = s.trust == maxTrust || early && s.trust >= earlyTrust
			if s.active {
				s.trust = max(s.trust, maxTrust/2)
				ps.catchUp(s)
			}
		}
	}
	for _, s := range missing {
		s.trust -= 2
	}
	p.companions = slices.DeleteFunc(p.companions, func(s *series) bool { return s.trust <= 0 || s.active && now > s.due+2*p.period })
}

// catchUp uses up the present period of a new series if its visit has come already, and has counted.
func (ps *probes) catchUp(s *series) {
	for i := range ps.history {
		if h := &ps.history[i]; h.role == roleClient && s.free(h.at) && s.probe.alike(&s.last, h) {
			h.role = roleCompanion
			s.take(*h)
		}
	}
}

func (ps *probes) besideProbe(v *visit) bool {
	return slices.ContainsFunc(ps.history, func(beat visit) bool { return beat.probe != nil && beat.probe.mayAccompany(&beat, v) })
}

// comesAlone reports whether a visit like v came far from every probe since the previous visit of p. It is
// then a client's, and only by chance beside the probe. The last moments are left out: their probe may still run.
func (ps *probes) comesAlone(p *probe, v *visit, now time.Duration) bool {
	for i := range ps.history {
		h := &ps.history[i]
		if h.role == roleClient && h.at > p.own.last.end && h.end < now-min(p.timeout, p.period/2) && p.alike(h, v) && !ps.besideProbe(h) {
			return true
		}
	}
	return false
}
