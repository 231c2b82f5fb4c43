package measure

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// If a peer cannot be read, its last report is used and the result is incomplete. A
// peer that is no longer listed is forgotten.
func TestPeersThatFail(t *testing.T) {
	var broken atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != contract.PeerDemandReportPath || broken.Load() {
			http.Error(w, "broken", http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(fleet.DemandReport{Gateway: "a", Functions: []fleet.Demand{{Function: "f.ns", Running: 7}}})
	}))
	defer server.Close()
	address := strings.TrimPrefix(server.URL, "http://")
	p := NewPeers()
	defer p.Close()
	expect := func(what string, addresses []string, running int, isComplete bool) {
		t.Helper()
		reports, complete, err := p.Read(t.Context(), addresses)
		got := 0
		for _, r := range reports {
			got += r.Functions[0].Running
		}
		if got != running || complete != isComplete || (err == nil) != isComplete {
			t.Errorf("%s: running %d, complete %v, %v; expected %d, %v", what, got, complete, err, running, isComplete)
		}
	}
	expect("no peer", nil, 0, true)
	expect("one peer", []string{address}, 7, true)
	expect("one peer, listed twice", []string{address, address}, 7, true)
	broken.Store(true)
	expect("unreadable", []string{address}, 7, false)
	expect("still unreadable", []string{address}, 7, false)
	expect("another one that was never read", []string{address, "127.0.0.1:1"}, 7, false)
	expect("removed", nil, 0, true)
	expect("added again, unreadable", []string{address}, 0, false)
	broken.Store(false)
	expect("added again", []string{address}, 7, true)
}

// Changes are applied to the last report without modifying it, until a peer restarts.
func TestPeersReportChanges(t *testing.T) {
	var next atomic.Pointer[fleet.DemandReport]
	var requested atomic.Pointer[string]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requested.Store(&r.URL.RawQuery)
		_ = json.NewEncoder(w).Encode(next.Load())
	}))
	defer server.Close()
	address := strings.TrimPrefix(server.URL, "http://")
	p := NewPeers()
	defer p.Close()
	report := func(gateway string, revision, since int64, functions ...fleet.Demand) fleet.DemandReport {
		return fleet.DemandReport{Gateway: gateway, Revision: revision, Since: since, Functions: functions}
	}
	demand := func(name string, running int) fleet.Demand { return fleet.Demand{Function: name, Running: running} }
	var before []fleet.DemandReport
	expect := func(what string, response fleet.DemandReport, query string, isComplete bool, want ...fleet.Demand) {
		t.Helper()
		next.Store(&response)
		copies := slices.Clone(before)
		for i := range copies {
			copies[i].Functions = slices.Clone(copies[i].Functions)
		}
		reports, complete, err := p.Read(t.Context(), []string{address})
		if complete != isComplete || (err == nil) != isComplete || len(reports) != 1 || !reflect.DeepEqual(reports[0].Functions, want) {
			t.Errorf("%s: %+v, complete %v, %v; expected %+v, %v", what, reports, complete, err, want, isComplete)
		}
		if *requested.Load() != query {
			t.Errorf("%s: query %q, expected %q", what, *requested.Load(), query)
		}
		if !reflect.DeepEqual(copies, before) {
			t.Errorf("%s: an earlier report was changed from %+v to %+v", what, copies, before)
		}
		before = append(before, reports...)
	}
	expect("first report", report("a", 5, 0, demand("f", 7), demand("g", 1)), "", true, demand("f", 7), demand("g", 1))
	expect("changes", report("a", 9, 5, demand("g", 2), demand("h", 3)), "gateway=a&since=5", true, demand("f", 7), demand("g", 2), demand("h", 3))
	expect("no changes", report("a", 10, 9), "gateway=a&since=9", true, demand("f", 7), demand("g", 2), demand("h", 3))
	expect("changes since another revision", report("a", 11, 9, demand("h", 4)), "gateway=a&since=10", false, demand("f", 7), demand("g", 2), demand("h", 3))
	expect("changes of another gateway", report("b", 11, 10, demand("h", 4)), "gateway=a&since=10", false, demand("f", 7), demand("g", 2), demand("h", 3))
	expect("changes after errors", report("a", 12, 10, demand("h", 5)), "gateway=a&since=10", true, demand("f", 7), demand("g", 2), demand("h", 5))
	expect("restarted", report("b", 3, 0, demand("g", 1)), "gateway=a&since=12", true, demand("g", 1))
	now := p.last[address]
	now.lastFull = now.lastFull.Add(-fullReportInterval)
	p.last[address] = now
	expect("a minute later", report("b", 4, 0, demand("f", 1)), "", true, demand("f", 1))
	expect("a peer without revisions", report("c", 0, 0, demand("f", 2)), "gateway=b&since=4", true, demand("f", 2))
	expect("a peer without revisions, again", report("c", 0, 0, demand("f", 3)), "", true, demand("f", 3))
}
