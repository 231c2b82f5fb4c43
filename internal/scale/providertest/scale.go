package providertest

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"

	"github.com/weir-run/weir/internal/base/function"
)

// wakeConcurrently calls Wake n times at the same time, on the providers in turn.
func (e *env) wakeConcurrently(ref function.Ref, n, replicas int, instances ...*instance) {
	e.t.Helper()
	var all sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		all.Go(func() {
			<-start
			if err := instances[i%len(instances)].Wake(e.t.Context(), ref, replicas); err != nil {
				e.t.Errorf("Wake: %v", err)
			}
		})
	}
	close(start)
	all.Wait()
}

func wakeOnce(e *env) {
	ref, other := e.make("a"), e.make("b")
	w := e.start()
	e.wakeConcurrently(ref, 100, 2, w)
	w.waitReplicas(ref, 2)
	w.waitPods(ref, 2)
	e.expectWrites(ref, Write{0, 2})
	e.expectWrites(other)
	w.waitPods(other, 0)
	for _, n := range []int{0, -1} {
		if err := w.Wake(e.t.Context(), other, n); err == nil {
			e.t.Errorf("Wake to %d replicas returned nil, want an error", n)
		}
	}
	e.expectWrites(other)
}

func wakeOnceForSeveralInstances(e *env) {
	if !e.Several {
		e.t.Skip("one provider at a time")
	}
	ref := e.make("a")
	first, second := e.start(), e.start()
	e.wakeConcurrently(ref, 100, 3, first, second)
	for _, w := range []*instance{first, second} {
		w.waitPods(ref, 3)
	}
	e.expectWrites(ref, Write{0, 3})
}

func wakeRunningFunction(e *env) {
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 1)
	w.waitPods(ref, 1)
	e.wakeConcurrently(ref, 20, 3, w)
	w.waitPods(ref, 1)
	e.expectWrites(ref, Write{0, 1})
}

// A provider that remembers its wake-ups must also forget them.
func wakeAgain(e *env) {
	ref := e.make("a")
	w := e.start()
	for range 3 {
		e.wakeConcurrently(ref, 5, 1, w)
		w.waitReplicas(ref, 1)
		w.scale(ref, 0)
		// Immediately, even if the provider does not know yet that it is scaled to
		// zero.
		e.wakeConcurrently(ref, 5, 2, w)
		w.waitPods(ref, 2)
		w.scale(ref, 0)
		w.waitReplicas(ref, 0)
	}
	round := []Write{{0, 1}, {1, 0}, {0, 2}, {2, 0}}
	var want []Write
	for range 3 {
		want = append(want, round...)
	}
	e.expectWrites(ref, want...)
}

func scaleComparesVersions(e *env) {
	ref := e.make("a")
	w := e.start()
	old := w.version(ref, 0)
	if err := w.Scale(e.t.Context(), ref, 1, old); err != nil {
		e.t.Fatalf("Scale with the newest version: %v", err)
	}
	if err := w.Scale(e.t.Context(), ref, 2, old); !errors.Is(err, function.ErrConflict) {
		e.t.Errorf("Scale with an old version: got %v, want %v", err, function.ErrConflict)
	}
	fresh := w.version(ref, 1)
	if fresh == old {
		e.t.Errorf("the version is %q before and after a Scale", fresh)
	}
	if err := w.Scale(e.t.Context(), ref, 0, old); !errors.Is(err, function.ErrConflict) {
		e.t.Errorf("Scale with an old version: got %v, want %v", err, function.ErrConflict)
	}
	e.expectWrites(ref, Write{0, 1})
	if err := w.Scale(e.t.Context(), ref, 2, fresh); err != nil {
		e.t.Errorf("Scale with the newest version: %v", err)
	}
	w.waitPods(ref, 2)
	e.expectWrites(ref, Write{0, 1}, Write{1, 2})
}

