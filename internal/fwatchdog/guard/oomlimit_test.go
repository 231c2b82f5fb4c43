package guard

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/oomlimit"
)

func (p *pod) beginOOMLimit() {
	p.BeginOOMLimit(oomlimit.Restart{Killed: time.Now(), RunningSince: time.Now()})
	p.SampleNow()
}

// saturate serves n requests of 100 ms each, as many at once as may start, and returns the most that ran together.
func (p *pod) saturate(n int) (most int) {
	for n > 0 {
		for len(p.running) < 100 && p.start() {
		}
		most = max(most, len(p.running))
		advance(50 * time.Millisecond)
		p.SampleNow()
		advance(50 * time.Millisecond)
		for len(p.running) > 0 {
			p.end()
			n--
		}
		p.SampleNow()
	}
	return most
}

func TestOOMLimitRisesAsRequestsFit(t *testing.T) {
	for name, c := range map[string]struct {
		base, need uint64
		want       OOMLimitStatus
	}{
		"one fills most":          {base: 10 * mib, need: 150 * mib, want: OOMLimitStatus{Allowed: 1, Suggested: 1}},
		"two fill most":           {base: 10 * mib, need: 80 * mib, want: OOMLimitStatus{Allowed: 2, Suggested: 2}},
		"small requests":          {base: 10 * mib, need: mib / 8},
		"small ones beside a JVM": {base: 190 * mib, need: mib / 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, c.need)
			p.change(func() { p.base = c.base })
			p.beginOOMLimit()
			if most := p.saturate(oomlimit.RequestsPerRound); most != 1 {
				t.Errorf("%s: %d requests ran at once in the first round", name, most)
			}
			p.saturate(300)
			if got := p.Gate.OOMLimit(time.Now()); got != c.want {
				t.Errorf("%s: the limit is %+v, want %+v", name, got, c.want)
			}
		})
	}
}

func TestOOMLimitEndsWithTimeOrAtMaxInflight(t *testing.T) {
	for maxInflight, end := range map[int]time.Duration{0: time.Hour, 4: 20 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, 150*mib)
			p.maxInflight = maxInflight
			p.beginOOMLimit()
			p.saturate(50)
			if advance(end - time.Minute); !p.OOMEvidence(time.Now()).Limited {
				t.Errorf("with max_inflight=%d, the limit has ended early", maxInflight)
			}
			if advance(2 * time.Minute); p.OOMEvidence(time.Now()).Limited {
				t.Errorf("with max_inflight=%d, the limit outlasts %s", maxInflight, end)
			}
		})
	}
}

// After the kill of one worker, the others still have the requests that filled the memory.
func TestOOMLimitIgnoresThePeakOfEarlierRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 200*mib)
		p.start()
		p.beginOOMLimit()
		p.end()
		p.change(func() { p.need = mib / 8 })
		p.saturate(1000)
		if got := p.Gate.OOMLimit(time.Now()); got.Allowed != 0 {
			t.Errorf("the limit is still %+v", got)
		}
	})
}

func TestOOMLimitRisesAfterTheFirstRequestOfARouteHasLoadedAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, mib/8)
		p.beginOOMLimit()
		page := try(p.Guard, get("/page"), time.Now())
		p.Gate.Release(page, time.Now())
		look(p.Guard, time.Second)
		p.start()
		p.change(func() { p.base = 180 * mib })
		p.SampleNow()
		p.end()
		advance(time.Second)
		p.saturate(300)
		if got := p.Gate.OOMLimit(time.Now()); got.Allowed != 0 {
			t.Errorf("the limit is still %+v", got)
		}
	})
}

// The peak says nothing about four requests if the estimator lets only two run.
func TestOOMLimitDoesNotRiseWhileTheEstimatorHoldsRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 100*mib)
		p.beginOOMLimit()
		p.saturate(oomlimit.RequestsPerRound)
		p.change(func() { p.need = 30 * mib }) // large enough to keep the estimate
		p.saturate(300)
		if got := p.Gate.OOMLimit(time.Now()); got.Allowed != 4 || got.Suggested != 2 {
			t.Errorf("the limit is %+v", got)
		}
	})
}

func TestStreamsAndPollsDoNotTakeTheOnlySlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 0)
		p.memory.set(p.base, 100*podMemory) // so that the estimator holds nothing back
		p.beginOOMLimit()
		starts := func(r Request) *Ticket {
			look(p.Guard, time.Second)
			return try(p.Guard, r, time.Now())
		}
		starts(get("/events")).MarkEndlessStream()
		if starts(get("/poll")) == nil {
			t.Fatal("an event stream has the only slot")
		}
		if starts(Request{Method: "GET", Path: "/poll", Stream: true}) == nil || try(p.Guard, Request{Method: "GET", Path: "/", Light: true}, time.Now()) == nil {
			t.Error("a WebSocket or a light request waits")
		}
		if starts(get("/page")) != nil {
			t.Error("two requests run")
		}
		if starts(get("/poll")) == nil {
			t.Error("a long poll has the only slot")
		}
		if try(p.Guard, get("/poll"), time.Now()) != nil {
			t.Error("slow downloads start together")
		}
		if starts(get("/page")) == nil {
			t.Error("a page waits behind new polls")
		}
	})
}

