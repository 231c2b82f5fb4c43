package policy

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// evaluation is what the rules of one call of Decide share. They do not modify its Demand.
type evaluation struct {
	work
	now time.Time
	// at is now on the State's clock, and elapsed the time since the last evaluation.
	at, elapsed time.Duration
	// present is how many of the Replicas are there for the load; see replacements. Rules that choose a number compare it with this.
	present int
	// isFirst: this leader has not evaluated the function before. woken: it had no replicas at the last evaluation, and has some now.
	isFirst, woken bool
	// idle is the time without activity, also if the function never sleeps. idleKnown and idleUnconfirmed are explained at idleTime.
	idle                       time.Duration
	idleKnown, idleUnconfirmed bool

	// out and plan are the results so far.
	out  Decision
	plan ScaleDown
}

// begin moves the State's clock by the time since the last evaluation, or not at all if the caller's clock went back.
func (s *State) begin(now time.Time, spec *function.Spec, d *Demand) evaluation {
	e := evaluation{work: work{Demand: d, spec: spec}, now: now, present: s.replacements.subtractFrom(d), isFirst: s.tick.IsZero()}
	if !e.isFirst {
		e.elapsed = max(0, now.Sub(s.tick))
		e.woken = s.present == 0 && e.present > 0
	}
	e.at = s.at + e.elapsed
	s.tick = now
	s.at = e.at
	s.present = max(0, e.present)
	e.out = Decision{
		From: d.Replicas, Started: max(0, d.Started), Min: max(1, spec.Min), Max: max(1, spec.Min, spec.Max),
		Type: spec.Type, Target: max(minTarget, sanitizeLoad(spec.TargetPerReplica(d.MaxInflight)*spec.Proportion)),
		UnreadPods: d.UnreadPods, Backlog: int(sanitizeLoad(d.Backlog)), StartTime: d.StartTime,
		Dependents: d.Dependents, Hibernates: d.HibernateAfter > 0, parts: e.parts(),
		spares: spareCounts{lost: d.Lost, unhealthy: d.Unhealthy},
	}
	return e
}

// isAtZero reports whether the function has no replicas, and weir may start some.
func (e *evaluation) isAtZero() bool { return e.present <= 0 && !e.Fixed && !e.spec.Stopped }

// want records the replicas that the function should have in the end.
func (e *evaluation) want(c choice) { e.out.Wanted = c.replicas }

// decision completes the result with the last choice.
func (e *evaluation) decision(c choice) Decision {
	d := e.out
	d.Replicas = c.replicas
	d.Reason = c.reason
	d.why = c.why
	return d
}

// choice is a number of replicas, with the reason and the sentence of the rule that has set it.
type choice struct {
	replicas int
	reason   Reason
	// why is empty if the load or the minimum explains the number.
	why sentence
	// needed is how many pods the function has a use for. It leaves out those that only the minimum or the size of a step keeps.
	needed int
}

// sentence is how a rule explains its number.
type sentence struct {
	text string
	form form
	// remedy says how the owner can lift the rule, or is empty.
	remedy string
}

// form is the place of a sentence in a Summary.
type form uint8

const (
	// formClause follows "keeps 3 replicas".
	formClause form = iota
	// formHeadline is a headline, with facts below it.
	formHeadline
	// formAlone is the whole summary, because neither the load nor the pods matter.
	formAlone
)

func alone(replicas int, reason Reason, text string) choice {
	return choice{replicas: replicas, reason: reason, why: sentence{text: text, form: formAlone}}
}

func headline(replicas int, reason Reason, text string) choice {
	return choice{replicas: replicas, reason: reason, why: sentence{text: text, form: formHeadline}}
}

// raise returns c with more replicas. The clause follows "keeps 3 replicas".
func (c choice) raise(replicas int, clause string) choice {
	c.replicas = replicas
	c.why = sentence{text: clause}
	return c
}

// hold is raise for replicas that the function may soon have a use for.
func (c choice) hold(e *evaluation, replicas int, clause string) choice {
	if replicas > e.out.Min {
		c.needed = replicas
	}
	return c.raise(replicas, clause)
}

// limitReduction returns c with at least so many replicas, as far as they exist. If no reduction is left, that has the given reason.
func (c choice) limitReduction(e *evaluation, replicas int, reason Reason, clause string) choice {
	replicas = min(replicas, e.Replicas)
	if replicas <= c.replicas {
		return c
	}
	if replicas == e.Replicas {
		c.reason = reason
	}
	return c.raise(replicas, clause)
}
