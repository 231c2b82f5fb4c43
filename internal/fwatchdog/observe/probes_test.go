package observe

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// probing is a probe, and the connections that each run of it causes.
type probing struct {
	kind            contract.ProbeKind
	period, timeout int
	beat            func(w *world, at time.Duration)
}

func single(peer netip.Addr, bytes, varies uint64, takes time.Duration) func(*world, time.Duration) {
	return func(w *world, at time.Duration) {
		w.request(at, takes+w.upTo(5*ms), peer, 80, bytes+w.random.Uint64N(varies+1))
	}
}

func redirected(w *world, at time.Duration) {
	w.request(at, 3*ms, kubelet, 80, 110)
	w.request(at+5*ms, 20*ms, kubelet, 80, 150)
	w.request(at+27*ms+w.upTo(10*ms), 3*ms, kubelet, 80, 160)
}

func proxied(w *world, at time.Duration) {
	w.request(at, 12*ms, kubelet, 80, 110)
	w.request(at+2*ms, 6*ms, home, 81, 170)
}

// pooled passes the probe on over a connection that stays open.
func pooled(w *world, at time.Duration) {
	if w.pool == nil {
		w.pool = w.connect(0, home, 81)
	}
	w.request(at, 12*ms, kubelet, 80, 110)
	w.pool.receive(at+2*ms, 170).send(at+8*ms, 200)
}

func script(w *world, at time.Duration) {
	w.request(at, ms, home, 80, 14)
	w.request(at+20*ms+w.upTo(60*ms), ms, home, 80, 14)
	w.request(at+200*ms+w.upTo(100*ms), ms, home, 81, 90)
}

var (
	httpGet, execPing = single(kubelet, 110, 0, 0), single(home, 14, 0, 0)

	setups = map[string][]probing{
		"one":                  {{"http", 2, 1, httpGet}},
		"each second":          {{"http", 1, 1, httpGet}},
		"same path and period": {{"http", 2, 1, httpGet}, {"http", 2, 1, httpGet}},
		"periods 2 and 10":     {{"http", 2, 1, httpGet}, {"http", 10, 1, httpGet}},
		"periods 3 and 10":     {{"http", 10, 1, httpGet}, {"http", 3, 1, httpGet}},
		"periods 5 and 10":     {{"http", 5, 1, httpGet}, {"http", 10, 1, httpGet}},
		"two paths":            {{"http", 5, 1, httpGet}, {"http", 5, 1, single(kubelet, 130, 0, 0)}},
		"slow":                 {{"http", 5, 3, single(kubelet, 110, 0, 2*second)}},
		"https":                {{"https", 5, 1, single(kubelet, 1700, 24, 30*ms)}, {"https", 10, 1, single(kubelet, 1700, 24, 30*ms)}},
		"grpc":                 {{"grpc", 2, 1, single(kubelet, 180, 80, 0)}},
		"exec":                 {{"exec", 2, 1, execPing}},
		"two execs":            {{"exec", 5, 1, execPing}, {"exec", 10, 5, execPing}},
		"exec without TCP":     {{"exec", 2, 1, func(*world, time.Duration) {}}, {"http", 5, 1, httpGet}},
		"redirects":            {{"http", 2, 1, redirected}},
		"two with redirects":   {{"http", 5, 1, redirected}, {"http", 5, 1, redirected}},
		"proxy":                {{"http", 2, 1, proxied}, {"http", 10, 1, proxied}},
		"proxy with a pool":    {{"http", 5, 1, pooled}, {"http", 5, 1, pooled}},
		"script":               {{"exec", 5, 1, script}},
		"two scripts":          {{"exec", 5, 1, script}, {"exec", 10, 1, script}},
	}
)

