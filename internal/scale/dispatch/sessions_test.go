package dispatch

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

var opening, untagged = Session{Enabled: true, Opens: true}, Session{Enabled: true}

// sessionFixture has the pods a-0, a-1 and a-2, oldest first.
type sessionFixture struct {
	testing.TB
	fleet *fleet.Fleet
	entry *fleet.Entry
	d     *Dispatcher
}

func newSessionFixture(t testing.TB, status fleet.PodStatus) *sessionFixture {
	reg, f, _ := newRegistry(t, nil)
	fn := fleettest.NewFunction("a", 3, 3)
	for i := range fn.Pods {
		fn.Pods[i].RunningSince = time.Unix(int64(1+i), 0)
	}
	e := fleettest.Put(f, fn, status)
	return &sessionFixture{t, f, e, reg.DispatcherFor(e)}
}

func withSessions(t *testing.T, status fleet.PodStatus, test func(*sessionFixture)) {
	synctest.Test(t, func(t *testing.T) { test(newSessionFixture(t, status)) })
}

func (s *sessionFixture) pod(i int) *fleet.Pod { return s.entry.Pods()[i] }

func (s *sessionFixture) tagged(i int) Session { return Session{Enabled: true, Tag: tagOf(s.pod(i))} }

func (s *sessionFixture) change(edit func(*function.Function)) {
	fn := *s.entry.Function()
	fn.Pods = slices.Clone(fn.Pods)
	edit(&fn)
	s.fleet.Put(&fn)
}

// send sends a GET, and expects it in a pod, or with "" in none.
func (s *sessionFixture) send(session Session, want string) *testRequest {
	s.Helper()
	r := &testRequest{d: s.d, Waiter: Waiter{Session: session, Request: withMethod("GET")}}
	go func() { _ = r.acquire(s.Context()) }()
	return s.expect(r, want)
}

func (s *sessionFixture) expect(r *testRequest, want string) *testRequest {
	s.Helper()
	synctest.Wait()
	s.d.mu.Lock()
	defer s.d.mu.Unlock()
	got := ""
	if r.HasSlot() {
		got = r.Pod().Info().Name
	}
	if got != want {
		s.Fatalf("%+v is in %q, want %q", r.Session, got, want)
	}
	return r
}

func TestSessionsChoosePods(t *testing.T) {
	for _, status := range []fleet.PodStatus{fleettest.WatchdogStatus(0, 0), oneSlotWith(""), oneSlotWith("GET")} {
		withSessions(t, status, func(s *sessionFixture) {
			call := func(session Session, want string) {
				s.Helper()
				time.Sleep(time.Second)
				s.send(session, want).release(ResultHandled)
			}
			for i := range 3 {
				call(opening, fmt.Sprint("a-", i))
				call(untagged, "a-0")
				call(Session{Enabled: true, Tag: "127.0.0.1:3"}, "a-0")
			}
			fn := *s.entry.Function()
			fn.Pods = slices.Clone(fn.Pods)
			fn.Pods[1].Draining = true
			s.fleet.Put(&fn)
			call(opening, "a-0")
			call(opening, "a-2")
			call(s.tagged(1), "a-1")
			checkIdle(s, s.d)
		})
	}
}

func TestSessionWaitsForItsPodAlone(t *testing.T) {
	withSessions(t, oneSlotWith(""), func(s *sessionFixture) {
		first, second := s.send(s.tagged(1), "a-1"), s.send(s.tagged(1), "")
		s.send(untagged, "a-0")
		s.send(opening, "a-2")
		third, newcomer, another := s.send(s.tagged(1), ""), s.send(opening, ""), s.send(opening, "")
		for _, r := range []*testRequest{first, newcomer, second, another, third} {
			s.expect(r, "a-1").release(ResultHandled)
		}
		if s.d.WaitForOtherPod(s.Context(), &third.Waiter) {
			s.Error("a retry has left its pod")
		}
	})
}

func TestCallsLeaveRoomForSessions(t *testing.T) {
	withSessions(t, oneSlotWith(""), func(s *sessionFixture) {
		s.change(func(fn *function.Function) { fn.Spec.Sessions = time.Hour })
		s.send(untagged, "a-0").release(ResultHandled)
		for range 2 {
			if err := s.d.Admit(&Waiter{Kind: KindAsyncCall}, true); err != nil {
				s.Fatal(err)
			}
		}
		s.send(untagged, "a-0")
	})
}

