package resource

import (
	"context"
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
				g.Gate.Try(Request{Path: "/events"}, time.Now()).Responding(true)
				source.set(c.used, 1000)
				look(g, time.Second)
				served := 0
				for range all {
					advance(200 * time.Millisecond)
					if ticket := g.Gate.Try(Request{Path: "/", Writes: c.writes}, time.Now()); ticket != nil {
						if served++; enter(g) != nil {
							t.Fatal("two requests run above the threshold")
						}
						g.Gate.Leave(ticket, time.Now())
					}
				}
				if served != c.want {
					t.Errorf("%d requests were served, want %d", served, c.want)
				}
				if c.want == trials && g.Gate.Unready() == "" {
					t.Error("ready although requests are rejected")
				}
				if advance(trialReadyTime); g.Gate.Unready() != "" {
					t.Errorf("a load balancer would never send another request: %s", g.Gate.Unready())
				}
				if g.Gate.Try(Request{Path: "/events"}, time.Now()) != nil {
					t.Error("streams pile up above the threshold")
				}
			})
		})
	}
}

func TestGateServesInOrderAndBoundsTheWait(t *testing.T) {
	g, now := &Gate{allowed: allowAll}, time.Now()
	g.allowed.running = 1
	ticket := g.Try(Request{}, now)
	var waiting []*waiter
	for range maxWaiting {
		waiting = append(waiting, g.join(Request{}, now))
	}
	if err := g.join(Request{}, now).err; err != Shortage(Memory) {
		t.Errorf("one request too many: %v", err)
	}
	for i, w := range waiting {
		if g.Leave(ticket, now); w.ticket == nil || g.Waiting() != maxWaiting-1-i {
			t.Fatalf("it is the turn of request %d, and %d wait", i, g.Waiting())
		}
		ticket = w.ticket
	}
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := g.Wait(ctx, Request{}, cancel); err != Shortage(Memory) || g.Waiting() != 0 {
		t.Errorf("after its context has ended: %v, and %d wait", err, g.Waiting())
	}
}
