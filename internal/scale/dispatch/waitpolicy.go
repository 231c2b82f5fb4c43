package dispatch

import (
	"cmp"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/order"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// failingFunctionGracePeriod is how long requests still wait for a failing function after it has handled one. If
// only some requests crash it, it serves the others after a restart, which Kubernetes delays by 10 s.
const failingFunctionGracePeriod = 15 * time.Second

// waitPolicy decides how long the requests of one function may wait, and returns the error if waiting is pointless.
// It changes nothing. Its callers hold the dispatcher's lock.
type waitPolicy struct {
	ref          function.Ref
	defaultHold  time.Duration
	dependencies *dependencyTracker
	waker        *waker
}

// holdTimeout returns how long the function's requests wait for a slot.
func (p *waitPolicy) holdTimeout(e *fleet.Entry) time.Duration {
	return cmp.Or(e.Function().Spec.HoldTimeout, p.defaultHold)
}

// timeLeft returns how much longer a queued request may wait. It uses the present hold time, so that
// requests time out in the order of their queue even if the setting changes.
func (p *waitPolicy) timeLeft(w *Waiter, e *fleet.Entry, now time.Time) time.Duration {
	return p.holdTimeLeft(e, w.arrived, now)
}

// holdTimeLeft returns the rest of a hold time that has begun at start, or at Function.HoldFrom if that is later.
func (p *waitPolicy) holdTimeLeft(e *fleet.Entry, start, now time.Time) time.Duration {
	for _, other := range p.dependencies.listUnlessAllStarted(e) {
		start = order.Latest(start, other.Function().HoldFrom)
	}
	return p.holdTimeout(e) - min(now.Sub(start), now.Sub(e.Function().HoldFrom))
}

// timeoutError returns why a request got no slot within the hold time.
func (p *waitPolicy) timeoutError(w *Waiter, e *fleet.Entry, anyStarted bool) error {
	fn, hold := e.Function(), p.holdTimeout(e)
	switch err := p.waker.err; {
	case fn.Replicas == 0 && !fn.Fixed && err != nil:
		return functionError(p.ref, ReasonNotWoken, "not scaled from zero within %s: %s; %s", hold, publicReason(err), remedy(err))
	case !anyStarted && fn.Fixed:
		return functionError(p.ref, ReasonNotStarted, "no response from its address within %s; see /system/function/%s", hold, p.ref)
	case !anyStarted:
		return functionError(p.ref, ReasonNotStarted, "no replica started within %s (%d of %d exist)%s", hold, len(e.Pods()), fn.Replicas, p.whyNoneStarted(e))
	case p.dependencies.hasWaiters():
		return functionError(p.ref, ReasonDependencyNotStarted, "its dependency %s did not start within %s", p.dependencies.pending, hold)
	case w.pinned != nil:
		return functionError(p.ref, ReasonNoFreeSlot, "no free slot in the replica of this session within %s", hold)
	}
	return functionError(p.ref, ReasonNoFreeSlot, "no free slot in its replicas (%d started) within %s", e.StartedPodCount(), hold)
}

// whyNoneStarted returns the end of the error for a function without a started pod.
func (p *waitPolicy) whyNoneStarted(e *fleet.Entry) string {
	pod, isUnreached := e.LongestUnreached()
	switch reason := e.NotStartedReason(); {
	case reason != "":
		return fmt.Sprintf(": %s; see /system/function/%s", reason, p.ref)
	case isUnreached && pod.Refused:
		return "; weir tried port " + pod.Port + "; see the log of the replicas, and check weir/port and the NetworkPolicies"
	case isUnreached:
		return "; a pod is ready, but weir cannot connect to its port " + pod.Port + "; check that the NetworkPolicies allow this"
	}
	return triedPortText(e) + "; see the log of the replicas"
}

// checkStopped returns an error if the owner has stopped the function, or a dependency that it needs to start.
func (p *waitPolicy) checkStopped(e *fleet.Entry) error {
	if e.Function().Spec.Stopped {
		return StoppedError(p.ref)
	}
	return p.checkDependenciesStopped(p.dependencies.listUnlessAllStarted(e))
}

// checkDependenciesStopped returns an error if one of the dependencies is stopped.
func (p *waitPolicy) checkDependenciesStopped(dependencies []*fleet.Entry) error {
	for _, other := range dependencies {
		if fn := other.Function(); fn.Spec.Stopped {
			return functionError(p.ref, ReasonStopped, "its dependency %s was stopped by its owner (weir/stopped)", fn.Ref)
		}
	}
	return nil
}

// checkFailing returns an error if it is pointless for a client to wait, because the function, or a dependency
// that it needs to start, gets no capacity from the local provider, keeps crashing or has no image.
func (p *waitPolicy) checkFailing(e *fleet.Entry, lastHandled, now time.Time) error {
	if text := e.Function().Unschedulable; text != "" {
		return functionError(p.ref, ReasonNoCapacity, "%s", text)
	}
	for _, other := range p.dependencies.listUnlessAllStarted(e) {
		if fn := other.Function(); fn.Unschedulable != "" {
			return functionError(p.ref, ReasonNoCapacity, "its dependency %s: %s", fn.Ref, fn.Unschedulable)
		}
	}
	if p.dependencies.allStarted || now.Sub(lastHandled) < failingFunctionGracePeriod {
		return nil
	}
	return p.startFailure(e)
}

// startFailure returns an error if the function, or one that it depends on, cannot start.
func (p *waitPolicy) startFailure(e *fleet.Entry) error {
	if failure := startFailureOf(e); failure != "" && e.Function().HasCrashed() {
		return functionError(p.ref, ReasonNotStarted, "it has crashed, and waits for its restart: %s; see /system/function/%s", failure, p.ref)
	} else if failure != "" {
		return functionError(p.ref, ReasonNotStarted, "it cannot start: %s; see /system/function/%s", failure, p.ref)
	}
	if ref, failure := p.dependencies.firstFailing(e); failure != "" {
		return functionError(p.ref, ReasonDependencyNotStarted, "its dependency %s cannot start: %s; see /system/function/%s", ref, failure, ref)
	}
	return nil
}

// startFailureOf is Function.StartFailure, unless a pod has started: probes may find that before the provider.
func startFailureOf(e *fleet.Entry) string {
	if failure := e.Function().StartFailure(); failure != "" && e.StartedPodCount() == 0 {
		return failure
	}
	return ""
}

// errorWithoutPod returns the state of a function without a running pod: ErrAtZero or ErrStarting if a request can
// expect a response, otherwise an *Error.
func (p *waitPolicy) errorWithoutPod(e *fleet.Entry, now time.Time) error {
	fn := e.Function()
	switch {
	case e.Deleted():
		return deletedError(p.ref)
	case fn.Spec.Stopped:
		return StoppedError(p.ref)
	}
	if err := cmp.Or(p.checkDependenciesStopped(p.dependencies.list(e)), p.startFailure(e)); err != nil {
		return err
	}
	switch {
	case atZero(e) && p.waker.active && p.waker.err != nil:
		return functionError(p.ref, ReasonNotWoken, "not scaled from zero: %s", publicReason(p.waker.err))
	case atZero(e):
		return ErrAtZero
	case fn.Fixed || !p.mayStart(e, now):
		return functionError(p.ref, ReasonNotStarted, "%s; see /system/function/%s", cmp.Or(e.NotStartedReason(), "no replica is ready"), p.ref)
	}
	return ErrStarting
}

// mayStart reports whether a start looks normal: a pod has not crashed and is younger than the hold
// time, or nothing prevents the creation of pods.
func (p *waitPolicy) mayStart(e *fleet.Entry, now time.Time) bool {
	normal := e.Function().Reason == ""
	for _, pod := range e.Pods() {
		if pod.State() == fleet.PodStopping {
			continue
		}
		if info := pod.Info(); info.LastExit == "" && (info.Created.IsZero() || p.holdTimeLeft(e, info.Created, now) > 0) {
			return true
		}
		normal = false
	}
	return normal
}
