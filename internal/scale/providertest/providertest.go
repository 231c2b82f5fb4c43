// Package providertest contains conformance tests for providers. Every provider runs
// them: processes on this machine, and a Kubernetes cluster.
package providertest

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// Provider runs the functions of weir. The gateway and the autoscaler each use a part
// of it.
//
//   - Run puts every function into the Fleet, calls MarkSynced, and then puts every
//     change. It returns nil after ctx is done and all its goroutines have returned. It
//     is called once.
//   - Wake scales a function from zero, and does nothing if it has replicas. Concurrent
//     calls cause one write, also if they use different providers. Less than one replica
//     is an error.
//   - Scale sets the replicas. It writes nothing if it returns an error or if the number
//     is the same. Negative numbers and those over 31 bits are errors. If version is not
//     empty and differs from Function.Version, it returns function.ErrConflict. Starting
//     and stopping pods do not change the version.
//   - ProtectPods takes the number of requests of each pod by name. It replaces the
//     values of the last call, and ignores unknown pods. A pod with function.DeletionCostStopFirst stops before idle ones.
//   - Wake, Scale and ProtectPods return function.ErrNotFound for an unknown function.
//     Wake and Scale return function.ErrNotScalable for one with a URL.
//   - Event never blocks.
//   - At most one of several providers IsLeader, and after a while one is, until its Run
//     returns.
type Provider interface {
	Run(ctx context.Context, f *fleet.Fleet) error
	Wake(ctx context.Context, ref function.Ref, replicas int) error
	Scale(ctx context.Context, ref function.Ref, replicas int, version string) error
	ProtectPods(ctx context.Context, ref function.Ref, busy map[string]int) error
	Event(ref function.Ref, e function.Event)
	IsLeader() bool
	Peers() []string
}

// Function is a function to create.
type Function struct {
	Name string
	// Settings are weir's settings, such as `weir/max: "7"`, including the one that marks
	// the function. The subject may set them as labels or as annotations.
	Settings map[string]string
	// Replicas is 0 if the subject is Static.
	Replicas int
}

// Write is a change of the number of replicas.
type Write struct{ Old, New int }

// Subject is a new, empty environment for one test. Its functions call t.Fatal if they
// fail.
type Subject struct {
	// Namespace is the namespace of the functions that Make creates.
	Namespace string
	New       func(t *testing.T) Provider
	// Several is true if New may be called more than once, for instances of weir that run side by
	// side.
	Several bool

	// Make creates a function whose replicas start and keep running.
	Make func(t *testing.T, fn Function)
	// Writes returns all changes of a function's replicas since it was created, in order, and
	// regardless of who made them.
	Writes func(t *testing.T, ref function.Ref) []Write

	// Static is true if functions cannot change after New. Then Remove, ReplaceSettings and
	// Resize are not used.
	Static bool
	// Remove deletes a function and its replicas. ReplaceSettings replaces all settings. Resize
	// changes the replicas as a user would.
	Remove          func(t *testing.T, ref function.Ref)
	ReplaceSettings func(t *testing.T, ref function.Ref, settings map[string]string)
	Resize          func(t *testing.T, ref function.Ref, replicas int)

	// Running, if not nil, counts the replicas that actually run.
	Running func(t *testing.T, ref function.Ref) int
	// Restart, if not nil, replaces the process of a pod, which may keep its name.
	Restart func(t *testing.T, ref function.Ref, pod string)
	// MakeFixed, if not nil, creates a function with a URL.
	MakeFixed func(t *testing.T, name string)
	// Unordered is true if ProtectPods has no effect (StatefulSets).
	Unordered bool

	// WaitTimeout is the timeout of every wait, by default a minute.
	WaitTimeout time.Duration
	// Ignore lists texts in the stacks of goroutines that may outlive Run, such as those
	// of idle connections.
	Ignore []string
}

// Run runs every test with a new Subject, which open creates and removes by t.Cleanup.
func Run(t *testing.T, open func(t *testing.T) Subject) {
	for _, c := range []struct {
		name string
		test func(*env)
	}{
		{"AllFunctionsWhenSynced", allFunctionsWhenSynced},
		{"EmptyIsSynced", emptyIsSynced},
		{"RunLeavesNothing", runLeavesNothing},
		{"EventsDoNotBlock", eventsDoNotBlock},
		{"InvalidSettings", invalidSettings},

		{"WakeOnce", wakeOnce},
		{"WakeOnceForSeveralInstances", wakeOnceForSeveralInstances},
		{"WakeRunningFunction", wakeRunningFunction},
		{"WakeAgain", wakeAgain},
		{"ScaleComparesVersions", scaleComparesVersions},
		{"ScaleConcurrently", scaleConcurrently},
		{"ScaleWithoutVersion", scaleWithoutVersion},
		{"ScaleInvalidReplicas", scaleInvalidReplicas},
		{"PodsKeepVersion", podsKeepVersion},
		{"UnknownFunction", unknownFunction},
		{"FixedFunction", fixedFunction},
		{"OneLeader", oneLeader},

		{"PodsStartAndStop", podsStartAndStop},
		{"BusyPodsStopLast", busyPodsStopLast},
		{"MarkedPodStopsFirst", markedPodStopsFirst},
		{"RestartedPodIsNew", restartedPodIsNew},

		{"CreateLater", createLater},
		{"ReplaceSettings", replaceSettings},
		{"ResizeByUser", resizeByUser},
		{"Remove", remove},
		{"Recreate", recreate},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "RunLeavesNothing" { // counts goroutines
				t.Parallel()
			}
			c.test(newEnv(t, open(t)))
		})
	}
}

