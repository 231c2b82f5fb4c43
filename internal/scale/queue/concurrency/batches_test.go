package concurrency_test

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// These tests judge the rules on random batches. With -v, they print the figures. Try a changed rule with other seeds too.
var (
	seed   = flag.Uint64("batch-seed", 1, "the seed of the random batches")
	factor = flag.Int("batch-factor", 1, "how many times the usual number of batches to run")
)

// bounds are those of one kind of batch. Times are multiples of the best fixed number's.
type bounds struct {
	p90, worst float64
	// calls is the most that may run at once, or 0 for any number.
	calls int
}

func judge(t *testing.T, kind string, batches int, grace float64, want bounds, draw func(*rand.Rand) batch) {
	t.Run(kind, func(t *testing.T) {
		var ratios []float64
		var lossy []int
		calls := 0
		for i := range batches * *factor {
			random := rand.New(rand.NewPCG(*seed, uint64(i)))
			r, ratio := compare(draw(random), grace, random.Uint64())
			ratios, calls = append(ratios, ratio), max(calls, r.mostRun)
			if r.lost > 0 {
				lossy = append(lossy, i)
			}
		}
		worst := slices.Max(ratios)
		worstBatch := slices.Index(ratios, worst)
		slices.Sort(ratios)
		p90 := ratios[len(ratios)*9/10]
		t.Logf("median %.2f, p90 %.3f, worst %.3f in batch %d; up to %d calls", ratios[len(ratios)/2], p90, worst, worstBatch, calls)
		if len(lossy) > 0 {
			t.Errorf("%d batches have lost good records, first batch %d", len(lossy), lossy[0])
		}
		tooMany := want.calls > 0 && calls > want.calls
		if p90 > want.p90 || worst > want.worst || tooMany {
			t.Errorf("want at most %+v", want)
		}
	})
}

func pick[T any](r *rand.Rand, values ...T) T         { return values[r.IntN(len(values))] }
func between(r *rand.Rand, low, high float64) float64 { return low + (high-low)*r.Float64() }
func drawSpread(r *rand.Rand) float64                 { return pick(r, 0, .1, .3) }

// drawOdd marks n records. They are scattered, or follow each other at the start or elsewhere.
func drawOdd(r *rand.Rand, records, n int) []bool {
	odd := make([]bool, records)
	first := pick(r, 0, r.IntN(records-n))
	for i := range n {
		odd[first+i] = true
	}
	if pick(r, true, false) {
		r.Shuffle(records, func(i, j int) { odd[i], odd[j] = odd[j], odd[i] })
	}
	return odd
}

const shortTimeout = 6

// drawWithoutOverload returns a batch whose attempts time out only if hangs says so, and how long it takes if none does.
func drawWithoutOverload(r *rand.Rand, hangs func(s *simulation, record int) bool) (b batch, length float64) {
	slots, rounds, work, spread := pick(r, 8, 50, 50, 200, 200), pick(r, 3, 10, 30), between(r, .03, .8)*shortTimeout, drawSpread(r)
	return batch{
		records: slots * rounds, slots: slots, timeout: shortTimeout, fixedNumbers: []int{slots}, followsQuickBatch: pick(r, true, false),
		newHandler: waiting(func(s *simulation, record int) float64 {
			if hangs(s, record) {
				return never
			}
			return min(.95*shortTimeout, s.vary(work, spread))
		}),
	}, work * float64(rounds)
}

