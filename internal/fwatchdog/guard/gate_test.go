package guard

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestNoGuardRejectsForGood(t *testing.T) {
	const all, trials = 100, 4 // of the requests in 20 s
	for name, c := range map[string]struct {
		monitor
		used   uint64
		writes bool
		want   int
	}{
		"memory":                 {monitor{kind: Memory}, 995, true, all},
		"few descriptors":        {monitor{kind: FileDescriptors, isDefault: true}, 950, true, all},
		"no descriptors":         {monitor{kind: FileDescriptors, isDefault: true}, 995, true, trials},
		"threshold that is set":  {monitor{kind: Processes}, 950, false, trials},
		"uploads to a full disk": {monitor{kind: Disk, free: true, isDefault: true}, 1000, true, trials},
		"reads of a full disk":   {monitor{kind: Disk, free: true, isDefault: true}, 1000, false, all},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := new(fakeSource)
				source.set(100, 1000)
				c.source, c.threshold = source, threshold(t, "90%")
				g, _ := runGuard(t, &c.monitor)
				try(g, get("/events"), time.Now()).MarkEndless()
				source.set(c.used, 1000)
				look(g, time.Second)
				served := 0
				for range all {
					advance(200 * time.Millisecond)
					if ticket := try(g, Request{Path: "/", Method: map[bool]string{false: "GET", true: "POST"}[c.writes]}, time.Now()); ticket != nil {
						if served++; enter(g) != nil {
							t.Fatal("two requests run above the threshold")
						}
						g.Gate.Leave(ticket, time.Now())
					}
				}
				if served != c.want {
					t.Errorf("%d requests were served, want %d", served, c.want)
				}
				if c.want == trials && g.Gate.Unready(false) == "" {
					t.Error("ready although requests are rejected")
				}
				if advance(trialReadyTime); g.Gate.Unready(false) != "" {
					t.Errorf("a load balancer would never send another request: %s", g.Gate.Unready(false))
				}
				if try(g, get("/events"), time.Now()) != nil {
					t.Error("streams pile up above the threshold")
				}
			})
		})
	}
}

func TestWaitingRequestsAreBounded(t *testing.T) {
	g, now := New(Config{}), time.Now()
	g.Suspend(true)
	for i := range maxWaiting + 1 {
		if lacks, mayWait := g.Gate.Try(g.Gate.Join(get("/"), now), now); lacks != Memory || mayWait != (i < maxWaiting) {
			t.Fatalf("request %d lacks %q, and may wait: %t", i, lacks, mayWait)
		}
	}
}

func TestNotReadyWhenAMediumRequestNoLongerFits(t *testing.T) {
	for need, ready := range map[uint64]bool{2 * mib: true, 16 * mib: false} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, need)
			p.change(func() { p.base = 208 * mib })
			advance(time.Minute)
			p.start()
			advance(time.Second)
			if why := p.Gate.Unready(false); (why == "") != ready {
				t.Errorf("a request takes %d of the last 22 MiB: unready for %q", need/mib, why)
			}
		})
	}
}
