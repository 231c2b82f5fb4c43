package autoscaler

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestSummary(t *testing.T) {
	const settle = 3 * time.Minute
	running := func(n float64) func(*simulation) {
		return func(s *simulation) { s.d.Running = n; s.run(settle) }
	}
	// drop has 45 requests on 5 replicas, and then 2.
	drop := func(s *simulation, after time.Duration) { running(45)(s); s.d.Running = 2; s.run(after) }
	sleepy := func(s *simulation) {
		s.spec.ScaleToZero, s.spec.ZeroAfter = true, 5*time.Minute
		s.step(time.Second)
	}
	for _, c := range []struct {
		want string
		play func(*simulation)
		situation
	}{
		{want: "23 requests running, 9 per replica: 3 replicas", play: running(22.7)},
		{want: "1 request running, 9 per replica: 1 replica", play: running(1)},
		{want: "on average 18.04 requests running, 9 per replica: 3 replicas", play: running(18.04)},
		{want: "on average 0.03 requests running, 9 per replica: 1 replica", play: running(0.03)},
		{want: "no requests running: 1 replica, the minimum", play: running(0)},
		{want: "2 requests running, 9 per replica: 1 replica is enough, but the minimum is 3", play: func(s *simulation) { s.spec.Min = 3; running(2)(s) }},
		{want: "230 requests running, 9 per replica: 26 replicas needed, but the maximum is 20", play: running(230)},
		{want: "20 requests running and 3 waiting, 9 per replica: 3 replicas", play: func(s *simulation) { s.d.Queued = 3; running(20)(s) }},
		{want: "20 requests running and 600 waiting count as 30, 9 per replica: 4 replicas", play: func(s *simulation) {
			s.d.Backlog, s.d.Service = 600, 100*time.Millisecond
			running(20)(s)
		}},
		{want: "20 requests running and some rejected count as 25, 9 per replica: 3 replicas", play: func(s *simulation) { s.d.Rejected = 5; running(20)(s) }},
		{want: "23 requests per second, 9 per replica: 3 replicas", play: func(s *simulation) { s.spec.Type, s.d.Rate = function.RPS, 23; s.run(settle) }},
		{want: "1 request per second, 9 per replica, but running and waiting requests fill 2.5 replicas: 3 replicas", play: func(s *simulation) {
			s.spec.Type, s.d.Rate, s.d.MaxInflight = function.RPS, 1, 2
			running(5)(s)
		}},
		{want: "1000 milli-CPU in use, 450 per replica: 3 replicas", play: func(s *simulation) {
			s.spec.Type, s.spec.Target, s.d.CPU = function.CPU, 500, 1000
			s.run(settle)
		}},
		{want: "5 requests running and 18 waiting, 9 per replica: 3 replicas", play: func(s *simulation) {
			s.spec.Type, s.d.Backlog = function.Queue, 18
			running(5)(s)
		}},
		{want: "on average 31 requests at once in the last minute, 9 per replica: 4 replicas", play: func(s *simulation) { drop(s, 20*time.Second) }},
		{want: "on average 30 requests at once in the last 6 seconds, 9 per replica: 4 replicas", play: func(s *simulation) {
			running(0)(s)
			s.d.Running = 180
			s.step(time.Second)
		}},
		{want: "2 requests running, 9 per replica: 1 replica is enough, but 5 stay for another 40s in case the load rises", play: func(s *simulation) {
			s.d.Replicas, s.d.Started, s.d.Running = 5, 5, 2
			s.run(21 * time.Second)
		}},
		{want: "2 requests running, 9 per replica: 1 replica is enough, but 5 stay because they were needed in the last 10m (weir/down-window)", play: func(s *simulation) {
			s.spec.DownWindow = 10 * time.Minute
			drop(s, settle)
		}},
		{want: "2 requests running, 9 per replica: 1 replica is enough, but 4 stay because one step removes at most half", play: func(s *simulation) {
			running(2)(s)
			s.d.Replicas, s.d.Started = 8, 8
			s.step(time.Second)
		}},
		{want: "2 requests running, 9 per replica: 1 replica is enough, but 5 stay because the load of 1 replica is unknown", play: func(s *simulation) {
			running(45)(s)
			s.d.UnreadPods, s.d.Running = 1, 2
			s.run(settle)
		}},
		{want: "no requests for 1m 20s: 1 replica; scales to zero in 3m 40s", play: func(s *simulation) { sleepy(s); s.run(80 * time.Second) }},
		{want: "no requests running: 1 replica, the minimum", play: func(s *simulation) { sleepy(s); s.d.DirectRequests = true; s.run(time.Minute) }},
		{want: "no requests for 10s: 1 replica is enough, but 3 stay in case the load rises; scales to zero in 20s", play: func(s *simulation) {
			s.spec.ScaleToZero, s.spec.ZeroAfter, s.d.Replicas, s.d.Started = true, 30*time.Second, 3, 3
			s.run(11 * time.Second)
		}},
		{want: "no requests for 5m: scaling to zero", play: func(s *simulation) { sleepy(s); s.run(5 * time.Minute) }},
		{want: "no requests: scaled to zero until the next one", play: func(s *simulation) { sleepy(s); s.run(6 * time.Minute) }},
		{want: "no requests for 6m, but 1 replica stays because another instance of weir does not respond", play: func(s *simulation) {
			sleepy(s)
			s.d.PeersRead = false
			s.run(6 * time.Minute)
		}},
		{want: "no requests for 6m, but 1 replica stays because its Service bypasses weir", play: func(s *simulation) {
			sleepy(s)
			s.d.DirectRequests, s.d.KeepReason = true, "its Service bypasses weir"
			s.run(6 * time.Minute)
		}},
		{want: "needed by shop.ns 1m 20s ago: 1 replica; scales to zero in 3m 40s", situation: situation{neededBy: "shop.ns"},
			play: func(s *simulation) { sleepy(s); s.run(80 * time.Second) }},
		{want: "2 requests or connections open: 1 replica, the minimum", situation: situation{open: 2}, play: func(s *simulation) { sleepy(s); s.d.Open = 2; s.run(settle) }},
		{want: "3 requests waiting, 9 per replica: 1 replica; requests wait for the dependency db.ns to start", situation: situation{awaited: "db.ns"},
			play: func(s *simulation) { s.d.Waiting = 3; s.run(settle) }},
		{want: "wake-up time of the schedule: 2 replicas", play: func(s *simulation) {
			sleepy(s)
			s.spec.AtStart, s.spec.Schedule = 2, &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)}}
			s.run(time.Hour - time.Second)
		}},
		{want: "no requests since the scheduled wake-up 2m ago: 1 replica; scales to zero in 3m", play: func(s *simulation) {
			sleepy(s)
			s.spec.Schedule = &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)}}
			s.run(62 * time.Minute)
		}},
		{want: "requests are waiting: starting from zero", situation: situation{open: 1}, play: func(s *simulation) { s.d.Replicas, s.d.Started, s.d.Waiting = 0, 0, 1; s.step(time.Second) }},
		{want: "requests are waiting: starting 1 replica", play: func(s *simulation) { s.d.Replicas, s.d.Started, s.d.Waiting = 0, 0, 1; s.run(3 * time.Second) }},
		{want: "scale to zero is off: 1 replica, the minimum", play: func(s *simulation) { s.d.Replicas, s.d.Started, s.d.NeverScaled = 0, 0, true; s.step(time.Second) }},
		{want: "another autoscaler, such as an HPA, has set 4 replicas", play: func(s *simulation) { s.d.Replicas, s.d.ExternallyScaled = 4, true; s.run(settle) }},
		{want: "stopped by its owner (weir/stopped): no replicas", play: func(s *simulation) { s.spec.Stopped = true; s.run(settle) }},
		{want: "runs outside of weir, which does not scale it", play: func(s *simulation) { s.d.Fixed = true; s.run(settle) }},
		{want: "the load is unknown because no replica reports metrics: 1 replica stays", play: func(s *simulation) { s.d.LoadKnown = false; s.run(settle) }},
		{want: "1 replica requested, but no replica can start: exit status 1", situation: situation{failure: "exit status 1"},
			play: func(s *simulation) { s.d.Started = 0; s.decide(time.Second) }},
		{want: "23 requests running, 9 per replica: 3 replicas; 2 have not started (Unschedulable)", situation: situation{startReason: "Unschedulable"},
			play: func(s *simulation) { running(23)(s); s.d.Started = 1; s.decide(time.Second) }},
		{want: "no requests running: 1 replica, the minimum; it is starting", play: func(s *simulation) { s.d.Started = 0; s.decide(time.Second) }},
		{want: "no decision yet; the first one follows in a second", play: func(*simulation) {}},
	} {
		spec := target10()
		spec.Proportion = 0.9
		s := newSimulation(t, spec, 1)
		c.play(s)
		if got := s.last.summary(c.situation); got != c.want {
			t.Errorf("got  %s\nwant %s\n%s", got, c.want, s.last.Why())
		}
	}
}

