package observe

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/sockdiag"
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
	if r := w.run(20 * second); r.inFlight != 1 || len(r.peers) != 1 || r.peers[0].state != contract.PeerStateConnected || r.peers[0].peer != home {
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
	for i := range 3 * maxSampleHistory {
		w.request(time.Duration(i)*ms, 0, netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 80, 50)
	}
	if r := w.run(10 * second); r.requests != 3*maxSampleHistory || len(w.probes.history) > maxSampleHistory || len(w.recent) != contract.MaxReportedPeers {
		t.Errorf("%v requests, %d visits, %d peers", r.requests, len(w.probes.history), len(w.recent))
	}
	for cookie := range uint64(maxConnections + 1) {
		w.observeOpenSocket(&sockdiag.TCPSocket{Cookie: cookie, State: sockdiag.StateEstablished, Local: netip.AddrPortFrom(pod, 80), Peer: netip.AddrPortFrom(other, 1)}, epoch.Add(w.now))
	}
	if !w.run(w.now).stale || len(w.connections) != maxConnections {
		t.Errorf("a table of %d connections is not stale", len(w.connections))
	}
	if w.run(20*second).stale || len(w.connections) != 0 {
		t.Errorf("%d connections remain that no dump has", len(w.connections))
	}
}

func TestQueryWaitsUntilItsResponse(t *testing.T) {
	for name, login := range map[string]func(*simulated){
		"none": func(*simulated) {},
		"PostgreSQL": func(s *simulated) {
			s.receive(second, 8).send(second+5*ms, 1).receive(second+10*ms, 80).send(second+20*ms, 420)
		},
		"Redis": func(s *simulated) {
			s.receive(second, 22).send(second+5*ms, 5).receive(second+10*ms, 23).send(second+20*ms, 5)
		},
		"speaks first": func(s *simulated) { s.send(second, 78).receive(second+10*ms, 60).send(second+20*ms, 11) },
	} {
		for _, pause := range []time.Duration{10 * ms, 600 * ms, 5 * second} {
			for _, size := range []uint64{1, 9, 13, 17, 26, 30, 31, 35, 38, 39, 55, 600} {
				w := newWorld(1, contract.ObserverRules{})
				s := w.connect(second, other, 81)
				login(s)
				s.receive(second+20*ms+pause, size).send(11*time.Minute+second, 60)
				if before, after := w.run(11*time.Minute).inFlight, w.run(11*time.Minute+2*second).inFlight; before != 1 || after != 0 {
					t.Errorf("login %s, %d bytes after %v: %d in flight before the response, %d after it", name, size, pause, before, after)
				}
			}
		}
	}
}

func TestHTTP2IsRecognized(t *testing.T) {
	call := func(s *simulated) *simulated {
		return s.receive(second, 130).send(second+10*ms, 120).receive(20*second, 60).send(20*second+10*ms, 9000).receive(22*second, 13)
	}
	for name, c := range map[string]struct {
		rules   contract.ObserverRules
		traffic func(*simulated) *simulated
	}{
		"by its name":  {contract.ObserverRules{HTTPPorts: []uint16{81}}, call},
		"by its probe": {contract.ObserverRules{Probes: []contract.ObserverProbe{{Kind: contract.ProbeGRPC, Port: 81, PeriodSeconds: 10}}}, call},
		"by a ping":    {traffic: func(s *simulated) *simulated { return call(s).receive(40*second, 17).send(40*second+10*ms, 17) }},
		"by its start": {traffic: func(s *simulated) *simulated {
			return s.receive(second, 33+12).send(second+10*ms, 24).receive(second+20*ms, 9)
		}},
	} {
		w := newWorld(1, c.rules)
		c.traffic(w.connect(second, other, 81))
		if r := w.run(45 * second); r.inFlight != 0 {
			t.Errorf("%s: an idle connection is in flight", name)
		}
	}
}

func TestIdleConnectionsAreNoLoad(t *testing.T) {
	const clients, end = 120, 5 * time.Minute
	for name, c := range map[string]struct {
		busyWhileConnected bool
		traffic            func(s *simulated, at time.Duration)
	}{
		"only open":     {true, func(*simulated, time.Duration) {}},
		"greeting":      {false, func(s *simulated, at time.Duration) { s.receive(at+10*ms, 300) }},
		"late greeting": {false, func(s *simulated, at time.Duration) { s.receive(at+3*second, 300) }},
		"greeting and pongs": {false, func(s *simulated, at time.Duration) {
			for s.receive(at+10*ms, 300); at < end; at += 20 * second {
				s.send(at+20*second, 2).receive(at+20*second+10*ms, 6)
			}
		}},
		"large heartbeats": {false, func(s *simulated, at time.Duration) {
			for ; at < end; at += 20 * second {
				s.receive(at+10*second, 100)
			}
		}},
	} {
		w := newWorld(1, contract.ObserverRules{BusyWhileConnected: c.busyWhileConnected})
		for range clients {
			at := second + w.upTo(time.Minute)
			c.traffic(w.connect(at, other, 81).receive(at, 200).send(at, 130), at)
		}
		if r := w.run(end); r.inFlight != clients || r.idle != clients || r.inFlightSeconds > 1 {
			t.Errorf("%s: %d in flight, %d of them idle, and %.0f s of load", name, r.inFlight, r.idle, r.inFlightSeconds)
		}
	}
}

// With TLS, even the first request follows data of the server.
func TestSlowRequestsAfterAHandshakeAreLoad(t *testing.T) {
	const clients, takes = 8, 10 * second
	w := newWorld(1, contract.ObserverRules{})
	for range clients {
		for at := w.upTo(takes); at < 10*takes; at += takes {
			w.connect(at, other, 81).receive(at, 500).send(at+5*ms, 2000).receive(at+10*ms, 200).send(at+takes, 200).close(at + takes + ms)
		}
	}
	if load := (-w.run(2*takes).inFlightSeconds + w.run(8*takes).inFlightSeconds) / (6 * takes).Seconds(); math.Abs(load-clients) > 0.5 {
		t.Errorf("the load is %.1f, want %d", load, clients)
	}
}