// pollInterval is for conditions without a notification.
const pollInterval = 20 * time.Millisecond

// env is the Subject of one test.
type env struct {
	Subject
	t *testing.T
}

func newEnv(t *testing.T, s Subject) *env {
	if s.WaitTimeout == 0 {
		s.WaitTimeout = time.Minute
	}
	return &env{Subject: s, t: t}
}

func (e *env) ref(name string) function.Ref {
	return function.Ref{Name: name, Namespace: e.Namespace}
}

// make creates a function with zero replicas. The settings are pairs of name and value.
func (e *env) make(name string, settings ...string) function.Ref {
	e.t.Helper()
	e.Make(e.t, Function{Name: name, Settings: functionSettings(settings...)})
	return e.ref(name)
}

// functionSettings returns the settings and the mark of a function.
func functionSettings(settings ...string) map[string]string {
	all := map[string]string{"weir/function": "true", "weir/min": "0"}
	for i := 0; i < len(settings); i += 2 {
		all[settings[i]] = settings[i+1]
	}
	return all
}

func withSetting(all map[string]string, key, value string) map[string]string {
	all = maps.Clone(all)
	all[key] = value
	return all
}

// expectWrites checks all changes of a function's replicas.
func (e *env) expectWrites(ref function.Ref, want ...Write) {
	e.t.Helper()
	if got := e.Writes(e.t, ref); !slices.Equal(got, want) {
		e.t.Errorf("writes to %s: got %v, want %v", ref, got, want)
	}
}

// instance is a running provider with its Fleet.
type instance struct {
	*env
	Provider
	fleet *fleet.Fleet
	stop  func()
}

// start starts a provider, and waits until it is synced. It runs until stop or the end of
// the test.
func (e *env) start() *instance {
	e.t.Helper()
	p := e.New(e.t)
	f := fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx, f) }()
	stopped := false
	stop := func() {
		e.t.Helper()
		if stopped {
			return
		}
		stopped = true
		cancel()
		select {
		case err := <-done:
			if err != nil {
				e.t.Errorf("Run returned %v after its context was done, want nil", err)
			}
		case <-time.After(e.WaitTimeout):
			e.t.Errorf("Run has not returned %v after its context was done", e.WaitTimeout)
		}
	}
	e.t.Cleanup(stop)
	select {
	case <-f.Synced():
	case err := <-done:
		done <- nil
		e.t.Fatalf("Run returned %v before it was synced", err)
	case <-time.After(e.WaitTimeout):
		e.t.Fatalf("not synced after %v", e.WaitTimeout)
	}
	return &instance{env: e, Provider: p, fleet: f, stop: stop}
}

// wait waits until problem returns "".
func (w *instance) wait(what string, problem func() string) {
	w.t.Helper()
	deadline := time.Now().Add(w.WaitTimeout)
	for {
		changed := w.fleet.Changed()
		text := problem()
		if text == "" {
			return
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("%s: after %v %s", what, w.WaitTimeout, text)
		}
		select {
		case <-changed:
		case <-time.After(pollInterval):
		}
	}
}

// diff returns "" if both are equal.
func diff[T comparable](what string, got, want T) string {
	if got == want {
		return ""
	}
	return fmt.Sprintf("%s: got %v, want %v", what, got, want)
}

// entry returns the entry of a function that must be in the Fleet.
func (w *instance) entry(ref function.Ref) *fleet.Entry {
	w.t.Helper()
	e := w.fleet.Get(ref)
	if e == nil {
		w.t.Fatalf("%s is unknown", ref)
	}
	return e
}

// version waits until the function has a number of replicas, and returns its version.
func (w *instance) version(ref function.Ref, replicas int) string {
	w.t.Helper()
	w.waitReplicas(ref, replicas)
	return w.entry(ref).Function().Version
}

// waitReplicas waits until the requested number of replicas is want.
func (w *instance) waitReplicas(ref function.Ref, want int) {
	w.t.Helper()
	w.wait("replicas of "+ref.String(), func() string {
		e := w.fleet.Get(ref)
		if e == nil {
			return "unknown"
		}
		return diff("replicas", e.Function().Replicas, want)
	})
}

// waitPods waits until the number of pods is want and all are ready.
func (w *instance) waitPods(ref function.Ref, want int) []*fleet.Pod {
	w.t.Helper()
	var pods []*fleet.Pod
	w.wait("pods of "+ref.String(), func() string {
		pods = w.entry(ref).Pods()
		ready := 0
		for _, p := range pods {
			if info := p.Info(); info.Ready && info.Addr != "" && !info.Stopping {
				ready++
			}
		}
		if text := diff("pods", len(pods), want); text != "" {
			return text
		}
		return diff("ready pods", ready, want)
	})
	if w.Running != nil {
		w.wait("running replicas of "+ref.String(), func() string {
			return diff("running", w.Running(w.t, ref), want)
		})
	}
	return pods
}

// scale sets the replicas without comparing the version.
func (w *instance) scale(ref function.Ref, replicas int) {
	w.t.Helper()
	if err := w.Scale(w.t.Context(), ref, replicas, ""); err != nil {
		w.t.Fatalf("Scale of %s to %d: %v", ref, replicas, err)
	}
}
