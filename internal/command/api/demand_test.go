package api

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"testing"

	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// admit gives a request to a new function a slot.
func admit(t testing.TB, a *API, name string) {
	t.Helper()
	e := fleettest.Put(a.cfg.Fleet, fleettest.NewFunction(name, 1, 1), fleettest.WatchdogStatus(2, 0))
	if err := a.gateway.Dispatchers().DispatcherFor(e).Admit(new(dispatch.Waiter), true); err != nil {
		t.Fatal(err)
	}
}

func TestDemandHandler(t *testing.T) {
	a, f := newAPI(t, nil)
	admit(t, a, "a")
	fleettest.Put(f, fleettest.NewFunction("without-requests", 1, 1), fleettest.WatchdogStatus(2, 0))
	get := func(a *API, query string) (r fleet.DemandReport) {
		t.Helper()
		rec := httptest.NewRecorder()
		a.LoadReportHandler().ServeHTTP(rec, httptest.NewRequest("GET", "/?"+query, nil))
		if err := json.Unmarshal(rec.Body.Bytes(), &r); err != nil {
			t.Fatal(err)
		}
		return r
	}
	got, want := get(a, ""), a.gateway.Dispatchers().Report()
	if got.Gateway != want.Gateway || got.Gateway == "" || len(got.Functions) != 1 {
		t.Fatalf("%+v", got)
	}
	if d := got.Functions[0]; !d.LastStart.Equal(want.Functions[0].LastStart) || d.Requests != 1 || d.Running != 1 || d.Pods["a-0"].UID != "a-0" {
		t.Errorf("%+v was decoded as %+v", want.Functions[0], d)
	}
	for query, since := range map[string]int64{
		fmt.Sprintf("since=%d&gateway=%s", got.Revision, got.Gateway): got.Revision,
		fmt.Sprintf("since=%d", got.Revision):                         0,
		"since=x&gateway=" + got.Gateway:                              0,
	} {
		if r := get(a, query); r.Since != since {
			t.Errorf("%s: since %d, want %d", query, r.Since, since)
		}
	}
	if other, _ := newAPI(t, nil); get(other, "").Gateway == got.Gateway {
		t.Error("two gateways have the same ID")
	}
	rec := httptest.NewRecorder()
	a.LoadReportHandler().ServeHTTP(rec, httptest.NewRequest("POST", "/", nil))
	if rec.Code != 405 || rec.Header().Get("Allow") == "" {
		t.Errorf("POST: %d", rec.Code)
	}
}

// BenchmarkReport creates reports of 10,000 functions.
func BenchmarkReport(b *testing.B) {
	a, _ := newAPI(b, nil)
	for i := range 10_000 {
		admit(b, a, fmt.Sprintf("f%d", i))
	}
	for name, report := range map[string]func(){
		"value": func() { a.gateway.Dispatchers().Report() },
		"JSON":  func() { a.LoadReportHandler().ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				report()
			}
		})
	}
}
