package guard

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestNoGuardRejectsForGood(t *testing.T) {
	const all, trials = 100, 4 // of the requests in 20 s
	for name, c := range map[string]struct {
		resourceMonitor
		used   uint64
		writes bool
		want   int
	}{
		"memory":                 {resourceMonitor{kind: Memory}, 995, true, all},
		"few descriptors":        {resourceMonitor{kind: FileDescriptors, isDefault: true}, 950, true, all},
		"no descriptors":         {resourceMonitor{kind: FileDescriptors}, 995, true, trials},
		"threshold that is set":  {resourceMonitor{kind: Processes}, 950, false, trials},
		"uploads to a full disk": {resourceMonitor{kind: Disk, free: true, isDefault: true}, 1000, true, trials},
		"reads of a full disk":   {resourceMonitor{kind: Disk, free: true, isDefault: true}, 1000, false, all},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := new(fakeSource)
				source.set(100, 1000)
				c.source, c.threshold = source, threshold(t, "90%")
				g, _ := runGuard(t, &c.resourceMonitor)
				try(g, get("/events"), time.Now()).MarkEndlessStream()
				source.set(c.used, 1000)
				look(g, time.Second)
				served := 0
				for range all {
					advance(200 * time.Millisecond)
					if ticket := try(g, Request{Path: "/", Method: map[bool]string{false: "GET", true: "POST"}[c.writes]}, time.Now()); ticket != nil {
						if served++; enter(g) != nil {
							t.Fatal("two requests run above the threshold")
						}
						g.Gate.Release(ticket, time.Now())
					}
				}
				if served != c.want {
					t.Errorf("%d requests were served, want %d", served, c.want)
				}
				if c.want == trials && g.Gate.UnreadyReason(false) == "" {
					t.Error("ready although requests are rejected")
				}
				if advance(trialReadyTimeout); g.Gate.UnreadyReason(false) != "" {
					t.Errorf("a load balancer would never send another request: %s", g.Gate.UnreadyReason(false))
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
	g.SetSuspended(true)
	for i := range maxWaitingRequests + 1 {
		if lacks, mayWait := g.Gate.TryStart(g.Gate.NewTicket(get("/"), now), now); lacks != Memory || mayWait != (i < maxWaitingRequests) {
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
			if why := p.Gate.UnreadyReason(false); (why == "") != ready {
				t.Errorf("a request takes %d of the last 22 MiB: unready for %q", need/mib, why)
			}
		})
	}
}

//test:simulation
func TestOpenStreamShutsOutNoPage(t *testing.T) {
	subscribe := func(path string) Request { return Request{Method: "GET", Path: path, Stream: true} }
	for name, c := range map[string]struct{ stream, page, again Request }{
		"event stream":                  {subscribe("/events"), get("/"), subscribe("/events")},
		"stream that is not announced":  {get("/app/events/1"), get("/app/page"), get("/app/events/2")},
		"WebSocket at the page's path":  {subscribe("/"), get("/"), subscribe("/")},
		"WebSocket below the same path": {subscribe("/a/b/c/socket"), get("/a/b/c/page"), subscribe("/a/b/c/socket")},
	} {
		for _, kind := range []ResourceKind{Memory, Disk} {
			for _, routes := range []string{"own", "light", "beyond the table"} {
				t.Run(name+"/"+string(kind)+"/"+routes, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						source := new(fakeSource)
						source.set(mib, podMemory)
						g, _ := runGuard(t, &resourceMonitor{kind: kind, free: kind == Disk, isDefault: kind == Disk, source: source, threshold: threshold(t, "10%")})
						for i := 0; routes == "beyond the table" && i < maxRoutes; i++ {
							g.Gate.updateAndNotify(func() {
								busy := g.Gate.estimate.add(routeName{prefix: fmt.Sprint(i)}, new(Ticket))
								busy.tickets, busy.proven = 1, 1
							})
						}
						stream, page, again := c.stream, c.page, c.again
						stream.Light, page.Light, again.Light = routes == "light", routes == "light", routes == "light"
						source.set(podMemory, podMemory)
						look(g, time.Minute)
						try(g, stream, time.Now()).MarkEndlessStream()
						look(g, time.Minute)

						waiting := g.Gate.NewTicket(again, time.Now())
						for range 3 {
							if lacks, _ := g.Gate.TryStart(waiting, time.Now()); lacks != kind {
								t.Fatalf("another copy of the stream lacks %q", lacks)
							}
							ticket := try(g, page, time.Now())
							if ticket == nil {
								t.Fatal("the page is shut out")
							}
							g.Gate.Release(ticket, time.Now())
							look(g, trialRequestInterval)
						}
					})
				})
			}
		}
	}
}

func TestStreamsWithNamesInTheirPathsDoNotPileUp(t *testing.T) {
	for _, announced := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			p := newPod(t, 0)
			look(p.Guard, time.Second)
			camera := func(name string) Request {
				return Request{Method: "GET", Path: "/camera/" + name, Light: true, Stream: announced}
			}
			try(p.Guard, camera("door"), time.Now()).MarkEndlessStream()
			p.change(func() { p.base = podMemory * 95 / 100 })
			look(p.Guard, 10*time.Second)
			if try(p.Guard, camera("garden"), time.Now()) != nil {
				t.Errorf("a second heavy stream has started; announced: %t", announced)
			}
			if try(p.Guard, Request{Method: "GET", Path: "/", Light: true}, time.Now()) == nil {
				t.Errorf("the page is shut out; announced: %t", announced)
			}
		})
	}
}
