package api

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

var lockedRef = function.Ref{Name: "locked", Namespace: "fn"}

// lock gives a function the key "right".
func (a *apiFixture) lock(e *fleet.Entry) {
	fn := *e.Function()
	fn.Spec.Access, fn.Version = function.Access{NeedsKey: true, Hashes: []string{function.HashKey("right")}}, "2"
	fleettest.Put(a.fleet, &fn, fleettest.NoWatchdogStatus)
}

type unreadBody struct{ t *testing.T }

func (b unreadBody) Read([]byte) (int, error) {
	b.t.Error("the body was read")
	return 0, errors.ErrUnsupported
}

func (unreadBody) Close() error { return nil }

// This walks the table, so that a new route cannot forget the check.
func TestNoRouteServesWakesOrListsWithoutAKey(t *testing.T) {
	async := &fakeAsync{}
	a := newAPIFixture(t, func(c *testConfig) { c.Async = func(context.Context) (AsyncQueue, error) { return async, nil } })
	a.lock(a.put(lockedRef, false))
	send := func(method, host, target string) *httptest.ResponseRecorder {
		return a.request(method, target, "", func(r *http.Request) {
			ctx, cancel := context.WithCancel(r.Context())
			cancel() // a stream ends after its first event
			*r = *r.WithContext(ctx)
			r.Host, r.Body, r.ContentLength = host, unreadBody{t}, 1
			r.Header.Set("X-Api-Key", function.HashKey("right"))
		})
	}
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"} {
		for _, route := range routes {
			target, namesIt := route.path, strings.HasSuffix(route.path, "/")
			if namesIt {
				target += "locked"
			}
			got := send(method, "weir", target+"?function=locked&name=locked")
			refused := got.Code == 401 || got.Code == 404 || got.Code == 405
			if !refused && (namesIt || strings.Contains(got.Body.String(), "locked")) {
				t.Errorf("%s %s: got %d %s", method, target, got.Code, got.Body)
			}
		}
		for _, host := range []string{"locked", "locked.fn.svc", "tenant.locked.localhost"} {
			if got := send(method, host, "/_/health"); got.Code != 401 {
				t.Errorf("%s to %s: got %d", method, host, got.Code)
			}
		}
	}
	programtest.Eventually(t, "/wake-functions wakes the public function", func() bool { return a.provider.WakeCount() > 0 })
	if wakes, _ := a.provider.TakeCalls(); slices.Contains(wakes, lockedRef) {
		t.Errorf("woke %v", wakes)
	}
	if len(async.messages) > 0 || a.RefusedWithoutKey(lockedRef) == 0 {
		t.Errorf("got %d stored calls and %d refusals", len(async.messages), a.RefusedWithoutKey(lockedRef))
	}
}

func TestWhereAKeyCounts(t *testing.T) {
	a := newAPIFixture(t, nil)
	open := *a.put(lockedRef, true).Function()
	open.Spec.CORS = true // or no other page could list it
	a.lock(fleettest.Put(a.fleet, &open, fleettest.NoWatchdogStatus))
	const basic, owner = "Authorization: Basic bWU6cmlnaHQ=", "Authorization: Basic YWRtaW46b3BlbiBzZXNhbWU="
	for headers, want := range map[string]bool{
		"Authorization: bearer  right": true, "Authorization: Bearer other|X-Api-Key: right": true, basic: true, owner: true,
		"Authorization: Bearer ": false, "Authorization: Bearer password": false, "Authorization: right": false,
		basic + "|Sec-Fetch-Site: cross-site":                                  false,
		owner + "|Origin: https://other.example":                               false,
		basic + "|Sec-Fetch-Site: cross-site|Sec-Fetch-Dest: document":         true,
		basic + "|Origin: https://shop.example|X-Forwarded-Host: shop.example": true,
		"X-Api-Key: right|Sec-Fetch-Site: cross-site":                          true,
	} {
		change := func(r *http.Request) {
			for line := range strings.SplitSeq(headers, "|") {
				name, value, _ := strings.Cut(line, ": ")
				r.Header.Set(name, value)
			}
		}
		code := a.request("GET", "/function/locked/x", "", change).Code
		listed := strings.Contains(a.request("GET", "/status-functions", "", change).Body.String(), "locked")
		if (code == 200) != want || listed != want {
			t.Errorf("%s: got %d, listed %v, want admitted %v", headers, code, listed, want)
		}
	}
}

func TestOnlyLinksOfOtherPagesUseTheLogin(t *testing.T) {
	a := newAuthenticator("", "", "")
	for request, want := range map[string]bool{
		"GET navigate document": true, "GET navigate empty": true,
		"POST navigate empty": false, "GET navigate iframe": false, "GET no-cors empty": false, "GET websocket empty": false,
	} {
		words := strings.Fields(request)
		r := httptest.NewRequest(words[0], "/", nil)
		r.Header = http.Header{"Sec-Fetch-Site": {"cross-site"}, "Sec-Fetch-Mode": {words[1]}, "Sec-Fetch-Dest": {words[2]}}
		r.SetBasicAuth("me", "right")
		if got := len(a.credentialsOf(r)) > 0; got != want {
			t.Errorf("%s: got admitted %v", request, got)
		}
	}
}