func TestOnePodDoesNotFillTheQueue(t *testing.T) {
	withSessions(t, oneSlotWith(""), func(s *sessionFixture) {
		s.d.registry.cfg.HoldRequests = 3
		s.send(untagged, "a-0")
		for range 5 {
			s.send(untagged, "")
		}
		first, second := s.send(s.tagged(1), "a-1"), s.send(s.tagged(1), "")
		first.release(ResultHandled)
		s.expect(second, "a-1")
	})
}

func TestSessionLeavesPodThatIsGone(t *testing.T) {
	for _, end := range []func(*function.Function){
		func(fn *function.Function) { fn.Pods = fn.Pods[:2] },
		func(fn *function.Function) { fn.Pods[2].Stopping = true },
		func(fn *function.Function) { fn.Pods[2].Reason, fn.Pods[2].LastExit = "Error", "exit code 1" },
		func(fn *function.Function) { fn.Pods[2].UnreachableNode = "node" },
		func(*function.Function) { time.Sleep(maxSilence) },
	} {
		withSessions(t, oneSlotWith(""), func(s *sessionFixture) {
			session := s.tagged(2)
			s.pod(2).MarkUnreachable()
			r := s.send(session, "")
			s.change(end)
			s.expect(r, "a-0").release(ResultHandled)
			s.send(session, "a-0")
		})
	}
}

func TestHomePodStaysWhenAnOlderOneStarts(t *testing.T) {
	for kind, want := range map[string][2]string{function.KindProcess: {"a-1", "a-1"}, function.KindDeployment: {"", "a-0"}} {
		withSessions(t, fleettest.WatchdogStatus(0, 0), func(s *sessionFixture) {
			s.change(func(fn *function.Function) { fn.Kind = kind })
			s.pod(0).MarkUnreachable()
			early := s.send(untagged, want[0])
			s.pod(0).SetStatus(fleettest.WatchdogStatus(0, 0))
			s.expect(early, want[1])
			s.send(untagged, want[1])
		})
	}
}

func TestRestartedPodDoesNotBecomeHomeAgain(t *testing.T) {
	withSessions(t, fleettest.WatchdogStatus(0, 0), func(s *sessionFixture) {
		s.change(func(fn *function.Function) { fn.Pods[0].UID, fn.Pods[0].RunningSince = "again", time.Now() })
		s.pod(0).SetStatus(fleettest.WatchdogStatus(0, 0))
		s.send(untagged, "a-1")
	})
}

func TestOpenStreamUsesItsSession(t *testing.T) {
	for streams, observer := range []*function.ObserverSidecar{{}, nil} {
		withSessions(t, oneSlotWith(""), func(s *sessionFixture) {
			s.change(func(fn *function.Function) { fn.Pods[0].Observer = observer })
			r := s.send(untagged, "a-0")
			s.d.ConvertToLongLived(&r.Waiter)
			expect := func(unused time.Duration, streams int) {
				time.Sleep(time.Hour)
				if p := s.d.demand(time.Now()).Pods["a-0"]; time.Since(p.LastSession) != unused || p.SessionStreams != streams {
					s.Errorf("%+v, want %s without use and %d streams", p, unused, streams)
				}
			}
			expect(0, streams)
			r.release(ResultHandled)
			expect(time.Hour, 0)
		})
	}
}

// The time of a request must not depend on how many wait for another pod.
func BenchmarkSessionBesideFullPod(b *testing.B) {
	for _, waiting := range []int{10, 10_000} {
		b.Run(fmt.Sprint(waiting), func(b *testing.B) {
			s := newSessionFixture(b, oneSlotWith(""))
			s.d.registry.cfg.HoldRequests = 2 * waiting
			for range 1 + waiting {
				if w := (&Waiter{Session: untagged, ready: make(chan struct{}, 1)}); s.d.Admit(w, true) == nil && !w.HasSlot() {
					s.d.enqueue(w)
				}
			}
			session := s.tagged(1)
			for b.Loop() {
				if err := (&testRequest{s.d, Waiter{Session: session}}).run(b.Context()); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
