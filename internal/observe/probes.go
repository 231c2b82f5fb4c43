package observe

import (
	"slices"
	"time"

	"github.com/weir-run/weir/internal/contract"
)

// visit is a connection that has received data, and may be a probe.
type visit struct {
	endpoint
	local   bool // it comes from the pod itself
	bytes   uint64
	at, end time.Duration
}

func newVisit(s *socket, t, began time.Duration) visit {
	peer := s.peer.Addr()
	return visit{endpoint{peer, s.local.Port()}, peer.IsLoopback() || peer == s.local.Addr(), s.in, began, t - min(s.sinceIn, s.sinceOut)}
}

// probes explains one connection for each period of each probe.
type probes struct {
	count   func(visit)
	all     []contract.ObserverProbe
	next    []time.Duration
	history []visit
}

func (p *probes) set(all []contract.ObserverProbe) {
	p.all, p.next = all, make([]time.Duration, len(all))
}

func (p *probes) find(v visit) int {
	for i, probe := range p.all {
		period := time.Duration(probe.PeriodSeconds) * time.Second
		jitter, slack := min(period*45/100, 2*time.Second), uint64(64)
		if probe.Kind == contract.ProbeHTTP {
			slack = 1
		}
		if (probe.Port == v.port || probe.Kind == contract.ProbeExec && v.local) && v.at >= p.next[i]-jitter &&
			slices.ContainsFunc(p.history, func(h visit) bool {
				return h.endpoint == v.endpoint && max(h.bytes, v.bytes)-min(h.bytes, v.bytes) <= slack && (v.at-h.at-period).Abs() <= jitter
			}) {
			return i
		}
	}
	return -1
}

func (p *probes) patience(v visit) time.Duration {
	if i := p.find(v); i >= 0 {
		return time.Duration(p.all[i].TimeoutSeconds+1) * time.Second
	}
	return 0
}

func (p *probes) add(v visit, _ time.Duration) {
	if i := p.find(v); i >= 0 {
		p.next[i] = v.at + time.Duration(p.all[i].PeriodSeconds)*time.Second
	} else {
		p.count(v)
	}
	p.history = append(p.history[max(0, len(p.history)-255):], v)
}

func (p *probes) advance(time.Duration) {}
