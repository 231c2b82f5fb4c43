package policy

import (
	"maps"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// These tables test each rule alone. The rules for what counts as load, and those for the idle time, need a history, and have
// their tables beside their files or in decide_test.go.

// ruleCase gives a rule a choice of in replicas for the load. The function has 8, which have started and were all read.
type ruleCase struct {
	given    func(*evaluation)
	in, want int
	// reason is empty if the rule leaves it alone. says is a part of its sentence, or empty if it gives none.
	reason Reason
	says   string
}

type ruleCases map[string]ruleCase

func newEvaluation(given func(*evaluation)) *evaluation {
	d := &Demand{Replicas: 8, Started: 8, LoadKnown: true, Complete: true, PeersRead: true}
	e := new(new(State).begin(noon, target10(), d))
	if given != nil {
		given(e)
	}
	return e
}

func (cases ruleCases) check(t *testing.T, rule func(*evaluation, choice) choice) {
	t.Helper()
	for name, c := range cases {
		e := newEvaluation(c.given)
		in := choice{replicas: c.in, needed: c.in}
		e.want(in)
		got := rule(e, in)
		saysIt := strings.Contains(got.why.text, c.says) && (got.why.text == "") == (c.says == "")
		if got.replicas != c.want || got.reason != c.reason || !saysIt {
			t.Errorf("%s: %d (%s) %q, want %d (%s) %q", name, got.replicas, got.reason, got.why.text, c.want, c.reason, c.says)
		}
	}
}

// minuteAfter applies a new rule to 8 replicas with 60 requests, and a minute later to the case.
func minuteAfter[R any](apply func(*R, *evaluation, choice) choice) func(*evaluation, choice) choice {
	return func(e *evaluation, c choice) choice {
		var rule R
		before := *e
		before.Demand = new(*e.Demand)
		before.Running = 60
		apply(&rule, &before, choice{replicas: 6})
		e.at += time.Minute
		return apply(&rule, e, c)
	}
}

func TestRuleWake(t *testing.T) {
	ruleCases{
		"no requests": {reason: ReasonAtZero, says: "until the next request"},
		"a request":   {given: func(e *evaluation) { e.Waiting = 1 }, want: 1, reason: ReasonWake, says: "for waiting requests"},
		"a call":      {given: func(e *evaluation) { e.Backlog = 1 }, want: 1, reason: ReasonWake, says: "for waiting requests"},
		"a dependent": {given: func(e *evaluation) { e.Dependents = Dependents{Count: 1, Wakes: true} }, want: 1, reason: ReasonWake, says: "needed by"},
		"never run":   {given: func(e *evaluation) { e.NeverScaled = true }, want: 1, reason: ReasonReplicaBounds, says: "scale to zero is off"},
		"working hours": {want: 1, reason: ReasonSchedule, says: "working hours", given: func(e *evaluation) {
			e.spec.WorkingHours, _ = function.ParseWorkingHours("11:00-13:00")
		}},
	}.check(t, func(e *evaluation, _ choice) choice {
		var w wake
		e.present = 0
		w.observe(e)
		e.at += FallbackWakeDelay
		return w.choose(e)
	})
}

func TestRuleSleep(t *testing.T) {
	for name, c := range map[string]struct {
		given              func(*evaluation)
		sleeps, hibernates bool
	}{
		"idle":           {given: func(*evaluation) {}, sleeps: true},
		"not for long":   {given: func(e *evaluation) { e.out.IdleAfter = time.Second }},
		"not yet known":  {given: func(e *evaluation) { e.idleKnown = false }},
		"open request":   {given: func(e *evaluation) { e.Open = 1 }},
		"a dependent":    {given: func(e *evaluation) { e.Dependents.Count = 1 }},
		"blocked":        {given: func(e *evaluation) { e.ZeroBlocker = bypassed }},
		"can hibernate":  {given: func(e *evaluation) { e.out.Hibernates = true }, hibernates: true},
		"never to sleep": {given: func(e *evaluation) { e.spec.ScaleToZero = false }},
	} {
		e := newEvaluation(makeIdle)
		c.given(e)
		if maySleep(e) != c.sleeps || mayHibernate(e) != c.hibernates {
			t.Errorf("%s: sleeps %t, hibernates %t", name, maySleep(e), mayHibernate(e))
		}
	}
}

func makeIdle(e *evaluation) {
	e.spec.ScaleToZero = true
	e.idleKnown = true
}

func TestRuleExplainBlockedZero(t *testing.T) {
	blocked := func(e *evaluation) { makeIdle(e); e.ZeroBlocker = bypassed }
	ruleCases{
		"at rest":            {given: blocked, in: 8, want: 8, reason: ReasonZeroBlocked, says: bypassed.Cause},
		"still scaling down": {given: blocked, in: 4, want: 4},
		"not idle":           {given: func(e *evaluation) { e.ZeroBlocker = bypassed }, in: 8, want: 8},
	}.check(t, explainBlockedZero)
}

func TestRuleWithoutLoad(t *testing.T) {
	ruleCases{
		"enough":        {want: 8, reason: ReasonNoData, says: "no replica reports its load"},
		"below minimum": {given: func(e *evaluation) { e.out.Min = 9 }, want: 9, reason: ReasonReplicaBounds, says: "the minimum"},
	}.check(t, func(e *evaluation, _ choice) choice { return withoutLoad(e) })
}

func TestRulePanicMode(t *testing.T) {
	ruleCases{
		"below twice the pods": {given: func(e *evaluation) { e.out.Panic = 150 }, in: 9, want: 9},
		"twice the pods":       {given: func(e *evaluation) { e.out.Panic = 160 }, in: 9, want: 16, reason: ReasonPanic},
		"woken":                {given: func(e *evaluation) { e.woken = true }, in: 2, want: 8, reason: ReasonPanic, says: "for another 1m"},
	}.check(t, func(e *evaluation, c choice) choice {
		var p panicMode
		e.isFirst = false
		p.observe(e)
		return p.apply(e, c)
	})
}

func TestRuleRetention(t *testing.T) {
	slow := func(e *evaluation) { e.StartTime = 20 * time.Second }
	ruleCases{
		"slow start":      {given: slow, in: 2, want: 6, says: "in use in the last 1m 20s"},
		"more load":       {given: slow, in: 7, want: 7},
		"quick start":     {given: func(e *evaluation) { e.StartTime = 10 * time.Second }, in: 2, want: 2},
		"down-window off": {given: func(e *evaluation) { slow(e); e.spec.DownWindowOff = true }, in: 2, want: 2},
	}.check(t, minuteAfter((*retention).apply))
}

func TestRuleDownWindow(t *testing.T) {
	ruleCases{
		"within it": {given: func(e *evaluation) { e.spec.DownWindow = 2 * time.Minute }, in: 2, want: 6, says: "needed in the last 2m"},
		"after it":  {given: func(e *evaluation) { e.spec.DownWindow = time.Minute }, in: 2, want: 2},
		"not set":   {in: 2, want: 2},
	}.check(t, minuteAfter((*downWindow).apply))
}

func TestRuleKeepAtStart(t *testing.T) {
	atStart := func(n int, idle time.Duration) func(*evaluation) {
		return func(e *evaluation) {
			e.spec.SlimFaas.KeepsAtStart = true
			e.spec.AtStart = n
			e.idleKnown = true
			e.idle = idle
		}
	}
	ruleCases{
		"in use":        {given: atStart(3, 0), in: 1, want: 3, says: "ReplicasAtStart"},
		"adds none":     {given: atStart(12, 0), in: 1, want: 8, says: "ReplicasAtStart"},
		"idle":          {given: atStart(3, time.Hour), in: 1, want: 1},
		"weir/at-start": {given: func(e *evaluation) { e.spec.AtStart = 3 }, in: 1, want: 1},
	}.check(t, new(replicasAtStart).apply)
}

func TestRuleRemoveAtMostHalf(t *testing.T) {
	ruleCases{
		"more than half": {in: 1, want: 4, says: "at most half"},
		"half":           {in: 4, want: 4},
		"stopping pods":  {given: func(e *evaluation) { e.Started = 30 }, in: 1, want: 8, says: "at most half"},
	}.check(t, removeAtMostHalf)
}

func TestRuleKeepPodsInUse(t *testing.T) {
	working := func(e *evaluation) { e.Working = 3; e.BusyReason = "it computes" }
	ruleCases{
		"more than the load needs": {given: working, in: 1, want: 3, says: "because it computes"},
		"fewer":                    {given: working, in: 5, want: 5},
	}.check(t, keepPodsInUse)
}

func TestRuleWithinBounds(t *testing.T) {
	ruleCases{
		"unchanged":     {in: 8, want: 8, reason: ReasonSteady},
		"no load":       {in: 0, want: 1, reason: ReasonLoad},
		"too much load": {in: 50, want: 20},
		"raised min":    {given: func(e *evaluation) { e.out.Min = 9 }, in: 2, want: 9, reason: ReasonReplicaBounds},
		"lowered max":   {given: func(e *evaluation) { e.out.Max = 5 }, in: 8, want: 5, reason: ReasonReplicaBounds},
	}.check(t, withinBounds)
}

func TestRuleReplacements(t *testing.T) {
	ruleCases{
		"all serve":      {in: 8, want: 8},
		"lost":           {given: func(e *evaluation) { e.Lost = 2 }, in: 8, want: 10, reason: ReasonLostNode, says: "2 of them extra"},
		"unhealthy":      {given: func(e *evaluation) { e.Unhealthy = 1 }, in: 8, want: 9, reason: ReasonUnhealthyPod, says: "avoided ones"},
		"at the maximum": {given: func(e *evaluation) { e.Lost = 2; e.out.Max = 8 }, in: 8, want: 8, reason: ReasonSteady},
	}.check(t, func(e *evaluation, c choice) choice {
		var r replacements
		e.present = r.subtractFrom(e.Demand)
		return r.apply(e, c)
	})
}

func TestRuleAwaitAllReadings(t *testing.T) {
	ruleCases{
		"all read":    {in: 2, want: 2},
		"unread pod":  {given: func(e *evaluation) { e.UnreadPods = 1 }, in: 2, want: 8, reason: ReasonPodMetricsMissing, says: "1 replica is unknown"},
		"sample":      {given: func(e *evaluation) { e.Complete = false }, in: 2, want: 8, reason: ReasonNotAllPodsRead, says: "not read"},
		"silent peer": {given: func(e *evaluation) { e.PeersRead = false }, in: 2, want: 8, reason: ReasonPeerUnreachable, says: "another instance"},
		"increase":    {given: func(e *evaluation) { e.PeersRead = false }, in: 9, want: 9},
	}.check(t, awaitAllReadings)
}

func TestRuleAwaitUnreadyPods(t *testing.T) {
	unready := func(e *evaluation) { e.UnreadyBusy = true }
	ruleCases{
		"all ready": {in: 2, want: 2},
		"reduction": {given: unready, in: 2, want: 8, reason: ReasonUnready, says: "cut off a request"},
		"increase":  {given: unready, in: 9, want: 9},
	}.check(t, awaitUnreadyPods)
}

// margin is an old version that needs so many further replicas to keep its pods.
type margin int

func (m margin) FewestReplicas(needed int) int { return needed + int(m) }

func TestRuleKeepOldVersion(t *testing.T) {
	rollout := func(e *evaluation) { e.Pods.OldVersion = margin(3) }
	ruleCases{
		"no rollout":    {in: 2, want: 2},
		"smaller step":  {given: rollout, in: 2, want: 5, says: "old version"},
		"no step":       {given: rollout, in: 6, want: 8, reason: ReasonOldVersion, says: "old version"},
		"lower maximum": {given: func(e *evaluation) { rollout(e); e.out.Max = 2 }, in: 2, want: 4, says: "old version"},
	}.check(t, keepOldVersion)
}

func TestRuleKeepSessions(t *testing.T) {
	ruleCases{
		"safe":           {in: 2, want: 2},
		"might end some": {given: func(e *evaluation) { e.Pods.MayEndSessions = true }, in: 2, want: 8, reason: ReasonSessions, says: "sessions"},
	}.check(t, keepSessions)
}

// drained gives the pods a to e calls, and lets f to h drain without any. The last write has named some of them as drained.
func drained(names ...string) func(*evaluation) {
	return func(e *evaluation) {
		e.Pods = Pods{MayCutCalls: true, Drained: names}
		for i, name := range strings.Split("abcdefgh", "") {
			e.Pods.All = append(e.Pods.All, Replica{Name: name, Serves: true, Calls: max(0, 5-i), Draining: i >= 5})
		}
	}
}

func TestRuleDrainSurplus(t *testing.T) {
	ruleCases{
		"no calls":           {in: 2, want: 2},
		"costs not yet sent": {given: drained(), in: 2, want: 8, reason: ReasonCallsRunning, says: "calls must finish"},
		"three are drained":  {given: drained("f", "g", "h"), in: 2, want: 5, says: "calls must finish"},
		"enough are drained": {given: drained("f", "g", "h"), in: 6, want: 6},
		"in a rollout": {in: 6, want: 8, reason: ReasonCallsRunning, says: "calls must finish", given: func(e *evaluation) {
			drained("f", "g", "h")(e)
			e.Pods.InRollout = true
		}},
	}.check(t, drainSurplus)
}

func TestOnlyCallsDelayAStop(t *testing.T) {
	threeDrained := drained("f", "g", "h")
	for name, c := range map[string]struct {
		given          func(*evaluation)
		want, draining int
	}{
		"old version":        {given: func(e *evaluation) { e.Pods.OldVersion = margin(3) }},
		"unready pod":        {given: func(e *evaluation) { e.UnreadyBusy = true }},
		"costs not yet sent": {given: drained(), want: 8, draining: 8},
		"three are drained":  {given: threeDrained, want: 5, draining: 8},
		"small steps":        {given: func(e *evaluation) { threeDrained(e); e.Pods.MaxStep = 2 }, want: 6, draining: 8},
		"calls and unready":  {given: func(e *evaluation) { threeDrained(e); e.UnreadyBusy = true }, want: 8, draining: 8},
		"calls in a rollout": {given: func(e *evaluation) { threeDrained(e); e.Pods.InRollout = true }, want: 8},
	} {
		e := newEvaluation(c.given)
		e.spec.Stopped = true
		got, plan, _ := Decide(noon, e.spec, e.Demand, State{})
		if got.Replicas != c.want || got.Reason != ReasonStopped || len(plan.Draining) != c.draining {
			t.Errorf("%s: %d (%s) with %d draining, want %d with %d", name, got.Replicas, got.Reason, len(plan.Draining), c.want, c.draining)
		}
	}
}

func TestRuleLimitStep(t *testing.T) {
	step := func(e *evaluation) { e.Pods.MaxStep = 2 }
	ruleCases{
		"no limit": {in: 2, want: 2},
		"too far":  {given: step, in: 2, want: 6, says: "larger steps"},
		"to zero":  {given: step},
	}.check(t, limitStep)
}

func TestRuleRankForDeletion(t *testing.T) {
	e := newEvaluation(func(e *evaluation) {
		e.Busy = []string{"busy", "ejected"}
		e.Pods = Pods{Requests: map[string]int{"busy": 3, "ejected": 1}, Ejected: []string{"ejected"}, All: []Replica{{Name: "visited", HasSessions: true}}}
		e.plan.Drained = []string{"drained"}
	})
	spareBusyPods(e, choice{replicas: 2})
	rankForDeletion(e)
	want := map[string]int{"busy": 3, "ejected": function.DeletionCostStopFirst, "drained": function.DeletionCostStopFirst, "visited": function.DeletionCostStopLast}
	if !maps.Equal(e.plan.Costs, want) {
		t.Errorf("got %v, want %v", e.plan.Costs, want)
	}
}

func TestRuleSessionShare(t *testing.T) {
	for sessions, want := range map[Sessions]float64{
		{}:                     1,
		{Untagged: 1}:          0.1,
		{Untagged: 0.5}:        0.6,
		{Tagged: 1, Pods: 2}:   0.4,
		{Tagged: 0.3, Pods: 2}: 1,
	} {
		e := newEvaluation(func(e *evaluation) { e.Running = 100; e.Sessions = sessions })
		if got := sessionShare(e); math.Abs(got-want) > 1e-9 {
			t.Errorf("%+v: %g of the load of 10 replicas counts, want %g", sessions, got, want)
		}
	}
}
