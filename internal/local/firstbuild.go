package local

import (
	"errors"
	"time"

	"github.com/weir-run/weir/internal/local/stack"
)

// A function exists while weir up builds it for the first time. It has its labels, accepts calls, and is scaled, but
// its replicas start no process until the build has ended. So no other function has to wait for that build.

// maxFirstBuildHold is how long the hold time of a request leaves out the wait for the first build.
const maxFirstBuildHold = 10 * time.Minute

// CheckProcess returns the mistakes in the settings of a built function, which include those of its template.
func CheckProcess(e *stack.Function) error {
	var r stackDefinitions
	r.addFunction(e, "default")
	return errors.Join(r.errs...)
}

// awaitsBuild reports whether r cannot start a process yet. The caller holds the Provider's mu.
func (r *replica) awaitsBuild() bool { return r.def.source.Building && !r.stopping }

// redefineWaitingReplicas gives d to the replicas that await a build. That is no update, because nothing has run yet.
// The caller holds the Provider's mu.
func (w *workload) redefineWaitingReplicas(d *functionDefinition) {
	for _, r := range w.active {
		if r.awaitsBuild() {
			r.def = d
			r.created = time.Now() // the autoscaler measures the start from here
		}
	}
}
