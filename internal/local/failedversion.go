package local

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/base/function"
)

// newVersion follows a changed definition until one of its replicas has started. Later exits are ordinary crashes.
type newVersion struct {
	pending bool
	// failure is that of the last start. It stays during the next attempt, and at zero replicas.
	failure function.FailedVersion
}

// recordExit is called when a process of the latest definition has exited by itself.
func (v *newVersion) recordExit(replica string, exit *function.ProcessExit) {
	if v.pending {
		v.failure = exitFailure(replica, exit)
	}
}

func exitFailure(replica string, exit *function.ProcessExit) function.FailedVersion {
	return function.FailedVersion{Cause: "its process exits", Details: replica + " at " + exit.Summary, Exit: exit, Remedy: "Correct or undo the change; weir logs has the whole output."}
}

// errorLine matches a line of a build's output that names a place in a file, or says that it is an error.
var errorLine = regexp.MustCompile(`(?im)^(\S+:\d+:\d+: |.*\berror\b).*`)

func buildFailure(buildError string) function.FailedVersion {
	firstLine, _, _ := strings.Cut(buildError, "\n")
	cause := cmp.Or(errorLine.FindString(buildError), firstLine)
	return function.FailedVersion{NotBuilt: true, Cause: cause, Details: buildError, Remedy: "Correct or undo the change; weir up has printed the whole output."}
}

func (r *replica) missingProgramFailure(problem string) function.FailedVersion {
	return function.FailedVersion{Cause: "its command cannot be run", Details: r.name + ": " + problem, Remedy: r.missingProgramAdvice() + "."}
}

// reportMissingProgram is called if a replica cannot start its command. watchOutages decides when requests fail.
func (p *Provider) reportMissingProgram(r *replica, problem string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := r.workload; w.newVersion.pending && r.def.sameProcess(w.def) && !w.isStarted(r) {
		w.newVersion.failure = r.missingProgramFailure(problem)
		w.publish()
	}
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
	if w.newVersion.pending && slices.ContainsFunc(w.active, func(r *replica) bool { return r.def.sameProcess(w.def) && w.isStarted(r) }) {
		w.newVersion = newVersion{} // after a rollback, it has started long ago
	}
	switch {
	case w.def.source.BuildError != "":
		fn.FailedVersion = buildFailure(w.def.source.BuildError)
	case w.fallback.rejected != nil:
		fn.FailedVersion = w.fallback.failure
	case w.newVersion.failure.Cause != "":
		fn.FailedVersion = w.newVersion.failure
		if w.fallback.exhausted {
			fn.FailedVersion.Remedy = "The last working version does not start either. " + fn.FailedVersion.Remedy
		}
	default:
		return
	}
	fn.FailedVersion.FellBack = w.fallback.rejected != nil
	allOutdated := fn.FailedVersion.NotBuilt || fn.FailedVersion.FellBack
	for i := range fn.Pods {
		fn.Pods[i].Outdated = allOutdated || i >= len(w.active) || !w.active[i].def.sameProcess(w.def)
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
