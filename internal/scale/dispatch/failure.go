package dispatch

import (
	"time"

	"github.com/weir-run/weir/internal/scale/fleet"
)

// restartTime is how long requests still wait for a failing function after it has handled one. If
// only some requests crash it, it serves the others after a restart, which Kubernetes delays by 10 s.
const restartTime = 15 * time.Second

// checkFailing returns an error if it is pointless for a client to wait, because the function, or one
// that it needs to start, has no room, keeps crashing or has no image. The caller holds the lock.
func (d *Dispatcher) checkFailing(e *fleet.Entry, now time.Time) error {
	if text := e.Function().NoRoom; text != "" {
		return functionError(d.ref, ReasonRoom, "%s", text)
	}
	for _, other := range d.awaitedDependencies(e) {
		if other.NoRoom != "" {
			return functionError(d.ref, ReasonRoom, "its dependency %s: %s", other.Ref, other.NoRoom)
		}
	}
	if d.dependencies.allStarted || now.Sub(d.lastHandled) < restartTime {
		return nil
	}
	return d.startFailure(e)
}

// startFailure returns an error if the function, or one that it depends on, cannot start.
func (d *Dispatcher) startFailure(e *fleet.Entry) error {
	if failure := failureOf(e); failure != "" {
		return functionError(d.ref, ReasonNotStarted, "it cannot start: %s; see /system/function/%s", failure, d.ref)
	}
	for _, ref := range e.Function().Spec.DependsOn {
		other := d.registry.cfg.Fleet.Get(ref)
		if other == nil || d.registry.ignoresDependency(d.ref, ref) {
			continue
		}
		if failure := failureOf(other); failure != "" {
			return functionError(d.ref, ReasonDependency, "its dependency %s cannot start: %s; see /system/function/%s", ref, failure, ref)
		}
	}
	return nil
}

// failureOf is Function.Failure, unless a pod has started: probes may find that before the provider.
func failureOf(e *fleet.Entry) string {
	if failure := e.Function().Failure(); failure != "" && e.StartedPods() == 0 {
		return failure
	}
	return ""
}
