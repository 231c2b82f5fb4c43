package providertest

import (
	"fmt"
	"net"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func podsStartAndStop(e *env) {
	ref := e.make("a")
	w := e.start()
	entry := w.entry(ref)
	w.scale(ref, 3)
	three := w.waitPods(ref, 3)
	names, uids := map[string]bool{}, map[string]bool{}
	for _, p := range three {
		a := p.Info()
		names[a.Name], uids[a.UID] = true, true
		for what, addr := range map[string]string{"address": a.Addr, "metrics address": a.MetricsAddr} {
			if host, port, err := net.SplitHostPort(addr); err != nil || net.ParseIP(host) == nil || port == "" {
				e.t.Errorf("%s of %s: got %q, want IP:PORT", what, a.Name, addr)
			}
		}
		if a.Created.IsZero() || time.Since(a.Created) < -time.Minute {
			e.t.Errorf("%s was created at %v", a.Name, a.Created)
		}
	}
	if len(names) != 3 || len(uids) != 3 || names[""] || uids[""] {
		e.t.Errorf("got pods with the names %v and UIDs %v, want three different ones", names, uids)
	}

	w.scale(ref, 1)
	one := w.waitPods(ref, 1)
	left := 0
	for _, p := range three {
		if p == one[0] {
			left++
			continue
		}
		if !p.Info().Stopping {
			e.t.Errorf("%s was removed without being marked as stopping", p.Info().Name)
		}
		if p.State() != fleet.PodStopping {
			e.t.Errorf("%s was removed, but its state is %v", p.Info().Name, p.State())
		}
	}
	if left != 1 {
		e.t.Errorf("got %d of three pods after scaling to one, want 1", left)
	}
	w.scale(ref, 0)
	w.waitPods(ref, 0)
	if !one[0].Info().Stopping {
		e.t.Error("the last pod was removed without being marked as stopping")
	}
	if w.entry(ref) != entry {
		e.t.Error("the entry of the function was replaced")
	}
	w.scale(ref, 2)
	for _, p := range w.waitPods(ref, 2) {
		if uids[p.Info().UID] {
			e.t.Errorf("a new pod has the UID %s of an old one", p.Info().UID)
		}
	}
}

func busyPodsStopLast(e *env) {
	if e.Unordered {
		e.t.Skip("ProtectPods has no effect")
	}
	ref := e.make("a")
	w := e.start()
	for round := range 3 {
		w.scale(ref, 3)
		pods := w.waitPods(ref, 3)
		// A different pod is the busiest in each round, so that deleting by age or
		// name fails the test.
		busiest, busy := pods[round], pods[(round+1)%3]
		// The second call replaces the first.
		for _, busyPods := range []map[string]int{
			{pods[(round+2)%3].Info().Name: 9, "unknown": 3},
			{busiest.Info().Name: 5, busy.Info().Name: 2},
		} {
			if err := w.ProtectPods(e.t.Context(), ref, busyPods); err != nil {
				e.t.Fatalf("ProtectPods: %v", err)
			}
		}
		w.scale(ref, 2)
		for _, p := range w.waitPods(ref, 2) {
			if p != busiest && p != busy {
				e.t.Errorf("round %d: the idle pod was kept", round)
			}
		}
		w.scale(ref, 1)
		if p := w.waitPods(ref, 1)[0]; p != busiest {
			e.t.Errorf("round %d: kept %s, want the busiest, %s", round, p.Info().Name, busiest.Info().Name)
		}
		if err := w.ProtectPods(e.t.Context(), ref, nil); err != nil {
			e.t.Errorf("ProtectPods without pods: %v", err)
		}
	}
}

func restartedPodIsNew(e *env) {
	if e.Restart == nil {
		e.t.Skip("pods are never restarted")
	}
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 1)
	old := w.waitPods(ref, 1)[0]
	e.Restart(e.t, ref, old.Info().Name)
	w.wait("the restarted pod", func() string {
		pods := w.entry(ref).Pods()
		if len(pods) != 1 || pods[0] == old {
			return fmt.Sprintf("%d pods, the old one among them", len(pods))
		}
		a := pods[0].Info()
		return diff("ready with an address", a.Ready && a.Addr != "", true)
	})
	if uid := w.entry(ref).Pods()[0].Info().UID; uid == old.Info().UID {
		e.t.Errorf("the restarted pod has the same UID %s", uid)
	}
	e.expectWrites(ref, Write{0, 1})
}

func createLater(e *env) {
	if e.Static {
		e.t.Skip("functions cannot be created later")
	}
	e.Make(e.t, Function{Name: "early", Settings: functionSettings(), Replicas: 2})
	w := e.start()
	w.waitPods(e.ref("early"), 2)
	e.Make(e.t, Function{Name: "late", Settings: functionSettings("weir/max", "4"), Replicas: 1})
	w.wait("the new function", func() string { return diff("known", w.fleet.Get(e.ref("late")) != nil, true) })
	w.waitPods(e.ref("late"), 1)
	if n := w.entry(e.ref("late")).Function().Spec.Max; n != 4 {
		e.t.Errorf("max: got %d, want 4", n)
	}
	w.scale(e.ref("late"), 0)
	w.waitPods(e.ref("late"), 0)
}

