package report

import (
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// currentSummary explains the replicas that a function has now.
func (r *Reporter) currentSummary(ref function.Ref, d policy.Decision, s summaryContext) policy.Summary {
	m, entry := r.scalingSummary(ref, d, s.SummaryContext), r.cfg.Fleet.Get(ref)
	if entry == nil {
		return m
	}
	fn := entry.Function()
	// This is the order of urgency, from low to high. A row that applies takes the headline or appends to it.
	m = withFaultAtZero(m, fn, s.symptoms.Fault)           // takes it
	m = withProblems(m, s.problems)                        // takes it: a shortage, then ejected pods, then abandoned slots
	m = withProblems(m, visitorProblem(fn))                // takes it
	m = s.calls.addTo(m)                                   // appends
	m = withWorkingHours(m, fn, r.cfg.Now())               // appends
	m = withSessions(m, s.sessions, d)                     // appends
	m = withCapacityReason(m, fn, entry.StartedPodCount()) // takes it
	m = withProblems(m, failedVersionProblem(entry))       // takes it
	m = withUntriedVersion(m, fn)                          // appends
	m = withOOMKill(m, fn.OOMKill, time.Now())             // appends
	m = s.faults.addCrashes(m)                             // appends
	if fn.FilesNote != "" {
		m.Add("Files", fn.FilesNote)
	}
	return m
}