// Of several writes that are based on the same version only one succeeds.
func scaleConcurrently(e *env) {
	ref := e.make("a")
	w := e.start()
	instances := []*instance{w}
	if e.Several {
		instances = append(instances, e.start())
	}
	version := w.version(ref, 0)
	if n := len(instances); n > 1 {
		if other := instances[1].version(ref, 0); other != version {
			e.t.Fatalf("two providers have the versions %q and %q for the same state", version, other)
		}
	}
	var succeeded atomic.Int32
	var all sync.WaitGroup
	for i := range 20 {
		all.Go(func() {
			switch err := instances[i%len(instances)].Scale(e.t.Context(), ref, 1+i%2, version); {
			case err == nil:
				succeeded.Add(1)
			case !errors.Is(err, function.ErrConflict):
				e.t.Errorf("Scale: got %v, want nil or %v", err, function.ErrConflict)
			}
		})
	}
	all.Wait()
	if writes := e.Writes(e.t, ref); len(writes) != 1 || writes[0].Old != 0 {
		e.t.Errorf("writes: got %v, want one from 0", writes)
	}
	if succeeded.Load() != 1 {
		e.t.Errorf("%d concurrent calls succeeded, want 1", succeeded.Load())
	}
}

func scaleWithoutVersion(e *env) {
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 2)
	version := w.version(ref, 2)
	w.scale(ref, 2) // no change
	w.waitPods(ref, 2)
	if now := w.version(ref, 2); now != version {
		e.t.Errorf("the version changed from %q to %q after a Scale without a change", version, now)
	}
	w.scale(ref, 1)
	w.scale(ref, 0)
	w.waitPods(ref, 0)
	e.expectWrites(ref, Write{0, 2}, Write{2, 1}, Write{1, 0})
}

func scaleInvalidReplicas(e *env) {
	ref := e.make("a")
	w := e.start()
	for _, n := range []int{-1, math.MinInt32, math.MaxInt32 + 1, math.MaxInt} {
		for _, version := range []string{"", w.version(ref, 0)} {
			if err := w.Scale(e.t.Context(), ref, n, version); err == nil {
				e.t.Errorf("Scale to %d with version %q returned nil, want an error", n, version)
			}
		}
	}
	e.expectWrites(ref)
	w.waitPods(ref, 0)
}

// The autoscaler reads the version, and then the demand, which takes seconds.
// Pods that start or stop in the meantime must not cause a conflict.
func podsKeepVersion(e *env) {
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 2)
	version := w.version(ref, 2)
	w.waitPods(ref, 2)
	if err := w.Scale(e.t.Context(), ref, 1, version); err != nil {
		e.t.Errorf("Scale with the version from before the pods were ready: %v", err)
	}
	w.waitPods(ref, 1)
	e.expectWrites(ref, Write{0, 2}, Write{2, 1})
}

func unknownFunction(e *env) {
	e.make("a")
	w := e.start()
	for _, ref := range []function.Ref{e.ref("b"), {Name: "a", Namespace: "no-such-namespace"}} {
		for what, err := range map[string]error{
			"Wake":                 w.Wake(e.t.Context(), ref, 1),
			"Scale":                w.Scale(e.t.Context(), ref, 1, ""),
			"Scale with a version": w.Scale(e.t.Context(), ref, 1, w.version(e.ref("a"), 0)),
			"ProtectPods":          w.ProtectPods(e.t.Context(), ref, map[string]int{"x": 1}),
		} {
			if !errors.Is(err, function.ErrNotFound) {
				e.t.Errorf("%s of the unknown function %s: got %v, want %v", what, ref, err, function.ErrNotFound)
			}
		}
	}
	e.expectWrites(e.ref("a"))
}

func fixedFunction(e *env) {
	if e.MakeFixed == nil {
		e.t.Skip("no functions with a URL")
	}
	e.MakeFixed(e.t, "a")
	w, ref := e.start(), e.ref("a")
	fn := w.entry(ref).Function()
	if !fn.Fixed || fn.Kind != function.KindURL {
		e.t.Errorf("a function with a URL has Fixed %t and kind %s", fn.Fixed, fn.Kind)
	}
	if len(fn.Pods) == 0 || fn.Pods[0].Addr == "" {
		e.t.Errorf("pods of a function with a URL: got %+v, want one with an address", fn.Pods)
	}
	for what, err := range map[string]error{
		"Wake":  w.Wake(e.t.Context(), ref, 1),
		"Scale": w.Scale(e.t.Context(), ref, 0, ""),
	} {
		if !errors.Is(err, function.ErrNotScalable) {
			e.t.Errorf("%s of a function with a URL: got %v, want %v", what, err, function.ErrNotScalable)
		}
	}
}
