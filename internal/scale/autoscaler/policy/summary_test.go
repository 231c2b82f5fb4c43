package policy

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// String puts the headline and the facts on one line.
func (m Summary) String() string {
	text := m.Headline
	for _, f := range m.Facts {
		text += " | " + f.Label + ": " + f.Text
	}
	return text
}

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
		SummaryContext
	}{
		{want: "3 replicas for 23 requests at once | Load: 23 requests running | Target: 9 per replica", play: running(22.7)},
		{want: "1 replica for 1 request at once | Load: 1 request running | Target: 9 per replica", play: running(1)},
		{want: "3 replicas for 18.04 requests at once | Load: on average 18.04 requests running | Target: 9 per replica", play: running(18.04)},
		{want: "1 replica for 0.3 requests at once | Load: on average 0.3 requests running | Target: 9 per replica", play: running(0.3)},
		{want: "1 replica for a light load | Load: less than 0.1 requests at once | Target: 9 per replica", play: running(0.0007)},
		{want: "1 replica, the minimum | Load: no requests running", play: running(0)},
		{want: "3 replicas, the minimum | Load: 2 requests running | Target: 9 per replica", play: func(s *simulation) { s.spec.Min = 3; running(2)(s) }},
		{want: "needs 26 replicas, but the maximum is 20 | Load: 230 requests running | Target: 9 per replica", play: running(230)},
		{want: "3 replicas for 23 requests at once | Load: 20 requests running and 3 waiting | Target: 9 per replica", play: func(s *simulation) { s.d.Queued = 3; running(20)(s) }},
		{want: "4 replicas for 30 requests at once | Load: 20 requests running and 600 waiting count as 30 | Target: 9 per replica", play: func(s *simulation) {
			s.d.Backlog, s.d.Service = 600, 100*time.Millisecond
			running(20)(s)
		}},
		{want: "3 replicas for 25 requests at once | Load: 20 requests running and some rejected count as 25 | Target: 9 per replica", play: func(s *simulation) { s.d.Rejected = 5; running(20)(s) }},
		{want: "3 replicas for 23 requests per second | Load: 23 requests per second | Target: 9 per replica", play: func(s *simulation) { s.spec.Type, s.d.Rate = function.ScaleTypeRPS, 23; s.run(settle) }},
		{want: "3 replicas to fit all running and waiting requests | Load: 1 request per second | Target: 9 per replica | Capacity: running and waiting requests fill 2.5 replicas", play: func(s *simulation) {
			s.spec.Type, s.d.Rate, s.d.MaxInflight = function.ScaleTypeRPS, 1, 2
			running(5)(s)
		}},
		{want: "3 replicas for 1000 milli-CPU in use | Load: 1000 milli-CPU in use | Target: 450 per replica", play: func(s *simulation) {
			s.spec.Type, s.spec.Target, s.d.CPU = function.ScaleTypeCPU, 500, 1000
			s.run(settle)
		}},
		{want: "3 replicas for 23 requests at once | Load: 5 requests running and 18 waiting | Target: 9 per replica", play: func(s *simulation) {
			s.spec.Type, s.d.Backlog = function.ScaleTypeQueue, 18
			running(5)(s)
		}},
		{want: "4 replicas for the load of the last minute | Load: on average 31 requests at once in the last minute | Target: 9 per replica", play: func(s *simulation) { drop(s, 20*time.Second) }},
		{want: "4 replicas for the load of the last 6 seconds | Load: on average 30 requests at once in the last 6 seconds | Target: 9 per replica", play: func(s *simulation) {
			running(0)(s)
			s.d.Running = 180
			s.step(time.Second)
		}},
		{want: "keeps 5 replicas for another 40s in case the load rises | Load: 2 requests running | Target: 9 per replica | Needed: 1 replica", play: func(s *simulation) {
			s.d.Replicas, s.d.Started, s.d.Running = 5, 5, 2
			s.run(21 * time.Second)
		}},
		{want: "keeps 5 replicas because they were needed in the last 10m (weir/down-window) | Load: 2 requests running | Target: 9 per replica | Needed: 1 replica", play: func(s *simulation) {
			s.spec.DownWindow = 10 * time.Minute
			drop(s, settle)
		}},
		{want: "keeps 4 replicas because one step removes at most half | Load: 2 requests running | Target: 9 per replica | Needed: 1 replica", play: func(s *simulation) {
			running(2)(s)
			s.d.Replicas, s.d.Started = 8, 8
			s.step(time.Second)
		}},
		{want: "keeps 5 replicas because the load of 1 replica is unknown | Load: 2 requests running | Target: 9 per replica | Needed: 1 replica", play: func(s *simulation) {
			running(45)(s)
			s.d.UnreadPods, s.d.Running = 1, 2
			s.run(settle)
		}},
		{want: "scales to zero in 3m 40s unless it is used | Load: no requests for 1m 20s", play: func(s *simulation) { sleepy(s); s.run(80 * time.Second) }},
		{want: "1 replica, the minimum | Load: no requests running", play: func(s *simulation) { sleepy(s); s.d.ZeroBlocker = bypassed; s.run(time.Minute) }},
		{want: "keeps 3 replicas in case the load rises | Load: no requests for 10s | Needed: 1 replica | Next: scales to zero in 20s", play: func(s *simulation) {
			s.spec.ScaleToZero, s.spec.ZeroAfter, s.d.Replicas, s.d.Started = true, 30*time.Second, 3, 3
			s.run(11 * time.Second)
		}},
		{want: "scaling to zero after 5m without requests", play: func(s *simulation) { sleepy(s); s.run(5 * time.Minute) }},
		{want: "scaled to zero until the next request", play: func(s *simulation) { sleepy(s); s.run(6 * time.Minute) }},
		{want: "keeps 1 replica because another instance of weir does not respond | Load: no requests for 6m", play: func(s *simulation) {
			sleepy(s)
			s.d.PeersRead = false
			s.run(6 * time.Minute)
		}},
		{want: "keeps 1 replica because its Service bypasses weir | Load: no requests for 6m | Remedy: route it through weir", play: func(s *simulation) {
			sleepy(s)
			s.d.ZeroBlocker = bypassed
			s.run(6 * time.Minute)
		}},
		{want: "scales to zero in 3m 40s unless it is used | Load: needed by shop.ns 1m 20s ago", SummaryContext: SummaryContext{NeededBy: "shop.ns"},
			play: func(s *simulation) { sleepy(s); s.run(80 * time.Second) }},
		{want: "1 replica, the minimum | Load: 2 requests or connections open", SummaryContext: SummaryContext{Open: 2}, play: func(s *simulation) { sleepy(s); s.d.Open = 2; s.run(settle) }},
		{want: "requests wait for the dependency db.ns to start | Scaling: 1 replica for 3 requests at once | Load: 3 requests waiting | Target: 9 per replica", SummaryContext: SummaryContext{AwaitedDependency: "db.ns"},
			play: func(s *simulation) { s.d.Waiting = 3; s.run(settle) }},
		{want: "starting 2 replicas on schedule", play: func(s *simulation) {
			sleepy(s)
			s.spec.AtStart, s.spec.Schedule = 2, &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)}}
			s.run(time.Hour - time.Second)
		}},
		{want: "scales to zero in 3m unless it is used | Load: no requests since the scheduled wake-up 2m ago", play: func(s *simulation) {
			sleepy(s)
			s.spec.Schedule = &function.Schedule{Location: time.UTC, WakeUp: []function.TimeOfDay{function.TimeOfDay(13 * time.Hour)}}
			s.run(62 * time.Minute)
		}},
		{want: "starting from zero for waiting requests", SummaryContext: SummaryContext{Open: 1}, play: func(s *simulation) {
			s.d.Replicas, s.d.Started, s.d.Waiting, s.d.Open = 0, 0, 1, 1
			s.step(time.Second)
		}},
		{want: "starting 1 replica for waiting requests", play: func(s *simulation) { s.d.Replicas, s.d.Started, s.d.Waiting = 0, 0, 1; s.run(3 * time.Second) }},
		{want: "starting 1 replica because scale to zero is off", play: func(s *simulation) { s.d.Replicas, s.d.Started, s.d.NeverScaled = 0, 0, true; s.step(time.Second) }},
		{want: "4 replicas, set by another autoscaler", play: func(s *simulation) { s.d.Replicas, s.d.ExternallyScaled = 4, true; s.run(settle) }},
		{want: "stopped by its owner (weir/stopped)", play: func(s *simulation) { s.spec.Stopped = true; s.run(settle) }},
		{want: "runs outside of weir, which does not scale it", play: func(s *simulation) { s.d.Fixed = true; s.run(settle) }},
		{want: "keeps 1 replica because no replica reports its load", play: func(s *simulation) { s.d.LoadKnown = false; s.run(settle) }},
		{want: "no replica can start: exit status 1", SummaryContext: SummaryContext{Failure: "exit status 1"},
			play: func(s *simulation) { s.d.Started = 0; s.decide(time.Second) }},
		{want: "2 replicas have not started (Unschedulable) | Scaling: 3 replicas for 23 requests at once | Load: 23 requests running | Target: 9 per replica", SummaryContext: SummaryContext{StartReason: "Unschedulable"},
			play: func(s *simulation) { running(23)(s); s.d.Started = 1; s.decide(time.Second) }},
		{want: "1 replica, the minimum | Load: no requests running | Starting: 1 replica", play: func(s *simulation) { s.d.Started = 0; s.decide(time.Second) }},
		{want: "needs 2 replicas for lack of memory, but the maximum is 1; raise the memory limit, or for a leak set handler_max_requests | Load: 2 requests running and 2 waiting | Target: 9 per replica | Capacity: running and waiting requests fill 2 replicas", SummaryContext: SummaryContext{WaitsFor: "memory"}, play: func(s *simulation) { s.spec.Max, s.d.SaturatedAt, s.d.Held = 1, 2, 2; running(4)(s) }},
		{want: "needs 2 replicas, but the maximum is 1 | Load: 10 requests running | Target: 9 per replica", play: func(s *simulation) { sleepy(s); s.spec.Max, s.d.BusyReason = 1, "GET / is still open"; running(10)(s) }},
		{want: "keeps 5 replicas because scaling down could cut off a request | Load: 2 requests running | Target: 9 per replica | Needed: 1 replica | Remedy: ADVICE", play: func(s *simulation) {
			s.d.UnreadyBusy, s.d.DrainAdvice = true, "ADVICE"
			drop(s, settle)
		}},
		{want: "no decision yet; the first one follows in a second", play: func(*simulation) {}},
	} {
		spec := target10()
		spec.Proportion = 0.9
		s := newSimulation(t, spec, 1)
		c.play(s)
		if got := s.last.Summary(c.SummaryContext).String(); got != c.want {
			t.Errorf("got  %s\nwant %s\n%s", got, c.want, s.last.Explain())
		}
	}
}

