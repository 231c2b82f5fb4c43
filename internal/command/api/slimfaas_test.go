package api

import (
	"testing"

	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestWakeAllRoute(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, name := range []string{"other", "stopped"} {
		fn := fleettest.NewFunction(name, 0, 0)
		fn.Namespace, fn.Spec.Stopped = "fn", name == "stopped"
		a.fleet.Put(fn)
	}
	if rec := a.request("GET", "/wake-functions", "", nil); rec.Code != 405 {
		t.Errorf("GET: %d", rec.Code)
	}
	if rec := a.request("POST", "/wake-functions", "", nil); rec.Code != 204 {
		t.Fatalf("POST: %d", rec.Code)
	}
	woken := map[string]bool{}
	programtest.Eventually(t, "the functions at zero are woken", func() bool {
		wakes, _ := a.provider.TakeCalls()
		for _, ref := range wakes {
			woken[ref.Name] = true
		}
		return woken["asleep"] && woken["other"]
	})
	if woken["stopped"] || woken["echo"] {
		t.Errorf("woke %v", woken)
	}
}
