package report

import (
	"cmp"
	"maps"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// replicaProblem is a fault of replicas that have started. It is the headline of the function's summary, and so shows in
// weir status and the dashboard. It is also logged, and sent as an Event. A function has at most one of each kind.
type replicaProblem struct {
	// reason is that of the Event, and label that of the policy.SummaryRow. Both depend only on the kind.
	reason, label string
	// headline names the replicas. Each new one is logged, so it has no times or counts that keep changing.
	headline string
	// text says in sentences what has happened, what follows, and what to do.
	text string
}

// withProblems adds the problems to a summary. The most urgent is the first.
func withProblems(m policy.Summary, problems []replicaProblem) policy.Summary {
	if len(problems) > 0 {
		m.OverrideHeadline(problems[0].headline)
	}
	for _, p := range problems {
		m.Add(p.label, p.text)
	}
	return m
}

// problemReportInterval repeats a problem before Kubernetes deletes its Event.
const problemReportInterval = 30 * time.Minute

// problemLog has when each headline was last reported. A problem without one goes by its reason.
type problemLog map[string]time.Time

// report logs the problems and sends their Events, each at most once in a problemReportInterval.
func (l *problemLog) report(cfg *Config, fn *function.Function, problems []replicaProblem, now time.Time) {
	maps.DeleteFunc(*l, func(_ string, at time.Time) bool { return now.Sub(at) >= problemReportInterval })
	for _, p := range problems {
		key := cmp.Or(p.headline, p.reason)
		if _, reported := (*l)[key]; reported {
			continue
		}
		if *l == nil {
			*l = problemLog{}
		}
		(*l)[key] = now
		if fn.Kind != function.KindProcess { // the local provider logs its Events
			cfg.Log.Warn(p.text, "function", fn.Ref.String(), "reason", p.reason)
		}
		cfg.Provider.Event(fn.Ref, function.Event{Warning: true, Reason: p.reason, Message: p.text})
	}
}

// visitorProblem is no Event, because fwatchdog has logged it.
func visitorProblem(fn *function.Function) []replicaProblem {
	if fn.VisitorError == "" {
		return nil
	}
	return []replicaProblem{{headline: "requests from the network get 502", label: "Network", text: "Requests from the network get 502: " + fn.VisitorError}}
}
