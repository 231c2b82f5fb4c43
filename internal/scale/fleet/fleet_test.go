package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/programtest"
)

var waitTimeout = programtest.WaitTimeout

func refOf(i int) function.Ref {
	return function.Ref{Name: fmt.Sprintf("f%d", i), Namespace: "test"}
}

func functionOf(ref function.Ref, pods ...function.Pod) *function.Function {
	return &function.Function{Ref: ref, Kind: function.KindDeployment, Replicas: len(pods), Version: "1", Pods: pods}
}

func podOf(i int) function.Pod {
	return function.Pod{Name: fmt.Sprintf("p%d", i), UID: fmt.Sprintf("u%d", i), Addr: fmt.Sprintf("10.0.0.%d:8080", i), Ready: true}
}

// TestPutAndDelete compares the Fleet with a map after random changes.
func TestPutAndDelete(t *testing.T) {
	const functions = 5
	random := rand.New(rand.NewPCG(1, 2))
	f := New(Config{})
	type known struct {
		entry *Entry
		fn    *function.Function
		pods  map[podKey]*Pod
	}
	model := map[function.Ref]*known{}
	var deleted []*known
	for step := range programtest.Rounds(1000, 4000, 100_000) {
		ref := refOf(random.IntN(functions))
		k := model[ref]
		changed, anyChanged := (<-chan struct{})(nil), f.Changed()
		if k != nil {
			changed = k.entry.Changed()
		}
		if random.IntN(6) == 0 {
			f.Delete(ref)
			if k != nil {
				deleted = append(deleted, k)
				delete(model, ref)
			}
		} else {
			var pods []function.Pod
			for i := range 8 {
				if random.IntN(2) == 0 {
					pods = append(pods, podOf(i))
				}
			}
			random.Shuffle(len(pods), func(i, j int) { pods[i], pods[j] = pods[j], pods[i] })
			fn := functionOf(ref, pods...)
			f.Put(fn)
			if k == nil {
				k = &known{entry: f.Get(ref)}
				model[ref] = k
			}
			now := map[podKey]*Pod{}
			for i, p := range k.entry.Pods() {
				if p.Info() != &fn.Pods[i] {
					t.Fatalf("step %d: pod %d is %v", step, i, p.Info())
				}
				key := keyOf(p.Info())
				now[key] = p
				if old := k.pods[key]; old != nil && old != p || old == nil && p.State() != PodStarting {
					t.Fatalf("step %d: pod %v was replaced, or is %v", step, key, p.State())
				}
			}
			for key, p := range k.pods {
				if now[key] == nil && p.State() != PodStopping {
					t.Fatalf("step %d: the removed pod %v is %v", step, key, p.State())
				}
			}
			k.fn, k.pods = fn, now
		}
		if k != nil && changed != nil {
			<-changed
		}
		if k != nil {
			<-anyChanged
		}
		if f.Len() != len(model) {
			t.Fatalf("step %d: %d functions, expected %d", step, f.Len(), len(model))
		}
		for e := range f.All() {
			k := model[e.Function().Ref]
			if k == nil || k.entry != e || e.Function() != k.fn || len(e.Pods()) != len(k.fn.Pods) || e.Deleted() {
				t.Fatalf("step %d: %s differs from what was put", step, e.Function().Ref)
			}
		}
	}
	for _, k := range deleted {
		if !k.entry.Deleted() || len(k.entry.Pods()) != 0 {
			t.Fatal("a deleted function is not marked, or has pods")
		}
		for _, p := range k.pods {
			if p.State() != PodStopping {
				t.Fatal("a pod of a deleted function is not stopping")
			}
		}
	}
}

func TestPodsKeepsSliceWhileUnchanged(t *testing.T) {
	f := New(Config{})
	f.Put(functionOf(refOf(1), podOf(1), podOf(2)))
	e := f.Get(refOf(1))
	before := e.Pods()
	f.Put(functionOf(refOf(1), podOf(1), podOf(2)))
	if after := e.Pods(); &after[0] != &before[0] {
		t.Error("the slice has changed, but not the pods")
	}
	f.Put(functionOf(refOf(1), podOf(2), podOf(1)))
	if after := e.Pods(); &after[0] == &before[0] || after[1] != before[0] {
		t.Error("the order has changed, but not the slice")
	}
}

func TestRestartedPodIsANewPod(t *testing.T) {
	f := New(Config{})
	info := podOf(1)
	f.Put(functionOf(refOf(1), info))
	old := f.Get(refOf(1)).Pods()[0]
	old.SetStatus(PodStatus{State: PodStarted, Kind: KindWatchdog, HasFreeSlot: true, MaxInflight: 3})
	info.UID = "restarted"
	f.Put(functionOf(refOf(1), info))
	p := f.Get(refOf(1)).Pods()[0]
	if p == old || p.State() != PodStarting || *p.Status() != (PodStatus{}) || old.State() != PodStopping {
		t.Errorf("the same: %t, %v, %+v; the old one is %v", p == old, p.State(), *p.Status(), old.State())
	}
	old.SetStatus(PodStatus{State: PodStarted, HasFreeSlot: true})
	if old.State() != PodStopping || old.Status().State != PodStopping {
		t.Error("a stopping pod has started")
	}
}

