package guard

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// pod uses a Guard as the watchdog does. Each running request takes need of its memory.
type pod struct {
	*Guard
	memory, disk *fakeSource

	mu         sync.Mutex
	running    []*Ticket
	base, need uint64
	waits      int // of requests, for a sample
}

const podMemory = 256 * mib

func newPod(t *testing.T, need uint64) *pod {
	p := &pod{memory: new(fakeSource), disk: new(fakeSource), base: 10 * mib, need: need}
	p.memory.set(p.base, podMemory)
	p.disk.set(0, 1000)
	p.Guard, _ = runGuard(t,
		&resourceMonitor{kind: Memory, threshold: threshold(t, "90%"), source: p.memory},
		&resourceMonitor{kind: Disk, threshold: threshold(t, "1%"), free: true, source: p.disk})
	return p
}

func (p *pod) change(f func()) {
	p.mu.Lock()
	f()
	p.memory.set(p.base+uint64(len(p.running))*p.need, podMemory)
	p.mu.Unlock()
}

// start reports whether a request was admitted.
func (p *pod) start() bool {
	if p.NeedsSample(time.Now(), true) {
		p.waits++
		_ = p.WaitForSample(context.Background())
	}
	ticket := try(p.Guard, get("/"), time.Now())
	if ticket == nil {
		return false
	}
	p.change(func() { p.running = append(p.running, ticket) })
	p.LoadChanged()
	return true
}

func (p *pod) end() {
	p.change(func() { p.Gate.Release(p.running[0], time.Now()); p.running = p.running[1:] })
	p.LoadChanged()
}

// serve runs n requests of duration d, one in each period.
func (p *pod) serve(t *testing.T, n int, d, period time.Duration) {
	t.Helper()
	for range n {
		if !p.start() {
			t.Fatal("a single request was rejected")
		}
		advance(d)
		p.end()
		advance(period - d)
	}
}

func (p *pod) samplesDuring(f func()) int {
	before := p.memory.reads()
	f()
	return p.memory.reads() - before
}

func TestIdleGuardSamplesRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 0)
		p.serve(t, 100, 50*time.Millisecond, 60*time.Millisecond)
		advance(5 * time.Second)
		if n := p.samplesDuring(func() { advance(time.Minute) }); n != 6 {
			t.Errorf("%d samples in a minute without requests", n)
		}
	})
}

func TestShortRequestsCauseFewSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 0)
		p.serve(t, 20, time.Nanosecond, 100*time.Millisecond)
		p.waits = 0
		if n := p.samplesDuring(func() { p.serve(t, 600, time.Nanosecond, 100*time.Millisecond) }); n > 61 || p.waits > 0 {
			t.Errorf("%d samples in a minute with 10 requests/s, and %d requests have waited for one", n, p.waits)
		}
	})
}

// Under load, a request must only cost an atomic load.
func TestManyShortRequestsSetNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 0)
		p.serve(t, 500, time.Nanosecond, time.Millisecond)
		p.SetAlarm = func(time.Duration) { t.Error("the alarm was set") }
		p.serve(t, 500, time.Nanosecond, time.Millisecond)
	})
}

// Requests that no sample has seen would count as small, and a later burst would get the handler killed.
func TestRareRequestsAreObserved(t *testing.T) {
	// With a period of exactly busyInterval, each sample would find the same usage, as with a cache.
	for _, period := range []time.Duration{110 * time.Millisecond, steadyInterval, idleInterval, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			const need = 30 * mib
			p := newPod(t, need)
			p.serve(t, 400, 50*time.Millisecond, period)                                     // samples are random and can be a second apart, so 100 requests may be too few
			p.Gate.updateAndNotify(func() { p.Gate.estimate.namedRoutes()[0].proven = 100 }) // so that only the measured need limits the burst
			for p.start() {
			}
			if n := len(p.running); n < 3 || n*need > podMemory {
				t.Errorf("after a request every %s, %d may run", period, n)
			}
		})
	}
}

func TestChangesWithoutRequestsAreSeen(t *testing.T) {
	for name, before := range map[string]int{"no requests": 0, "a few requests": 3, "steady traffic": 50} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPod(t, 0)
				p.serve(t, before, time.Nanosecond, 100*time.Millisecond)
				p.change(func() { p.base = podMemory - mib })
				advance(maxReaction)
				if !p.start() || p.start() {
					t.Errorf("%d requests run after the handler has grown", len(p.running))
				}
				p.end()
				for _, base := range []uint64{podMemory / 4, podMemory / 2, podMemory / 8} {
					p.change(func() { p.base = base })
					if look(p.Guard, maxReaction); p.Usage()[Memory] != float64(base)/podMemory {
						t.Errorf("usage %v with %d MiB", p.Usage()[Memory], base/mib)
					}
				}
			})
		})
	}
}

func TestRequestSeesFullDisk(t *testing.T) {
	for before, delay := range map[int]time.Duration{0: maxReaction, 3: maxReaction, 50: steadyInterval} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, 0)
			p.serve(t, before, time.Nanosecond, 100*time.Millisecond)
			p.disk.set(1000, 1000)
			if advance(delay); p.start() {
				t.Errorf("after %d requests, another one starts %s after the disk is full", before, delay)
			}
		})
	}
}

func TestSmallRequestsAreSampledLessOften(t *testing.T) {
	for need, want := range map[uint64]int{0: 5, 10 * mib: 10} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, need)
			p.start()
			advance(10 * time.Second)
			if n := p.samplesDuring(func() { advance(time.Second) }); n != want {
				t.Errorf("%d samples/s with a measured request of %d MiB, want %d", n, need/mib, want)
			}
			p.end()
			p.change(func() { p.base = podMemory * 3 / 4 })
			advance(time.Minute)
			p.start()
			advance(10 * time.Second)
			if n := p.samplesDuring(func() { advance(time.Second) }); n != 10 {
				t.Errorf("%d samples/s near the threshold", n)
			}
		})
	}
}

func TestSamplesWhileRequestsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 0)
		p.start()
		if n := p.samplesDuring(func() { advance(maxSampleAge) }); n == 0 {
			t.Error("no sample after the start of a request")
		}
		if n := p.samplesDuring(func() { advance(time.Second) }); n != 10 {
			t.Errorf("%d samples/s with a running request", n)
		}
		p.change(func() { p.base = podMemory * 86 / 100 })
		advance(time.Second)
		if n := p.samplesDuring(func() {
			for range 400 {
				p.change(func() { p.base += podMemory / 10_000 })
				advance(time.Millisecond)
			}
		}); n < 10 {
			t.Errorf("%d samples in 400 ms while usage grows towards the threshold", n)
		}
	})
}

// A sample between two requests must not make the next one late.
func TestLeakIsSeenAtItsThreshold(t *testing.T) {
	for range 50 {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, 0)
			p.serve(t, 100, 10*time.Millisecond, 23*time.Millisecond)
			for used := uint64(800); p.start(); used++ {
				if p.disk.set(used, 1000); used == 1000 {
					t.Fatal("requests have filled the disk, 230 ms after its threshold")
				}
				advance(10 * time.Millisecond)
				p.end()
				advance(13 * time.Millisecond)
			}
		})
	}
}