//test:simulation
func TestRandomBatchesWithTimeouts(t *testing.T) {
	const batches, grace = 300, 2 * shortTimeout // no rule can know anything before the first timeout
	overloaded, healthy := bounds{p90: 2.1, worst: 3}, bounds{p90: 1.5, worst: 3}
	fewWorkers := func(r *rand.Rand) batch {
		workers := pick(r, 1, 1, 2, 4)
		return batch{
			records: pick(r, 150, 500, 1500), slots: 50, timeout: shortTimeout, fixedNumbers: []int{workers},
			newHandler: withWorkers(workers, always(between(r, .1, .4)*shortTimeout), drawSpread(r)),
		}
	}
	judge(t, "few workers", batches, grace, overloaded, fewWorkers)
	judge(t, "few workers after a quick batch", batches, grace, overloaded, func(r *rand.Rand) batch {
		b := fewWorkers(r)
		b.followsQuickBatch = true
		return b
	})
	judge(t, "few workers, and records that get harder", batches/3, grace, overloaded, func(r *rand.Rand) batch {
		b, quick := fewWorkers(r), slices.Repeat([]bool{true}, 200)
		work := either(append(quick, make([]bool, b.records)...), .01, always(between(r, .1, .4)*shortTimeout))
		b.records, b.newHandler = b.records+len(quick), withWorkers(b.fixedNumbers[0], work, drawSpread(r))
		return b
	})
	judge(t, "calls slow each other evenly", batches, grace, overloaded, func(r *rand.Rand) batch {
		disks := pick(r, 1, 2, 4)
		return batch{
			records: pick(r, 300, 1500), slots: pick(r, 50, 200), timeout: shortTimeout, fixedNumbers: []int{disks}, followsQuickBatch: pick(r, true, false),
			newHandler: job{threads: 1, work: always(between(r, .1, .4) * shortTimeout), spread: drawSpread(r)}.on(disks),
		}
	})
	judge(t, "records of mixed lengths slow each other", batches/3, grace, overloaded, func(r *rand.Rand) batch {
		disks, work, isQuick := pick(r, 1, 2, 4), between(r, .1, .4)*shortTimeout, drawOdd(r, 600, r.IntN(300))
		return batch{
			records: len(isQuick), slots: 50, timeout: shortTimeout, fixedNumbers: []int{disks},
			newHandler: job{threads: 1, work: either(isQuick, .01, always(work)), spread: drawSpread(r)}.on(disks),
		}
	})
	judge(t, "a few calls slow each other", batches/3, grace, overloaded, func(r *rand.Rand) batch {
		return batch{
			records: pick(r, 50, 300), slots: pick(r, 4, 8), timeout: shortTimeout, fixedNumbers: []int{2},
			newHandler: job{threads: 1, work: always(between(r, .3, .7) * shortTimeout), spread: drawSpread(r)}.on(2),
		}
	})
	judge(t, "an overload with endless records", batches/3, grace, overloaded, func(r *rand.Rand) batch {
		disks, bad := pick(r, 1, 2, 4), 1+r.IntN(6)
		work := either(drawOdd(r, 300, bad), never, always(between(r, .1, .4)*shortTimeout))
		return batch{
			records: 300, badRecords: bad, slots: 50, timeout: shortTimeout, fixedNumbers: []int{disks},
			newHandler: job{threads: 1, work: work, spread: drawSpread(r)}.on(disks),
		}
	})
	judge(t, "some attempts time out", batches, grace, healthy, func(r *rand.Rand) batch {
		share := between(r, .02, .2)
		b, _ := drawWithoutOverload(r, func(s *simulation, _ int) bool { return s.random.Float64() < share })
		return b
	})
	judge(t, "an outage", batches, grace, healthy, func(r *rand.Rand) batch {
		var down, up float64
		share := pick(r, 0, .04)
		b, length := drawWithoutOverload(r, func(s *simulation, _ int) bool {
			isDown := down <= s.now && s.now < up
			return isDown || s.random.Float64() < share
		})
		down = between(r, 0, length/2)
		up = down + pick(r, .5, 2, 8)*shortTimeout
		return b
	})
	judge(t, "records of mixed lengths after an outage", batches, grace, healthy, func(r *rand.Rand) batch {
		b, _ := drawWithoutOverload(r, nil)
		up, quickShare, slow := pick(r, .5, 2)*shortTimeout, between(r, .02, .7), between(r, .2, .9)*shortTimeout
		shortest := pick(r, 0, .5, .9)
		b.newHandler = waiting(func(s *simulation, _ int) float64 {
			switch {
			case s.now < up:
				return never
			case s.random.Float64() < quickShare: // such as a hit in a cache
				return .01
			}
			return slow * between(s.random, shortest, 1)
		})
		return b
	})
	judge(t, "records of varied lengths, and stalls", batches/2, grace, healthy, func(r *rand.Rand) batch {
		b, _ := drawWithoutOverload(r, nil)
		shortest, longest := between(r, .1, .4)*shortTimeout, between(r, .6, .95)*shortTimeout
		first, period := between(r, 0, 2)*shortTimeout, pick(r, 6, 10, 1000.)*shortTimeout
		length := pick(r, 1.2, 2.5) * shortTimeout
		b.newHandler = waiting(func(s *simulation, _ int) float64 {
			if s.now >= first && math.Mod(s.now-first, period) < length {
				return never
			}
			return between(s.random, shortest, longest)
		})
		return b
	})
	for _, share := range []float64{0, .05} {
		judge(t, fmt.Sprintf("some records hang, and %g of the attempts", share), batches, grace, bounds{p90: 1.5, worst: 8}, func(r *rand.Rand) batch {
			var hangs []bool
			b, _ := drawWithoutOverload(r, func(s *simulation, record int) bool { return hangs[record] || s.random.Float64() < share })
			b.badRecords = int(between(r, .01, .1) * float64(b.records))
			hangs = drawOdd(r, b.records, b.badRecords)
			return b
		})
	}
}

const longTimeout = 3600