// probed returns a world in which a kubelet probes until end. With overload, each probe is late by up to 0.2
// of the shortest period, and one in twenty by up to 0.4.
func probed(seed uint64, setup []probing, overload bool, end time.Duration) *world {
	rules, shortest := contract.ObserverRules{}, 5*second
	for _, p := range setup {
		rules.Probes = append(rules.Probes, contract.ObserverProbe{Kind: p.kind, Port: 80, PeriodSeconds: p.period, TimeoutSeconds: p.timeout})
		shortest = min(shortest, time.Duration(p.period)*second)
	}
	w := newWorld(seed, rules)
	for _, p := range setup {
		period, phase := time.Duration(p.period)*second, time.Duration(0)
		if seed%4 != 0 { // otherwise the kubelet's workers run in step
			phase = w.upTo(period)
		}
		for at := second + phase; at < end; at += period {
			late := w.upTo(10 * ms)
			if overload {
				if late = w.upTo(shortest / 5); w.random.IntN(20) == 0 {
					late *= 2
				}
			}
			p.beat(w, at+late)
		}
	}
	return w
}

// learnTime is when all series of the setups must have been found.
const learnTime = 150 * second

func eachSetup(t *testing.T, test func(t *testing.T, seed uint64, setup []probing, overload bool)) {
	for name, setup := range setups {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(programtest.Rounds(2, 6, 24)) {
				test(t, seed, setup, false)
				test(t, seed, setup, true)
			}
		})
	}
}

//test:simulation
func TestProbesAreNotActivity(t *testing.T) {
	eachSetup(t, func(t *testing.T, seed uint64, setup []probing, overload bool) {
		if strings.HasSuffix(t.Name(), "two_scripts") {
			t.Skip("scripts of several equal commands that overlap in time can be mixed up, and then count")
		}
		const end = 15 * time.Minute
		w := probed(seed, setup, overload, end)
		w.cfg.Rules.BusyWhileConnected = w.pool == nil
		before, after := w.run(learnTime), w.run(end)
		if after.requests != before.requests || after.inFlightSeconds != before.inFlightSeconds || after.lastActive != before.lastActive {
			t.Errorf("seed %d, overload %v: %v requests and %.1f s in flight, the last at %v", seed, overload,
				after.requests-before.requests, after.inFlightSeconds-before.inFlightSeconds, after.lastActive.Sub(epoch))
		}
	})
}

// The request is a copy of the probe, so only the surplus reveals it.
//
//test:simulation
func TestNoRequestHidesBetweenProbes(t *testing.T) {
	eachSetup(t, func(t *testing.T, seed uint64, setup []probing, overload bool) {
		const end, window = 15 * time.Minute, 30 * second
		w := probed(seed, setup, overload, end+window)
		var times []time.Duration
		for at := learnTime; at < end; at += window {
			times = append(times, at+w.upTo(10*second))
			if setup[0].kind == contract.ProbeExec {
				execPing(w, times[len(times)-1])
			} else {
				setup[0].beat(w, times[len(times)-1])
			}
		}
		for _, at := range times {
			if r := w.run(at + 15*second); r.lastActive.Sub(epoch) < at-10*ms {
				t.Errorf("seed %d, overload %v: the request at %v was missed", seed, overload, at)
			}
		}
	})
}

func TestClientWithTheProbesPeriodCounts(t *testing.T) {
	for _, name := range []string{"one", "same path and period", "grpc", "exec"} {
		for seed := range uint64(20) {
			setup, peer := setups[name], kubelet
			if name == "exec" {
				peer = home
			}
			w := probed(seed*4, setup, false, 400*second)
			for at := 61*second + 300*ms + w.upTo(1400*ms); at < 300*second; at += 2 * second {
				w.request(at, ms, peer, 80, []uint64{14, 110, 200}[seed%3])
			}
			if n := -w.run(100*second).requests + w.run(300*second).requests; n < 99 || n > 101 {
				t.Errorf("%s, seed %d: %v of 100 requests counted", name, seed, n)
			}
			if last := w.run(400 * second).lastActive.Sub(epoch); last > 310*second {
				t.Errorf("%s, seed %d: the client stopped at 300 s, but the last activity is at %v", name, seed, last)
			}
		}
	}
}

