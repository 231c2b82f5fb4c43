package guard

import (
	"testing"
	"testing/synctest"
	"time"
)

// runLeakingGuard returns a Guard whose handler has just used up a resource with a limit of 1000.
func runLeakingGuard(t *testing.T, kind ResourceKind, isDefault bool) (*Guard, *fakeSource, *fakeLog) {
	source := new(fakeSource)
	source.set(100, 1000)
	g, log := runGuard(t, &resourceMonitor{kind: kind, isDefault: isDefault, freedByRestart: true, source: source, threshold: threshold(t, "90%")})
	g.Gate.Release(enter(g), time.Now())
	source.set(985, 1000)
	look(g, 0)
	return g, source, log
}

// servedInARow returns how many of ten requests start, if each follows the other at once.
func servedInARow(g *Guard) (served int) {
	for range 10 {
		if ticket := enter(g); ticket != nil {
			served++
			g.Gate.Release(ticket, time.Now())
		}
	}
	return served
}

func TestRequestsRunOneAtATimeAfterALeak(t *testing.T) {
	for _, kind := range []ResourceKind{FileDescriptors, Processes} {
		synctest.Test(t, func(t *testing.T) {
			g, _, log := runLeakingGuard(t, kind, true)
			advance(leakDelay - time.Second)
			if g.Gate.UnreadyReason(false) == "" || servedInARow(g) != 1 {
				t.Errorf("%s: the handler has no time to free them", kind)
			}
			advance(2 * time.Second)
			if why := g.Gate.UnreadyReason(false); why != "" || servedInARow(g) != 10 {
				t.Errorf("%s: requests do not get through; unready for %q", kind, why)
			}
			if n := log.with("handler_max_requests"); n != 1 {
				t.Errorf("%s: %d lines name the remedy:\n%s", kind, n, log)
			}

			running := enter(g)
			next := g.Gate.NewTicket(get("/"), time.Now())
			if lacks, mayWait := g.Gate.TryStart(next, time.Now()); lacks != kind || !mayWait {
				t.Errorf("%s: a second request lacks %q, and may wait: %t", kind, lacks, mayWait)
			}
			if lacks := g.Gate.ResourceBlockingQueue(); lacks != "" {
				t.Errorf("%s: no request may wait for a slot", kind)
			}
			g.Gate.Release(running, time.Now())
			if lacks, _ := g.Gate.TryStart(next, time.Now()); lacks != "" {
				t.Errorf("%s: the second request does not follow the first", kind)
			}
		})
	}
}

func TestLeakingHandlerThatFailsGetsOnlyTrials(t *testing.T) {
	for name, end := range map[string]func(*Guard, *Ticket){
		"failure":     func(g *Guard, ticket *Ticket) { ticket.MarkFailed(); g.Gate.Release(ticket, time.Now()) },
		"no response": func(g *Guard, ticket *Ticket) { ticket.MarkUnanswered(); g.Gate.Release(ticket, time.Now()) },
		"hang":        func(*Guard, *Ticket) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g, _, _ := runLeakingGuard(t, FileDescriptors, true)
				advance(leakDelay + time.Second)
				end(g, enter(g))
				advance(trialRequestInterval - time.Second)
				if servedInARow(g) != 0 {
					t.Error("requests still start")
				}
				advance(2 * time.Second)
				if g.Gate.UnreadyReason(false) == "" {
					t.Error("ready, although other pods would serve better")
				}
				if n := servedInARow(g); n != 10 {
					t.Errorf("%d requests were served with and after a successful trial", n)
				}
			})
		})
	}
}

func TestWhatIsNoLeakKeepsRejecting(t *testing.T) {
	for name, c := range map[string]struct {
		isDefault bool
		play      func(*Guard, *fakeSource)
	}{
		"threshold that is set": {play: func(*Guard, *fakeSource) { advance(time.Minute) }},
		"freed meanwhile": {isDefault: true, play: func(g *Guard, source *fakeSource) {
			advance(time.Minute)
			source.set(950, 1000)
			advance(time.Second)
			source.set(985, 1000)
			advance(leakDelay - time.Second)
		}},
		"used by a request": {isDefault: true, play: func(g *Guard, source *fakeSource) {
			source.set(100, 1000)
			advance(2 * time.Second)
			long := enter(g)
			source.set(985, 1000)
			advance(time.Minute)
			g.Gate.Release(long, time.Now())
			advance(time.Second)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g, source, _ := runLeakingGuard(t, FileDescriptors, c.isDefault)
				c.play(g, source)
				if n := servedInARow(g); n != 1 {
					t.Errorf("%d requests were served, want one trial", n)
				}
			})
		})
	}
}

func TestShortageIsExplainedByRequestsAndStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, source, _ := runLeakingGuard(t, FileDescriptors, true)
		expect := func(when string, used uint64, unexplained bool) {
			t.Helper()
			source.set(used, 1000)
			advance(streamReclassifyDelay + time.Second)
			if all := g.Shortages(); len(all) != 1 || all[0].Kind != FileDescriptors || all[0].Unexplained != unexplained {
				t.Errorf("%s: %+v", when, all)
			}
		}
		expect("idle", 901, true)
		ticket := enter(g)
		expect("with a request", 950, false)
		ticket.MarkEndlessStream()
		expect("with a stream that takes the last descriptor", 901, false)
		expect("with a stream and a leak", 950, true)
		source.set(100, 1000)
		advance(time.Second)
		if all := g.Shortages(); len(all) > 0 {
			t.Errorf("afterwards: %+v", all)
		}
	})
}
