package local

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/weir-run/weir/internal/base/function"
)

// A function with one replica or with files stops its old version before the new one starts, so a mistake in the new one would leave
// nothing to serve. weir then falls back: it starts the last definition that has worked, with the labels of the new one.
// If that fails too, as after a script was saved in place, weir returns to the new one, and keeps restarting it as usual.
// Requests wait during both attempts. trial.go decides when a start has failed.
//
//	          it does not start               it does not start
//	latest ──────────────────────▶ fallback ──────────────────────▶ latest, exhausted
//	   ▲                              │                                   │
//	   └──────────────────────────────┴───────────────────────────────────┘ Reload, or another definition
//
// The caller holds the Provider's mu.

// fallbackState is the place of a function in that diagram.
type fallbackState struct {
	// working is the last definition whose process has worked, or nil. startTime is how long that took to start.
	working   *functionDefinition
	startTime time.Duration
	// rejected is the latest definition while the fallback runs in its place, and otherwise nil. failure says why.
	rejected *functionDefinition
	failure  function.FailedVersion
	// exhausted is true if the fallback has failed too.
	exhausted bool
}

// recordWorking notes that the last process of r has worked.
func (r *replica) recordWorking() {
	r.workload.fallback.working = r.def
	r.workload.fallback.startTime = r.startTime
}

func (d *functionDefinition) hasOneReplicaAtMost() bool {
	return d.oneCopy || d.spec.Max == 1 || d.port.allowsOnlyOneReplica()
}

// hasAlternative reports whether another definition would start if the present one failed.
func (w *workload) hasAlternative() bool {
	f := &w.fallback
	switch {
	case f.rejected != nil:
		return true
	case f.working == nil, f.exhausted, f.working.sameProcess(w.def):
		return false
	}
	return w.files.stopsFirst || f.working.hasOneReplicaAtMost() || w.def.hasOneReplicaAtMost()
}

// pendingAlternative returns the definition that may yet start in place of the present one, or nil. A process that has
// run for long counts as working however it ends, so the one before it is not needed again.
func (w *workload) pendingAlternative() *functionDefinition {
	hasRunLong := func(r *replica) bool {
		return r.def.sameProcess(w.def) && w.isStarted(r) && time.Since(r.runningSince) >= restartBackoffResetTime
	}
	switch {
	case w.fallback.rejected != nil:
		return w.fallback.rejected
	case w.hasAlternative() && !slices.ContainsFunc(w.active, hasRunLong):
		return w.fallback.working
	}
	return nil
}

// abandonVersion replaces the definition of r, whose start has failed, by its alternative. It changes nothing while
// another replica can serve, or while the cause may be a dependency that has yet to start.
func (r *replica) abandonVersion(failure function.FailedVersion) (abandoned bool) {
	w := r.workload
	if r.isStopRequested() || !r.def.sameProcess(w.def) || !w.hasAlternative() {
		return false
	}
	canServe := func(other *replica) bool { return other != r && w.isStarted(other) }
	if _, lacksDependency := w.missingDependency(); lacksDependency || slices.ContainsFunc(w.active, canServe) {
		return false
	}
	if w.fallback.rejected == nil {
		w.fallBack(failure)
	} else {
		w.returnToLatest()
	}
	return true
}

func (w *workload) fallBack(failure function.FailedVersion) {
	w.provider.Event(w.def.ref, function.Event{Warning: true, Reason: "FallBack",
		Message: "the new version does not start (" + failure.Cause + "), so the last working one starts again. " + retryAdvice()})
	failure.Remedy += " " + retryAdvice()
	w.fallback.rejected = w.def
	w.fallback.failure = failure
	w.switchTo(w.fallback.working.withLabelsOf(w.def))
}

func (w *workload) returnToLatest() {
	w.provider.Event(w.def.ref, function.Event{Warning: true, Reason: "FallBack",
		Message: "the last working version does not start either, so weir keeps trying the new one"})
	latest := w.fallback.rejected
	w.fallback.rejected = nil
	w.fallback.exhausted = true
	w.switchTo(latest)
}

// switchTo replaces all replicas at once, because none of them serves.
func (w *workload) switchTo(d *functionDefinition) {
	w.provider.batchStops(func() {
		for len(w.active) > 0 {
			w.stop(w.active[0])
		}
		w.provider.redefine(w, d)
	})
}

func retryAdvice() string {
	return fmt.Sprintf("To try the new version again without a change of the stack file, run kill -HUP %d.", os.Getpid())
}

// withLabelsOf returns a definition that runs one replica of the process of d. The other labels are those of latest,
// so that a key that the owner has removed does not work again.
func (d *functionDefinition) withLabelsOf(latest *functionDefinition) *functionDefinition {
	merged := *d
	merged.source = latest.source
	merged.invalidSettings = latest.invalidSettings
	merged.needs = latest.needs
	merged.spec = latest.spec
	merged.spec.Group = d.spec.Group // the group is part of the process
	merged.spec.GroupShare = d.spec.GroupShare
	merged.spec.Max = 1
	merged.oneCopy = latest.oneCopy
	merged.setInfo(latest.source)
	return &merged
}

// definitionAfterReload returns the definition that is to run when the stack file has latest. Without retry, a version
// that has failed is not tried again, because each attempt pauses the function.
func (w *workload) definitionAfterReload(latest *functionDefinition, retry bool) *functionDefinition {
	f := &w.fallback
	if f.rejected != nil && !retry && latest.sameProcess(f.rejected) {
		f.rejected = latest
		return w.def.withLabelsOf(latest)
	}
	f.rejected = nil
	if retry || !latest.sameProcess(w.def) {
		f.exhausted = false
	}
	return latest
}
