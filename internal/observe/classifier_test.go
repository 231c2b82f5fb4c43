package observe

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/contract"
)

func TestTrafficOnAnOpenConnection(t *testing.T) {
	const t0 = 20 * second
	for name, c := range map[string]struct {
		traffic          func(*simulated)
		active, inFlight bool
	}{
		"nothing":            {func(*simulated) {}, false, false},
		"request":            {func(s *simulated) { s.receive(t0, 80).send(t0+ms, 200) }, true, false},
		"silent request":     {func(s *simulated) { s.receive(t0, 80) }, true, true},
		"event stream":       {func(s *simulated) { s.send(t0, 30) }, true, false},
		"ping":               {func(s *simulated) { s.receive(t0, 17).send(t0+ms, 17) }, false, false},
		"server's TLS ping":  {func(s *simulated) { s.send(t0, 39).receive(t0+10*ms, 39) }, false, false},
		"split ping":         {func(s *simulated) { s.send(t0, 46).receive(t0+second, 46) }, false, false},
		"both ping":          {func(s *simulated) { s.send(t0, 38).receive(t0, 38).send(t0+ms, 38).receive(t0+ms, 38) }, false, false},
		"17-byte command":    {func(s *simulated) { s.receive(t0, 17).send(t0+ms, 5) }, true, false},
		"silent 17 bytes":    {func(s *simulated) { s.receive(t0, 17) }, true, true},
		"17-byte event":      {func(s *simulated) { s.send(t0, 17) }, true, false},
		"34 bytes each way":  {func(s *simulated) { s.receive(t0, 34).send(t0+10*ms, 34) }, true, false},
		"ping during a call": {func(s *simulated) { s.receive(t0, 80).receive(t0+5*second, 17).send(t0+5*second+10*ms, 17) }, true, true},
		"cancelled call":     {func(s *simulated) { s.receive(t0, 80).receive(t0+5*second, 13) }, true, false},
		"window update":      {func(s *simulated) { s.send(t0, 9000).receive(t0+10*ms, 13) }, true, false},
	} {
		w := newWorld(1, contract.ObserverRules{})
		c.traffic(w.connect(second, other, 80).receive(second, 100).send(second+20*ms, 100))
		r := w.run(time.Hour)
		if active := r.lastActive.Sub(epoch) > t0-second; active != c.active || (r.inFlight == 1) != c.inFlight {
			t.Errorf("%s: active %v and %d in flight, want %v and %v", name, active, r.inFlight, c.active, c.inFlight)
		}
	}
}

func TestLoadOfAClosedLoop(t *testing.T) {
	const clients, takes, end = 8, 300 * ms, 60 * second
	for _, keepAlive := range []bool{true, false} {
		w := probed(1, setups["one"], false, end)
		for range clients {
			at := w.upTo(takes)
			s := w.connect(at, kubelet, 80)
			for ; at < end; at += takes {
				if keepAlive {
					s.receive(at, 80).send(at+takes, 200)
				} else {
					w.request(at, takes, kubelet, 80, 80)
				}
			}
		}
		r := w.run(end)
		if load := r.inFlightSeconds / end.Seconds(); math.Abs(load-clients) > 0.5 {
			t.Errorf("keep-alive %v: the load is %.1f, want %d", keepAlive, load, clients)
		}
		if want := float64(clients * end / takes); math.Abs(r.requests/want-1) > 0.05 {
			t.Errorf("keep-alive %v: %v requests, want %v", keepAlive, r.requests, want)
		}
	}
}

func TestRulesAddToSettings(t *testing.T) {
	w := newWorld(1, contract.ObserverRules{IgnorePorts: []uint16{81}, BusyWhileConnected: true})
	w.cfg.Rules.IgnorePeers = []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24")}
	w.connect(second, other, 80).receive(second, 10)
	w.connect(second, kubelet, 81).receive(second, 10)
	w.connect(second, kubelet, 9781).receive(second, 10)
	w.connect(second, kubelet, 40001).receive(second, 10) // outbound
	w.request(second, ms, other, 80, 10)
	w.request(second, ms, kubelet, 40002, 10)
	w.connect(second, kubelet, 80).send(second, 30).close(2 * second) // a slow TCP probe
	if r := w.run(10 * second); r.requests != 0 || r.inFlightSeconds != 0 || !r.lastActive.Equal(epoch) || len(w.listeners.unknown) > 0 {
		t.Fatalf("ignored traffic counts: %+v", r)
	}
	w.connect(10*second, home, 80)
	if r := w.run(20 * second); r.inFlight != 1 || len(r.peers) != 1 || r.peers[0].state != contract.PeerConnected || r.peers[0].peer != home {
		t.Fatalf("an open connection is not busy: %+v", r)
	}
	w.setRules(w.rules, epoch.Add(20*second))
	if r := w.run(21 * second); !r.lastActive.Equal(epoch) {
		t.Errorf("the same rules count as activity")
	}
	w.setRules(contract.ObserverRules{IgnorePorts: []uint16{80, 81}}, epoch.Add(21*second))
	if r := w.run(30 * second); r.lastActive.Sub(epoch) != 21*second || r.inFlight != 0 {
		t.Errorf("after a change of the rules: %+v", r)
	}
}

func TestTablesAreBounded(t *testing.T) {
	w := probed(1, setups["one"], false, 0)
	for i := range 3 * maxHistory {
		w.request(time.Duration(i)*ms, 0, netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 80, 50)
	}
	if r := w.run(10 * second); r.requests != 3*maxHistory || len(w.probes.history) > maxHistory || len(w.recent) != contract.MaxReportedPeers {
		t.Errorf("%v requests, %d visits, %d peers", r.requests, len(w.probes.history), len(w.recent))
	}
	for cookie := range uint64(maxConnections + 1) {
		w.open(&socket{cookie: cookie, state: stateEstablished, local: netip.AddrPortFrom(pod, 80), peer: netip.AddrPortFrom(other, 1)}, epoch.Add(w.now))
	}
	if !w.run(w.now).stale || len(w.connections) != maxConnections {
		t.Errorf("a table of %d connections is not stale", len(w.connections))
	}
	if w.run(20*second).stale || len(w.connections) != 0 {
		t.Errorf("%d connections remain that no dump has", len(w.connections))
	}
}
