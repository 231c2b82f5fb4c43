package observe

import (
	"net/netip"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
)

// The peer other is ignored from 10 s to 20 s, beside one that stays ignored and connects all the time.
func TestOnlyPeersThatHaveConnectedResetTheIdleTime(t *testing.T) {
	const from, until = 10 * second, 20 * second
	stays := netip.PrefixFrom(kubelet, 32)
	for name, c := range map[string]struct {
		traffic func(*world)
		want    time.Duration // the last activity
	}{
		"it never connects":         {func(*world) {}, 0},
		"it reads only the sidecar": {func(w *world) { w.request(15*second, ms, other, 9781, 80) }, 0},
		"it uses an ignored port":   {func(w *world) { w.request(15*second, ms, other, 81, 80) }, 0},
		"the pod connects to it":    {func(w *world) { w.request(15*second, ms, other, 40001, 80) }, 0},
		"a short request is hidden": {func(w *world) { w.request(15*second, ms, other, 80, 80) }, until},
		"an open one is hidden":     {func(w *world) { w.connect(15*second, other, 80).receive(15*second, 80) }, until},
		"a running one gets hidden": {func(w *world) { w.connect(5*second, other, 80).receive(5*second, 80) }, until},
	} {
		t.Run(name, func(t *testing.T) {
			ignore := func(peers ...netip.Prefix) contract.ObserverRules {
				return contract.ObserverRules{IgnorePorts: []uint16{81}, IgnorePeers: peers}
			}
			w := newWorld(1, ignore(stays))
			for at := second; at < 30*second; at += second {
				w.request(at, ms, kubelet, 80, 80)
			}
			c.traffic(w)
			w.run(from)
			w.setRules(ignore(netip.MustParsePrefix("10.0.1.0/24"), stays), epoch.Add(from))
			w.run(until)
			w.setRules(ignore(stays), epoch.Add(until))
			if got := w.run(30 * second).lastActive.Sub(epoch); got != c.want {
				t.Errorf("the last activity was at %v, want %v", got, c.want)
			}
		})
	}
}

func TestIdleTimeBeginsWhenARunningRequestGetsIgnored(t *testing.T) {
	w := newWorld(1, contract.ObserverRules{})
	w.connect(second, other, 80).receive(second, 80)
	w.run(10 * second)
	w.setRules(contract.ObserverRules{IgnorePeers: []netip.Prefix{netip.PrefixFrom(other, 32)}}, epoch.Add(10*second))
	if r := w.run(20 * second); r.inFlight != 0 || r.lastActive.Sub(epoch) != 10*second {
		t.Errorf("got %+v, want nothing in flight, and the last activity at the change", r)
	}
}