func TestSummaryOfARunningAutoscaler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, zeroSpec(), 0)
		c.run(func(a *Autoscaler) {
			expect := func(want string) {
				t.Helper()
				if got := explain(a, c).Summary; got != want {
					t.Errorf("got %q, want %q", got, want)
				}
			}
			report := func(d fleet.Demand) {
				c.mu.Lock()
				defer c.mu.Unlock()
				d.Function = "f.ns"
				c.report.Functions = []fleet.Demand{d}
			}
			expect("no decision yet; the first one follows in a second")
			wait(Tick)
			c.setReplicas(1)
			expect("just woken: 1 replica")
			wait(10 * time.Second)
			report(fleet.Demand{LastWake: time.Now(), NeededBy: "shop.ns"})
			wait(20 * time.Second)
			expect("needed by shop.ns 20s ago: 1 replica; scales to zero in 40s")
			report(fleet.Demand{Waiting: 1, WaitingSeconds: 1, LastStart: time.Now(), Awaits: "db.ns"})
			wait(Tick)
			expect("1 request waiting, 5 per replica: 1 replica; requests wait for the dependency db.ns to start")
			if got := a.ownActivities("")["f.ns"].Summary; got != explain(a, c).Summary {
				t.Errorf("the dashboard gets %q", got)
			}
		})
	})
}

