package dispatch

import (
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
)

// SlimFaas limits only the asynchronous calls in a pod.
func TestNumberParallelRequestPerPod(t *testing.T) {
	const requests = 20
	for perPod, calls := range map[string]int{"3": 3, "": 10} {
		for async, want := range map[bool]int{true: calls, false: requests} {
			r, fl, _ := newRegistry(t, nil)
			fn := fleettest.NewFunction("f", 1, 1)
			annotations := map[string]string{"SlimFaas/Function": "true"}
			if perPod != "" {
				annotations["SlimFaas/NumberParallelRequestPerPod"] = perPod
			}
			fn.Spec, _, _ = function.Parse(function.SpecSources{Annotations: annotations})
			fl.Put(fn)
			e := fl.Get(fn.Ref)
			e.Pods()[0].SetStatus(fleettest.NoWatchdogStatus)
			got := 0
			for range requests {
				w := &Waiter{Kind: callIf(async)}
				if err := r.DispatcherFor(e).Admit(w, true); err != nil {
					t.Fatal(err)
				}
				if w.HasSlot() {
					got++
				}
				defer r.DispatcherFor(e).Cancel(w)
			}
			if got != want {
				t.Errorf("annotation %q, async %t: %d requests have a slot, want %d", perPod, async, got, want)
			}
		}
	}
}