func TestExecProbeWithoutTCPDoesNotHideSlowerOrRemoteClients(t *testing.T) {
	for peer, every := range map[netip.Addr]time.Duration{home: 6 * second, pod: 10 * second, other: 5 * second} {
		w := newWorld(1, contract.ObserverRules{Probes: []contract.ObserverProbe{{Kind: "exec", PeriodSeconds: 5}}})
		for at := second; at < 600*second; at += every {
			w.request(at, ms, peer, 80, 14)
		}
		for at := 30 * second; at < 600*second; at += second {
			if last := w.run(at).lastActive.Sub(epoch); at-last > 8*every {
				t.Fatalf("a client at %v every %v: at %v, the last activity is at %v", peer, every, at, last)
			}
		}
	}
}

func TestProbeExplainsNothingBeforeItsDelay(t *testing.T) {
	w := newWorld(1, contract.ObserverRules{Probes: []contract.ObserverProbe{{Kind: "http", Port: 80, PeriodSeconds: 2, DelaySeconds: 100}}})
	for at := second; at < 200*second; at += 2 * second {
		httpGet(w, at)
	}
	if r := w.run(200 * second); r.requests != 50 {
		t.Errorf("%v requests counted, want the 50 before the delay", r.requests)
	}
}

// While a container is not ready, the kubelet probes it at each change of the pod's status, and restarts its ticker.
func TestProbeIsFoundAgainAfterItsTickerRestarts(t *testing.T) {
	for shift := time.Duration(0); shift < 10*second; shift += 250 * ms {
		w := probed(1, []probing{{"http", 10, 1, func(*world, time.Duration) {}}}, false, 0)
		for at := second; at < 600*second; at += 10 * second {
			if httpGet(w, at); at == 101*second {
				at += shift - 10*second + ms
			}
		}
		if r := w.run(600 * second); r.requests > 3 || r.lastActive.Sub(epoch) > 125*second {
			t.Errorf("shift %v: %v requests, the last at %v", shift, r.requests, r.lastActive.Sub(epoch))
		}
	}
}

func tcpProbe(w *world, at time.Duration) { w.connect(at, kubelet, 80).close(at + ms) }

// The kernel does not tell what a connection has carried if the server resets it.
func TestProbesOfAServerThatResets(t *testing.T) {
	for name, setup := range map[string][]probing{
		"tcp": {{"tcp", 3, 1, tcpProbe}}, "tcp and http": {{"tcp", 10, 1, tcpProbe}, {"http", 2, 1, httpGet}},
		"one": setups["one"], "slow": setups["slow"], "two paths": setups["two paths"], "exec": setups["exec"], "https": setups["https"],
	} {
		for seed := range uint64(programtest.Rounds(4, 8, 24)) {
			const end = 10 * time.Minute
			w := probed(seed, setup, false, end+time.Minute)
			w.resets = true
			at := end + w.upTo(10*second)
			httpGet(w, at)
			if before, after := w.run(learnTime), w.run(end); after.lastActive != before.lastActive {
				t.Errorf("%s, seed %d: a probe counts at %v", name, seed, after.lastActive.Sub(epoch))
			}
			if w.run(at+15*second).lastActive.Sub(epoch) < at-10*ms {
				t.Errorf("%s, seed %d: a request was missed", name, seed)
			}
		}
	}
}

func TestTCPProbeThatEndsNormallyHidesNoReset(t *testing.T) {
	w := probed(1, []probing{{"tcp", 10, 1, tcpProbe}}, false, 300*second)
	for at := 15*second + 500*ms; at < 300*second; at += 10 * second {
		w.at(at, func() { w.resets = true })
		httpGet(w, at)
		w.at(at+20*ms, func() { w.resets = false })
	}
	if r := w.run(300 * second); r.requests != 29 {
		t.Errorf("%v of 29 requests counted", r.requests)
	}
}