var (
	// division matches the load or its two parts, the target, and what requests fill. quotient matches the result.
	division = regexp.MustCompile(`Load: (?:.* counts? as |on average )?([0-9.]+)(?: requests? running and ([0-9.]+))?[^|]*\| Target: ([0-9.]+) per replica(?: \| Capacity: .* fill ([0-9.]+))?`)
	quotient = regexp.MustCompile(`(?:^|^needs |Needed: )([0-9]+) replica`)
	badWords = regexp.MustCompile(`(^| )1 (requests|replicas|pods|stay|are|have)\b|(^| )([02-9]|[0-9.]{2,}) (request|replica|pod|stays|is|has)\b|NaN|Inf|-[0-9]|%!`)
)

// summaryViolations checks a summary as a reader would, for the random decisions of the property test.
func summaryViolations(d Decision) (all []string) {
	text, headline := d.Summary(SummaryContext{}).String(), d.Summary(SummaryContext{}).Headline
	if headline == "" || d.Explain() == "" {
		all = append(all, "no explanation: "+text)
	}
	if badWords.MatchString(text) || d.Replicas > d.From && strings.HasPrefix(headline, "keeps") {
		all = append(all, "wrong words: "+text)
	}
	m := division.FindStringSubmatch(text)
	if m == nil {
		if strings.Contains(text, "per replica") && !strings.Contains(text, "Load: less than") {
			all = append(all, "no division: "+text)
		}
		return all
	}
	n := func(i int) float64 { f, _ := strconv.ParseFloat(m[i], 64); return f }
	needed := int(min(maxDesiredReplicas, math.Ceil(max((n(1)+n(2))/n(3), n(4))*(1-1e-9))))
	if needed < d.Replicas && d.Replicas <= d.Min { // the load is not the cause
		return all
	}
	if q := quotient.FindStringSubmatch(text); q == nil || q[1] != strconv.Itoa(needed) {
		all = append(all, "the numbers do not add up: "+text)
	}
	if !strings.Contains(headline, strconv.Itoa(d.Replicas)) {
		all = append(all, "the replicas are missing: "+text)
	}
	return all
}

func TestPanicModeIsNamedOnlyIfItDecides(t *testing.T) {
	d := Decision{Reason: ReasonPanic, InPanicMode: true, Load: 2, Stable: 0.1, Panic: 2, Target: 9, Wanted: 1, Min: 1, Max: 20, parts: loadParts{known: true}}
	if why := d.Explain(); strings.Contains(why, "panic") {
		t.Errorf("for two requests: %s", why)
	}
	d.Panic = 20
	d.Wanted = 3
	if why := d.Explain(); !strings.Contains(why, "panic mode") {
		t.Errorf("for a burst: %s", why)
	}
}
