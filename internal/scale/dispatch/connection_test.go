package dispatch

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// The leader reads only the changes of other instances.
func TestConnectionInReportOfChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := fleet.New(fleet.Config{})
		r, err := New(Config{Fleet: f, Provider: &fleettest.Provider{}, Log: slog.New(slog.DiscardHandler)}, func(function.Ref) {})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		fn := fleettest.NewFunction("f", 1, 1)
		fn.Pods[0].Observer = &function.ObserverSidecar{}
		d, w := r.DispatcherFor(fleettest.Put(f, fn, fleettest.NoWatchdogStatus)), &Waiter{}
		if err := d.Admit(w, true); err != nil {
			t.Fatal(err)
		}
		c := d.ConvertToLongLived(w)
		expect := func(when string, after time.Duration, change func(), running int) {
			t.Helper()
			time.Sleep(after)
			last := r.Report()
			change()
			if got := r.ReportChanges(last.Gateway, last.Revision).Functions; len(got) != 1 || got[0].Running != running {
				t.Errorf("%s: %+v; want %d running", when, got, running)
			}
		}
		expect("query", time.Hour, func() { c.RecordData(true) }, 1)
		expect("a day later", 24*time.Hour, func() {}, 1)
		expect("last query", 0, func() { c.RecordData(true); c.RecordHalfClose(true) }, 1)
		expect("half closed for long", halfClosedTimeout, func() {}, 0)
		expect("closed", time.Hour, func() { d.Release(w, ResultHandled) }, 0)
	})
}
