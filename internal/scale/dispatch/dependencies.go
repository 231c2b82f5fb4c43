package dispatch

import (
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// keepAwakeInterval is how often the requests to a function wake its dependencies, and begin their idle
// time anew. The autoscaler keeps them running for as long as the function is awake.
const keepAwakeInterval = time.Second

// dependencyTracker knows whether the functions that one function depends on have started. The dispatcher's
// lock guards it.
type dependencyTracker struct {
	ref     function.Ref // of the dependent function
	fleet   *fleet.Fleet
	ignores func(from, to function.Ref) bool

	keptAwake time.Time // when wakeDependencies was last due
	// allStarted: since the function itself started, each dependency has had a
	// started pod. If a dependency stops later, it is woken, but requests do not wait
	// for it, because the running function may not need it.
	allStarted bool
	// pending is the dependency that is waited for; changed is closed when its
	// state changes.
	pending function.Ref
	changed <-chan struct{}
	// pendingSince is when the wait for pending began.
	pendingSince time.Time
}

// reset is called when the function has no started pod.
func (s *dependencyTracker) reset() { s.allStarted, s.pending, s.changed = false, function.Ref{}, nil }

// list returns the dependencies that exist and are not ignored. It needs no lock.
func (s *dependencyTracker) list(e *fleet.Entry) (all []*fleet.Entry) {
	for _, ref := range e.Function().Spec.DependsOn {
		if other := s.fleet.Get(ref); other != nil && !s.ignores(s.ref, ref) {
			all = append(all, other)
		}
	}
	return all
}

// ready reports whether all dependencies of the function have started.
func (s *dependencyTracker) ready(e *fleet.Entry) bool {
	if fn := e.Function(); fn.Replicas > 0 && fn.Hibernation.Replicas == fn.Replicas {
		s.allStarted = false // the dependencies may have stopped since the function began to hibernate
	}
	if s.allStarted {
		return true
	}
	for _, ref := range e.Function().Spec.DependsOn {
		changed := s.fleet.Changed()
		dependency := s.fleet.Get(ref)
		switch {
		case ref == s.ref, dependency == nil && s.fleet.IsSynced(), s.ignores(s.ref, ref):
			continue
		case dependency != nil:
			// Taken before the pods are read, so that no change is missed.
			changed = dependency.Changed()
			if dependency.StartedPodCount() > 0 {
				continue
			}
		}
		if s.pending != ref {
			s.pendingSince = time.Now()
		}
		s.pending, s.changed = ref, changed
		return false
	}
	s.allStarted, s.pending, s.changed = true, function.Ref{}, nil
	return true
}

// hasWaiters reports whether requests wait for a dependency.
func (s *dependencyTracker) hasWaiters() bool { return s.pending != (function.Ref{}) }

// isStillPending looks at the pending dependency again, which only a request would do otherwise.
func (s *dependencyTracker) isStillPending() bool {
	dependency := s.fleet.Get(s.pending)
	return dependency != nil && dependency.StartedPodCount() == 0
}

// listUnlessAllStarted returns the dependencies, until all have started.
func (s *dependencyTracker) listUnlessAllStarted(e *fleet.Entry) []*fleet.Entry {
	if s.allStarted {
		return nil
	}
	return s.list(e)
}

// firstFailing returns the first dependency that cannot start, and why. failure is "" if there is none.
func (s *dependencyTracker) firstFailing(e *fleet.Entry) (ref function.Ref, failure string) {
	for _, other := range s.list(e) {
		if failure := startFailureOf(other); failure != "" {
			return other.Function().Ref, failure
		}
	}
	return function.Ref{}, ""
}

// keepDependenciesAwake calls wakeDependencies if that is due. The caller must not hold the lock of a
// dispatcher.
func (d *Dispatcher) keepDependenciesAwake(e *fleet.Entry, now time.Time) {
	if d.shouldWakeDependencies(e, now) {
		d.registry.wakeDependencies(d, e, now)
	}
}

// shouldWakeDependencies returns true once in keepAwakeInterval if a request to the function
// keeps other functions awake.
func (d *Dispatcher) shouldWakeDependencies(e *fleet.Entry, now time.Time) bool {
	spec := &e.Function().Spec
	if any := d.registry.startWithAny.Load(); spec.Stopped || len(spec.DependsOn) == 0 && (any == nil || len(*any) == 0) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.dependencies.keptAwake) < keepAwakeInterval {
		return false
	}
	d.dependencies.keptAwake = now
	return true
}

// wakeDependencies wakes, or keeps awake, the dependencies of a function and the
// functions that start with any other. The caller must not hold the lock of a
// dispatcher.
func (r *Registry) wakeDependencies(d *Dispatcher, e *fleet.Entry, now time.Time) {
	for _, dependency := range d.dependencies.list(e) {
		r.wakeDependency(dependency, d, now)
	}
	if any := r.startWithAny.Load(); any != nil {
		for _, other := range *any {
			r.wakeDependency(other, d, now)
		}
	}
}

// wakeDependency wakes one dependency of a function, and its dependencies in
// turn.
func (r *Registry) wakeDependency(e *fleet.Entry, dependent *Dispatcher, now time.Time) {
	d := r.DispatcherFor(e)
	if d == dependent {
		return
	}
	d.waker.keepAwake(e, dependent.ref, now)
	d.keepDependenciesAwake(e, now)
}

// ignoresDependency reports whether a dependency is neither woken nor waited for;
// see fleet.Dependencies.
func (r *Registry) ignoresDependency(from, to function.Ref) bool {
	ignored := r.ignored.Load()
	if ignored == nil || len(*ignored) == 0 {
		return false
	}
	_, found := (*ignored)[function.DependencyEdge{From: from, To: to}]
	return found
}

// updateIgnoredDependencies sets r.ignored, and reports new entries to the log
// and to the owners of the functions. Only Run calls it.
func (r *Registry) updateIgnoredDependencies() {
	var before map[function.DependencyEdge]function.InvalidSetting
	if p := r.ignored.Load(); p != nil {
		before = *p
	}
	ignored := r.cfg.Fleet.Dependencies().Ignored
	for _, s := range sortedSettings(ignored, func(e function.DependencyEdge) bool { return before[e] != ignored[e] }) {
		r.cfg.Log.Warn("dependency ignored", slog.String("object", s.Object),
			slog.String("key", s.Key), slog.String("value", s.Value), slog.String("expected", s.Expected))
	}
	for edge, s := range ignored {
		if before[edge] != s {
			r.cfg.Provider.Event(edge.From, function.Event{Warning: true, Reason: "DependencyIgnored", Message: s.String()})
		}
	}
	r.ignored.Store(&ignored)
}

// IgnoredDependencies returns the dependencies of a function that are neither woken nor waited for.
func (r *Registry) IgnoredDependencies(ref function.Ref) []function.InvalidSetting {
	return sortedSettings(r.cfg.Fleet.Dependencies().Ignored, func(e function.DependencyEdge) bool { return e.From == ref })
}

// sortedSettings returns the settings of the edges that include accepts, sorted
// by their text.
func sortedSettings(settings map[function.DependencyEdge]function.InvalidSetting, include func(function.DependencyEdge) bool) []function.InvalidSetting {
	var all []function.InvalidSetting
	for edge, s := range settings {
		if include(edge) {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b function.InvalidSetting) int { return strings.Compare(a.String(), b.String()) })
	return all
}
