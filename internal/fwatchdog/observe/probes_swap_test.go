package observe

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

// Every second visit of a probe with a period of 3 s nearly fits a period of 5 s. A probe that has taken the
// wrong series after irregular visits, as at a pod's start or after a pause, must still find its own.
func TestProbeLeavesTheSeriesOfAnother(t *testing.T) {
	for seed := range uint64(600) {
		random := rand.New(rand.NewPCG(seed, 0))
		within := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
		var visits []requestSample
		add := func(bytes uint64, at time.Duration) {
			visits = append(visits, requestSample{endpoint: endpoint{port: 8080}, bytes: bytes, at: at, end: at})
		}
		for bytes, period := range []time.Duration{3 * time.Second, 5 * time.Second} {
			for at := within(period); at < 3*time.Minute; at += period {
				add(uint64(100+7*bytes), at+within(100*time.Millisecond))
			}
		}
		for range random.IntN(6) {
			add(100, within(8*time.Second))
		}
		limit := 40 * time.Second
		if seed%2 == 1 { // the observer was stopped, and reads these at once
			const resumed = 27 * time.Second
			limit = resumed + 90*time.Second
			for i, v := range visits {
				if v.at > 2*time.Second && v.at < resumed {
					visits[i].at, visits[i].end = resumed+v.at/10000, resumed+v.at/10000
				}
			}
		}
		slices.SortFunc(visits, func(a, b requestSample) int { return int(a.at - b.at) })
		var ps probeMatcher
		ps.setProbes([]contract.ObserverProbe{
			{Kind: contract.ProbeHTTP, Port: 8080, PeriodSeconds: 3, TimeoutSeconds: 3},
			{Kind: contract.ProbeHTTP, Port: 8080, PeriodSeconds: 5, TimeoutSeconds: 3},
		})
		var last time.Duration
		for _, v := range visits {
			if !ps.matchProbe(v) {
				last = v.at
			}
		}
		if last > limit {
			t.Errorf("seed %d: a probe counted as a client after %v", seed, last)
		}
	}
}

// With any two periods, the probes of a container must be learned, also if the kubelet follows redirects.
//
//test:simulation
func TestEveryPairOfPeriodsIsLearned(t *testing.T) {
	periods := []int{2, 3, 5, 6, 10, 15, 20}
	for name, p := range map[string]probing{
		"http": {kind: "http", beat: httpGet}, "exec": {kind: "exec", beat: execPing},
		"redirects": {kind: "http", beat: redirected}, "proxy": {kind: "http", beat: proxied},
	} {
		for i, a := range periods {
			for _, b := range periods[i:] {
				for seed := range uint64(programtest.Rounds(1, 4, 8)) {
					const end = 8 * time.Minute
					w := probed(seed+uint64(a*100+b*4000), []probing{{p.kind, a, 1, p.beat}, {p.kind, b, 1, p.beat}}, false, end)
					if last := w.run(end).lastActive.Sub(epoch); last > end/2 {
						t.Errorf("%s every %d and %d s, seed %d: a probe counted after %v", name, a, b, seed, last)
					}
				}
			}
		}
	}
}
