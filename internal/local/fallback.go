package local

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/child"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
)

// restart.Fallback says which version runs after one has failed to start. This file gives it the facts, and replaces the replicas.

// recordWorking notes that the last process of r has worked.
func (r *replica) recordWorking() {
	r.workload.fallback.Working = r.def
	r.workload.fallback.StartTime = r.run.startTime
}

func (w *workload) hasAlternative() bool { return w.fallback.HasAlternative(w.def, w.files.stopsFirst) }

// pendingAlternative returns the definition that may yet start in place of the present one, or nil. A process that has
// served or has run for long counts as working however it ends, so the one before it is not needed again.
func (w *workload) pendingAlternative() *program.Version {
	hasWorked := func(r *replica) bool {
		hasRunLong := r.isStarted() && time.Since(r.run.since) >= restart.LongRun
		return !r.isOutdated() && (hasRunLong || r.hasServed())
	}
	switch {
	case w.fallback.Rejected != nil:
		return w.fallback.Rejected
	case w.hasAlternative() && !slices.ContainsFunc(w.active, hasWorked):
		return w.fallback.Working
	}
	return nil
}

// canFallBack reports whether a failed start of r would give up its version. That is not so while another replica
// can serve, or while the cause may be a dependency that has yet to start.
func (p *Provider) canFallBack(r *replica) bool {
	w := r.workload
	if r.isRetired() || r.isOutdated() || !w.hasAlternative() {
		return false
	}
	_, lacksDependency := p.fleet.MissingDependency(w.def.Ref)
	return !lacksDependency && !slices.ContainsFunc(w.active, func(other *replica) bool { return other != r && other.isStarted() })
}

// judgeTrial gives up a version whose process runs on, but does not get ready. It waits no less than requests do for a start from zero.
func (p *Provider) judgeTrial(r *replica, e child.Unready) {
	w := r.workload
	hold := cmp.Or(w.def.Spec.HoldTimeout, p.cfg.HoldTime)
	patience := max(p.minTrialPatience, hold, 2*w.fallback.StartTime.Round(time.Second))
	_, lacksDependency := p.fleet.MissingDependency(w.def.Ref)
	stall := r.run.trial.Judge(restart.Sample{At: time.Now(), Patience: patience, Works: e.Works, ProgramMissing: e.Missing != "", LacksDependency: lacksDependency})
	wasReady := r.run.startTime > 0
	if wasReady || !p.canFallBack(r) {
		return
	}
	switch stall {
	case restart.ProgramStaysMissing:
		w.abandonVersion(r.missingProgramFailure(e.Missing))
	case restart.NeverReady:
		w.abandonVersion(function.FailedVersion{
			Cause:   "it does not get ready",
			Details: fmt.Sprintf("%s was not ready after %s", r.name, patience),
			Remedy:  "Correct or undo the change; if the start needs more time, raise weir/hold-timeout.",
		})
	}
}

// abandonVersion replaces all replicas at once by those of the alternative, because none of them serves.
func (w *workload) abandonVersion(failure function.FailedVersion) {
	p := w.provider
	message := "the last working version does not start either, so weir keeps trying the new one"
	if w.fallback.Rejected == nil {
		advice := fmt.Sprintf("To try the new version again without a change of the stack file, run kill -HUP %d.", os.Getpid())
		message = "the new version does not start (" + failure.Cause + "), so the last working one starts again. " + advice
		failure.Remedy += " " + advice
		w.rejection = failure
	}
	p.warn(w.def.Ref, "FallBack", message)
	p.batchStops(func() {
		next := w.fallback.Abandon(w.def)
		w.retireAll()
		p.redefine(w, next)
	})
}