func TestPagesDoNotWaitBehindTheRouteThatFillsTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 150*mib)
		p.beginOOMLimit()
		p.saturate(oomlimit.RequestsPerRound)
		advance(time.Second)
		for range oomlimit.RequestsPerRound {
			p.Gate.Release(try(p.Guard, get("/page"), time.Now()), time.Now())
		}
		p.start()
		p.SampleNow()
		if try(p.Guard, get("/page"), time.Now()) == nil {
			t.Error("a page waits behind the large request")
		}
		if p.Gate.OOMLimit(time.Now()).Allowed != 1 {
			t.Error("pages have raised the limit")
		}
	})
}

// A server that renders a PDF fetches its own style sheet, for example.
func TestLargeRequestCanCallItsOwnServerIfThereIsRoom(t *testing.T) {
	for need, hasRoom := range map[uint64]bool{60 * mib: true, 140 * mib: false} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, need)
			p.beginOOMLimit()
			p.saturate(1)
			advance(time.Second)
			p.start()
			p.SampleNow()
			look(p.Guard, smallRequestSettleTime)
			if p.start() {
				t.Error("two large requests run")
			}
			if starts := try(p.Guard, get("/style"), time.Now()) != nil; starts != hasRoom {
				t.Errorf("beside %d MiB, a request of another route starts: %v", need/mib, starts)
			}
		})
	}
}

// A health check with curl is such a route, and takes long to complete a round.
func TestRouteThatWasSmallPassesALongRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPod(t, 140*mib)
		p.beginOOMLimit()
		p.Gate.Release(try(p.Guard, get("/page"), time.Now()), time.Now())
		look(p.Guard, time.Second)
		p.start()
		p.SampleNow()
		look(p.Guard, smallRequestSettleTime)
		if try(p.Guard, get("/page"), time.Now()) == nil {
			t.Error("a page waits behind the large request")
		}
	})
}

func TestOOMEvidenceTellsWhetherTheMemoryIsNearlyFull(t *testing.T) {
	for name, c := range map[string]struct {
		base, need uint64
		want       bool
	}{
		"huge request":           {base: 10 * mib, need: 200 * mib, want: true},
		"large request":          {base: 10 * mib, need: 120 * mib},
		"small one beside a JVM": {base: 210 * mib, need: mib},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, c.need)
			p.change(func() { p.base = c.base })
			p.SampleNow()
			p.start()
			if p.SampleNow(); p.OOMEvidence(time.Now()).NearlyFull != c.want {
				t.Errorf("%s: got %v", name, !c.want)
			}
			p.end()
			if p.SampleNow(); p.OOMEvidence(time.Now()).NearlyFull {
				t.Errorf("%s: the memory is still nearly full after its end", name)
			}
		})
	}
}

func TestOOMEvidenceLeavesOutWhatCannotHaveCausedAKill(t *testing.T) {
	g := New(Config{})
	now := time.Now()
	fail := func() {
		ticket := try(g, get("/"), now)
		ticket.MarkFailed()
		g.Gate.Release(ticket, now)
	}
	try(g, Request{Method: "GET", Path: "/", Light: true}, now)
	try(g, get("/events"), now).MarkEndlessStream()
	try(g, get("/poll"), now)
	now = now.Add(time.Minute)
	left := try(g, get("/"), now)
	left.MarkUnanswered()
	if g.Gate.Release(left, now); g.OOMEvidence(now) != (OOMEvidence{}) {
		t.Errorf("after a client has left: %+v", g.OOMEvidence(now))
	}
	if fail(); g.OOMEvidence(now) != (OOMEvidence{LastFailure: now}) {
		t.Errorf("after a single request: %+v", g.OOMEvidence(now))
	}
	try(g, get("/"), now)
	if fail(); g.OOMEvidence(now) != (OOMEvidence{LastFailure: now, LastFailureOfSeveral: now}) {
		t.Errorf("after one of two: %+v", g.OOMEvidence(now))
	}
}

// The kill has freed their memory before they fail, and no sample may have seen it.
func TestOOMEvidenceCountsLongRequests(t *testing.T) {
	g := New(Config{})
	began := time.Now()
	try(g, get("/export"), began)
	second := try(g, get("/export"), began)
	second.MarkFailed()
	now := began.Add(time.Minute)
	if g.Gate.Release(second, now); !g.OOMEvidence(now).LastFailureOfSeveral.Equal(now) {
		t.Errorf("got %+v", g.OOMEvidence(now))
	}
}
