package providertest

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func allFunctionsWhenSynced(e *env) {
	var refs []function.Ref
	for i := range 25 {
		refs = append(refs, e.make(fmt.Sprintf("f%02d", i), "weir/max", "7"))
	}
	w := e.start()
	// Without waiting: MarkSynced promises that all functions are known.
	for _, ref := range refs {
		fn := w.entry(ref).Function()
		if fn.Ref != ref || fn.Spec.Max != 7 || !fn.Spec.ScaleToZero || fn.Replicas != 0 || len(fn.InvalidSettings) != 0 {
			e.t.Errorf("%s is %+v", ref, fn)
		}
		if fn.Kind == "" || fn.Version == "" || fn.Created.IsZero() {
			e.t.Errorf("%s has kind %q, version %q, created %v: none may be empty", ref, fn.Kind, fn.Version, fn.Created)
		}
	}
	if n := w.fleet.Len(); n != len(refs) {
		e.t.Errorf("got %d functions, want %d", n, len(refs))
	}
}

func emptyIsSynced(e *env) {
	if n := e.start().fleet.Len(); n != 0 {
		e.t.Errorf("got %d functions, want none", n)
	}
}

func runLeavesNothing(e *env) {
	ref := e.make("a")
	before := goroutines()
	w := e.start()
	w.scale(ref, 2)
	w.waitPods(ref, 2)
	w.scale(ref, 0)
	w.waitPods(ref, 0)
	w.Event(ref, function.Event{Reason: "Test", Message: "The last Event."})
	w.stop()
	deadline := time.Now().Add(e.WaitTimeout)
	for {
		left := e.newGoroutines(before)
		if len(left) == 0 {
			break
		}
		if time.Now().After(deadline) {
			e.t.Fatalf("%d goroutines still run %v after Run returned:\n%s", len(left), e.WaitTimeout, strings.Join(left, "\n\n"))
		}
		time.Sleep(pollInterval)
	}

	// A context that is already done.
	if e.Several {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if err := e.New(e.t).Run(ctx, fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})); err != nil {
			e.t.Errorf("Run with a done context returned %v, want nil", err)
		}
	}
}

// goroutines returns the stacks of all goroutines by their ID.
func goroutines() map[string]string {
	buf := make([]byte, 1<<20)
	for {
		n := runtime.Stack(buf, true)
		if n < len(buf) {
			buf = buf[:n]
			break
		}
		buf = make([]byte, 2*len(buf))
	}
	all := map[string]string{}
	for stack := range strings.SplitSeq(string(buf), "\n\n") {
		id, _, _ := strings.Cut(stack, " [")
		all[id] = stack
	}
	return all
}

// newGoroutines returns the stacks of goroutines that were started since before.
func (e *env) newGoroutines(before map[string]string) []string {
	var left []string
	for id, stack := range goroutines() {
		_, old := before[id]
		if !old && !slices.ContainsFunc(e.Ignore, func(part string) bool { return strings.Contains(stack, part) }) {
			left = append(left, stack)
		}
	}
	return left
}

func eventsDoNotBlock(e *env) {
	ref := e.make("a")
	w := e.start()
	done := make(chan struct{})
	go func() {
		defer close(done)
		var all sync.WaitGroup
		for range 4 {
			all.Go(func() {
				for i := range 2500 {
					w.Event(ref, function.Event{Reason: "Test", Message: fmt.Sprintf("Number %d.", i)})
					w.Event(e.ref("unknown"), function.Event{Warning: true, Reason: "Test", Message: "Unknown function."})
				}
			})
		}
		all.Wait()
	}()
	select {
	case <-done:
	case <-time.After(e.WaitTimeout):
		e.t.Fatalf("20,000 Events blocked for %v", e.WaitTimeout)
	}
	w.scale(ref, 1) // Events must not block anything else
	w.waitPods(ref, 1)
}

func invalidSettings(e *env) {
	bad := e.make("bad", "weir/max", "many", "weir/zero-after", "90s")
	good := e.make("good", "weir/max", "3")
	w := e.start()
	fn := w.entry(bad).Function()
	if len(fn.InvalidSettings) != 1 {
		e.t.Fatalf("invalid settings: got %v, want weir/max", fn.InvalidSettings)
	}
	if f := fn.InvalidSettings[0]; f.Key != "weir/max" || f.Value != "many" || f.Expected == "" || !strings.Contains(f.Object, "bad") {
		e.t.Errorf("invalid setting: got %+v, want object, key, value and what is valid", f)
	}
	if fn.Spec.Max != function.DefaultMaxReplicas || fn.Spec.ZeroAfter != 90*time.Second {
		e.t.Errorf("with an invalid max: max %d, zero-after %v; want the default %d and 90s", fn.Spec.Max, fn.Spec.ZeroAfter, function.DefaultMaxReplicas)
	}
	if fn := w.entry(good).Function(); len(fn.InvalidSettings) != 0 || fn.Spec.Max != 3 {
		e.t.Errorf("the other function has max %d and invalid settings %v", fn.Spec.Max, fn.InvalidSettings)
	}
	for _, ref := range []function.Ref{bad, good} {
		if err := w.Wake(e.t.Context(), ref, 1); err != nil {
			e.t.Errorf("Wake of %s: %v", ref, err)
		}
		w.waitPods(ref, 1)
	}
}

func oneLeader(e *env) {
	first := e.start()
	first.wait("one leader", func() string { return diff("IsLeader", first.IsLeader(), true) })
	if peers := first.Peers(); len(peers) != 0 && !e.Several {
		e.t.Errorf("peers of a single instance of weir: %v", peers)
	}
	if !e.Several {
		return
	}
	second := e.start()
	for range 10 {
		// first must be asked first, because the lead may move from first to second
		// between the two calls, but not back.
		if first.IsLeader() && second.IsLeader() {
			e.t.Error("two leaders")
		}
		time.Sleep(pollInterval)
	}
	if !first.IsLeader() {
		e.t.Error("the first is no longer the leader although it runs")
	}
	first.stop()
	if first.IsLeader() {
		e.t.Error("leader after Run has returned")
	}
	second.wait("the second to become leader", func() string { return diff("IsLeader", second.IsLeader(), true) })
}