func replaceSettings(e *env) {
	if e.Static {
		e.t.Skip("functions cannot be changed")
	}
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 1)
	pod := w.waitPods(ref, 1)[0]
	for i, want := range []int{3, 11, 4} {
		e.ReplaceSettings(e.t, ref, withSetting(functionSettings(), "weir/max", fmt.Sprint(want)))
		w.wait("another max", func() string { return diff("max", w.entry(ref).Function().Spec.Max, want) })
		if len(w.entry(ref).Function().InvalidSettings) != 0 {
			e.t.Errorf("change %d: invalid settings %v", i, w.entry(ref).Function().InvalidSettings)
		}
	}
	e.ReplaceSettings(e.t, ref, withSetting(functionSettings(), "weir/max", "0x"))
	w.wait("an invalid max", func() string { return diff("invalid settings", len(w.entry(ref).Function().InvalidSettings), 1) })
	e.ReplaceSettings(e.t, ref, functionSettings())
	w.wait("no max", func() string {
		fn := w.entry(ref).Function()
		if len(fn.InvalidSettings) != 0 {
			return fmt.Sprint(fn.InvalidSettings)
		}
		return diff("max", fn.Spec.Max, function.DefaultMaxReplicas)
	})
	if got := w.waitPods(ref, 1)[0]; got != pod {
		e.t.Error("the pod was replaced after a change of the function's settings")
	}
	e.expectWrites(ref, Write{0, 1})
}

func resizeByUser(e *env) {
	if e.Static {
		e.t.Skip("functions cannot be changed")
	}
	ref := e.make("a")
	w := e.start()
	before := w.version(ref, 0)
	e.Resize(e.t, ref, 2)
	w.waitPods(ref, 2)
	if err := w.Scale(e.t.Context(), ref, 1, before); err == nil {
		e.t.Error("Scale with the version from before a user's change returned nil")
	}
	e.Resize(e.t, ref, 0)
	w.waitPods(ref, 0)
	e.wakeConcurrently(ref, 10, 1, w)
	w.waitPods(ref, 1)
	e.expectWrites(ref, Write{0, 2}, Write{2, 0}, Write{0, 1})
}

func remove(e *env) {
	if e.Static {
		e.t.Skip("functions cannot be deleted")
	}
	ref, other := e.make("a"), e.make("b")
	w := e.start()
	w.scale(ref, 2)
	pods := w.waitPods(ref, 2)
	entry := w.entry(ref)
	e.Remove(e.t, ref)
	w.wait("removal", func() string { return diff("known", w.fleet.Get(ref) != nil, false) })
	if !entry.Deleted() || len(entry.Pods()) != 0 {
		e.t.Errorf("deleted function: Deleted %t, %d pods", entry.Deleted(), len(entry.Pods()))
	}
	for _, p := range pods {
		if p.State() != fleet.PodStopping {
			e.t.Errorf("a pod of a deleted function is %v", p.State())
		}
	}
	if e.Running != nil {
		w.wait("its processes", func() string { return diff("running", e.Running(e.t, ref), 0) })
	}
	w.entry(other)
	if err := w.Wake(e.t.Context(), ref, 1); err == nil {
		e.t.Error("Wake of a deleted function returned nil")
	}
}

// A function that is created again with the same name is a new function.
func recreate(e *env) {
	if e.Static {
		e.t.Skip("functions cannot be deleted")
	}
	ref := e.make("a", "weir/max", "5")
	w := e.start()
	old, version := w.entry(ref), w.version(ref, 0)
	e.Remove(e.t, ref)
	w.wait("removal", func() string { return diff("known", w.fleet.Get(ref) != nil, false) })
	e.make("a", "weir/max", "6")
	w.wait("the new one", func() string { return diff("known", w.fleet.Get(ref) != nil, true) })
	if now := w.entry(ref); now == old || now.Deleted() || now.Function().Spec.Max != 6 {
		e.t.Errorf("recreated function: same entry %t, Deleted %t, max %d", now == old, now.Deleted(), now.Function().Spec.Max)
	}
	if err := w.Scale(e.t.Context(), ref, 1, version); err == nil {
		e.t.Error("Scale with the version of the deleted function returned nil")
	}
	w.scale(ref, 1)
	w.waitPods(ref, 1)
}

func markedPodStopsFirst(e *env) {
	if e.Unordered {
		e.t.Skip("ProtectPods has no effect")
	}
	ref := e.make("a")
	w := e.start()
	w.scale(ref, 1)
	oldest := w.waitPods(ref, 1)[0]
	w.scale(ref, 2)
	w.waitPods(ref, 2)
	if err := w.ProtectPods(e.t.Context(), ref, map[string]int{oldest.Info().Name: function.DeletionCostStopFirst}); err != nil {
		e.t.Fatalf("ProtectPods: %v", err)
	}
	w.scale(ref, 1)
	if w.waitPods(ref, 1)[0] == oldest {
		e.t.Error("the marked pod was kept")
	}
}
