package local

import (
	"slices"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/program"
)

// newVersion follows a changed definition until one of its replicas has started. Later exits are ordinary crashes.
type newVersion struct {
	pending bool
	// failure is that of the last start. It stays during the next attempt, and at zero replicas.
	failure function.FailedVersion
}

func exitFailure(replica string, exit *function.ProcessExit) function.FailedVersion {
	return function.FailedVersion{Cause: "its process exits", Details: replica + " at " + exit.Summary, Exit: exit, Remedy: "Correct or undo the change; weir logs has the whole output."}
}

func (r *replica) missingProgramFailure(problem string) function.FailedVersion {
	return function.FailedVersion{Cause: "its command cannot be run", Details: r.name + ": " + problem, Remedy: r.def.MissingProgramAdvice() + "."}
}

// confirmNewVersion is called when a replica of the latest definition has started.
func (w *workload) confirmNewVersion() {
	hadFailed := w.newVersion.failure != function.FailedVersion{}
	w.newVersion = newVersion{}
	if hadFailed {
		w.publish()
	}
}

// fillFailedVersion adds the failure of the user's latest change to fn, whose pods begin with the active replicas.
func (w *workload) fillFailedVersion(fn *function.Function) {
	if w.newVersion.pending && slices.ContainsFunc(w.active, func(r *replica) bool { return !r.isOutdated() && r.isStarted() }) {
		w.newVersion = newVersion{} // after a rollback, it has started long ago
	}
	switch {
	case w.def.Source.BuildError != "":
		fn.FailedVersion = program.BuildFailure(w.def.Source.BuildError)
	case w.fallback.Rejected != nil:
		fn.FailedVersion = w.rejection
	case w.newVersion.failure.Cause != "":
		fn.FailedVersion = w.newVersion.failure
		if w.fallback.Exhausted {
			fn.FailedVersion.Remedy = "The last working version does not start either. " + fn.FailedVersion.Remedy
		}
	default:
		return
	}
	fn.FailedVersion.FellBack = w.fallback.Rejected != nil
	allOutdated := fn.FailedVersion.NotBuilt || fn.FailedVersion.FellBack
	for i := range fn.Pods {
		fn.Pods[i].Outdated = allOutdated || i >= len(w.active) || w.active[i].isOutdated()
	}
}

// RejectStack shows in the StackStatus why the stack file cannot be used, until a Reload succeeds.
func (p *Provider) RejectStack(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stackStatus.Rejected = err.Error()
}

// StackStatus implements api.LocalReader.
func (p *Provider) StackStatus() function.StackStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stackStatus
}