var (
	// division matches the load or its two parts, the target, what requests fill, and the result.
	division = regexp.MustCompile(`^(?:.* counts? as |on average )?([0-9.]+)(?: requests? running and ([0-9.]+))?[^,]*, ([0-9.]+) per replica(?:, but .* fill ([0-9.]+) replicas?)?: ([0-9]+) replica`)
	badWords = regexp.MustCompile(`(^| )1 (requests|replicas|pods|stay|are|have)\b|(^| )([02-9]|[0-9.]{2,}) (request|replica|pod|stays|is|has)\b|NaN|Inf|-[0-9]|%!`)
)

// summaryViolations checks a summary as a reader would, for the random decisions of the property test.
func summaryViolations(d Decision) (all []string) {
	text := d.summary(situation{})
	if badWords.MatchString(text) {
		all = append(all, "wrong words: "+text)
	}
	m := division.FindStringSubmatch(text)
	if m == nil {
		if strings.Contains(text, "per replica") {
			all = append(all, "no division: "+text)
		}
		return all
	}
	n := func(i int) float64 { f, _ := strconv.ParseFloat(m[i], 64); return f }
	needed := max((n(1)+n(2))/n(3), n(4))
	if min(maxWanted, math.Ceil(needed*(1-1e-9))) != n(5) {
		all = append(all, "the numbers do not add up: "+text)
	}
	if !strings.Contains(text[len(m[0])-len(m[5]+" replica"):], strconv.Itoa(d.Replicas)) {
		all = append(all, "the replicas are missing: "+text)
	}
	return all
}