// A pod is PodStopping as soon as the provider reports it, even if its status is PodStarted.
func TestProviderStopsPod(t *testing.T) {
	f := New(Config{})
	f.Put(functionOf(refOf(1), podOf(1)))
	e := f.Get(refOf(1))
	p := e.Pods()[0]
	p.SetStatus(PodStatus{State: PodStarted, HasFreeSlot: true})
	if e.StartedPodCount() != 1 {
		t.Fatal("not started")
	}
	changed := e.Changed()
	info := podOf(1)
	info.Stopping = true
	f.Put(functionOf(refOf(1), info))
	<-changed
	if e.StartedPodCount() != 0 || p.State() != PodStopping || e.Pods()[0] != p {
		t.Errorf("%d started, %v, the same: %t", e.StartedPodCount(), p.State(), e.Pods()[0] == p)
	}
}

// Every waiting goroutine sees the last change, even if many happen at once.
func TestChangedMissesNothing(t *testing.T) {
	for round := range programtest.Rounds(50, 200, 5000) {
		f := New(Config{})
		f.Put(functionOf(refOf(1), podOf(1)))
		e := f.Get(refOf(1))
		p := e.Pods()[0]
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		var waiters, writers sync.WaitGroup
		wait := func(what string, changed func() <-chan struct{}, seen func() bool) {
			waiters.Go(func() {
				for {
					next := changed()
					if seen() {
						return
					}
					select {
					case <-next:
					case <-ctx.Done():
						t.Errorf("round %d: missed %s", round, what)
						return
					}
				}
			})
		}
		for range 4 {
			wait("a pod's status", e.Changed, func() bool { return p.Status().MaxInflight == 9 })
			wait("a change in the fleet", f.Changed, func() bool { return p.Status().MaxInflight == 9 })
			wait("a change of the function", e.Changed, func() bool { return e.Function().Replicas == 9 })
			wait("the deletion", e.Changed, e.Deleted)
		}
		writers.Go(func() {
			for i := range 10 {
				p.SetStatus(PodStatus{State: PodStarted, MaxInflight: i})
			}
		})
		writers.Go(func() {
			for i := range 10 {
				fn := functionOf(refOf(1), podOf(1))
				fn.Replicas = i
				f.Put(fn)
			}
		})
		writers.Go(func() { p.MarkFull(); p.MarkUnreachable() })
		writers.Wait()
		f.Delete(refOf(1))
		waiters.Wait()
		cancel()
	}
}

// TestConcurrentUse is for the race detector.
func TestConcurrentUse(t *testing.T) {
	pr := &Prober{Interval: time.Millisecond, RecheckInterval: time.Millisecond, probe: func(context.Context, *probeRequest) probeResult {
		switch rand.IntN(4) {
		case 0:
			return probeResult{outcome: outcomeUnreachable}
		case 1:
			return probeResult{outcome: outcomeNoResponse, timeout: true}
		case 2:
			return probeResult{outcome: outcomeResponded, response: readyResponse{status: 200, watchdog: true}}
		}
		return probeResult{outcome: outcomeResponded, response: readyResponse{status: 429, watchdog: true}}
	}}
	f := New(Config{Probe: pr})
	ctx, cancel := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- f.Run(ctx) }()
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range programtest.Rounds(500, 3000, 50_000) {
				ref := refOf(rand.IntN(4))
				e := f.Get(ref)
				switch n := rand.IntN(10); {
				case n == 0:
					f.Delete(ref)
				case n < 5 || e == nil:
					var pods []function.Pod
					for i := range 6 {
						if info := podOf(i); rand.IntN(2) == 0 {
							info.Ready, info.Stopping = rand.IntN(2) == 0, rand.IntN(8) == 0
							pods = append(pods, info)
						}
					}
					f.Put(functionOf(ref, pods...))
				default:
					for _, p := range e.Pods() {
						[]func(){p.MarkFull, p.MarkUnreachable, p.MarkStopping, func() { p.SetStatus(PodStatus{State: PodStarted}) }}[rand.IntN(4)]()
						_ = p.State()
					}
					_, _ = e.StartedPodCount(), slices.Collect(f.All())
				}
			}
		})
	}
	all.Wait()
	for i := range 4 {
		f.Delete(refOf(i))
	}
	pr.mu.Lock()
	for c := range pr.queues {
		if n := pr.queues[c].waiting.Len() + pr.queues[c].due.Len(); n != 0 {
			t.Errorf("%d pods are scheduled, but none exists", n)
		}
	}
	pr.mu.Unlock()
	cancel()
	if err := <-ran; err != nil {
		t.Error(err)
	}
	if n := pr.activeProbes(); n != 0 {
		t.Errorf("%d probes after Run", n)
	}
}

func TestSynced(t *testing.T) {
	f := New(Config{})
	select {
	case <-f.Synced():
		t.Fatal("synced before MarkSynced")
	default:
	}
	f.MarkSynced()
	f.MarkSynced()
	<-f.Synced()
}