func onMachine(processors, records int, newHandler func(*simulation) handler) batch {
	return batch{
		records: records, processors: processors, timeout: longTimeout, newHandler: newHandler,
		fixedNumbers: []int{processors, 2 * processors, 8 * processors, maxReplicas * replicaSlots},
	}
}

// The bounds are the results for the default seed, rounded up.
//
//test:simulation
func TestRandomBatchesOnProcessors(t *testing.T) {
	const batches, grace = 40, 2 * replicaStart
	for _, row := range []struct {
		processors                   int
		compute, wait, both, servers bounds
	}{
		{2, bounds{1.01, 1.06, 4}, bounds{1.04, 1.05, 0}, bounds{1.06, 1.11, 0}, bounds{1.01, 1.03, 0}},
		{16, bounds{1.03, 1.04, 32}, bounds{1.03, 1.05, 0}, bounds{1.09, 1.15, 0}, bounds{1.04, 1.07, 0}},
		{64, bounds{1.04, 1.05, 128}, bounds{1.02, 1.04, 0}, bounds{1.08, 1.12, 0}, bounds{1.02, 1.05, 0}},
	} {
		n := row.processors
		kind := func(name string, want bounds, draw func(*rand.Rand) func(*simulation) handler) {
			judge(t, fmt.Sprintf("%s on %d", name, n), batches, grace, want, func(r *rand.Rand) batch {
				return onMachine(n, 100+n*pick(r, 5, 15), draw(r))
			})
		}
		kind("jobs that compute", row.compute, func(r *rand.Rand) func(*simulation) handler {
			return job{threads: pick(r, 1, 1, 4, n), work: always(between(r, .05, 3)), spread: drawSpread(r)}.on(n)
		})
		kind("jobs that wait", row.wait, func(r *rand.Rand) func(*simulation) handler {
			return job{threads: 1, work: always(between(r, 0, .005)), waitAfter: between(r, .2, 20), spread: drawSpread(r)}.on(n)
		})
		kind("jobs that do both", row.both, func(r *rand.Rand) func(*simulation) handler {
			wait, before := between(r, .1, 3), pick(r, 0, .5, 1)
			return job{threads: 1, work: always(between(r, .05, 1)), waitBefore: before * wait, waitAfter: (1 - before) * wait, spread: drawSpread(r)}.on(n)
		})
		kind("servers with fixed threads", row.servers, func(r *rand.Rand) func(*simulation) handler {
			return withFixedThreads(pick(r, 1, 4, n, 2*n), pick(r, 1, 4, 16), between(r, .05, 2), drawSpread(r))
		})
	}
}

// The best fixed number is the highest here, because it leaves the long calls the least time. A batch that stalls takes hundreds of times as long.
//
//test:simulation
func TestRandomBatchesWithLongCalls(t *testing.T) {
	const batches, grace = 60, 30
	// The n odd records need oddWork.
	draw := func(r *rand.Rand, j job, records, n int, oddWork float64) batch {
		processors := pick(r, 1, 2)
		j.spread, j.work = drawSpread(r), either(drawOdd(r, records, n), oddWork, j.work)
		b := onMachine(processors, records, j.on(processors))
		b.slots, b.inPod = replicaSlots, pick(r, true, false)
		if oddWork == never {
			b.badRecords = n
		}
		return b
	}
	quick := func(r *rand.Rand) job { return job{threads: pick(r, 1, 1, 4), work: always(between(r, .03, 1))} }
	judge(t, "endless records", batches, grace, bounds{2.2, 8, 13}, func(r *rand.Rand) batch {
		return draw(r, quick(r), 300, 1+r.IntN(5), never)
	})
	judge(t, "endless records with a timeout", batches, grace, bounds{4, 10, 13}, func(r *rand.Rand) batch {
		b := draw(r, quick(r), 1000, 1+r.IntN(5), never)
		b.timeout = 60
		return b
	})
	judge(t, "endless records among jobs that wait", batches, grace, bounds{1.2, 3, 0}, func(r *rand.Rand) batch {
		return draw(r, job{threads: 1, work: always(.005), waitAfter: between(r, 1, 5)}, 1500, 1+r.IntN(5), never)
	})
	judge(t, "long videos", batches, grace, bounds{1.1, 1.15, 7}, func(r *rand.Rand) batch {
		b := draw(r, job{threads: pick(r, 1, 4), work: always(between(r, 10, 200))}, 20, 0, 0)
		b.inPod = false
		return b
	})
	judge(t, "long records near the timeout", batches, grace, bounds{5.2, 7, 12}, func(r *rand.Rand) batch {
		b := draw(r, job{threads: 1, work: always(.02)}, 1000, pick(r, 10, 40), between(r, 12, 22))
		b.timeout, b.inPod = 60, false
		return b
	})
}
