package observe

import (
	"net/netip"
	"slices"
)

// ignoredPeers applies ObserverRules.IgnorePeers, and remembers which of them have hidden a connection.
//
// Whoever reaches the observer can send it rules, and so hide a real client until weir sends its own again. The end of a rule
// that has hidden something therefore counts as activity. Other changes must not: all pods get the addresses of all
// Prometheus pods, most of which never connect.
type ignoredPeers struct {
	all  []netip.Prefix
	used []netip.Prefix // a subset of all
}

// hide reports whether a connection from peer is ignored, and records that.
func (p *ignoredPeers) hide(peer netip.Addr) (hidden bool) {
	i := slices.IndexFunc(p.all, func(rule netip.Prefix) bool { return rule.Contains(peer) })
	if i >= 0 && !slices.Contains(p.used, p.all[i]) {
		p.used = append(p.used, p.all[i])
	}
	return i >= 0
}

// replace sets new rules, and reports whether one of those that end has hidden a connection.
func (p *ignoredPeers) replace(all []netip.Prefix) (mayHaveMissedClient bool) {
	before := len(p.used)
	p.all = all
	p.used = slices.DeleteFunc(p.used, func(rule netip.Prefix) bool { return !slices.Contains(all, rule) })
	return len(p.used) < before
}
