package api

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/programtest"
)

const page = "https://app.example"

func preflight(method string) func(*http.Request) {
	return func(r *http.Request) {
		r.Header.Set("Origin", page)
		r.Header.Set("Access-Control-Request-Method", method)
		r.Header.Set("Access-Control-Request-Headers", "x-mine, authorization")
	}
}

func fromPage(r *http.Request) { r.Header.Set("Origin", page) }

// TestPreflight: weir answers preflights for its own routes. They have no effect.
func TestPreflight(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, func(c *testConfig) { c.AsyncCORS = true })
	for _, c := range []struct {
		target, method string
		want           int
	}{
		{"/wake-function/asleep", "POST", 204},
		{"/async-function/asleep/x", "POST", 204},
		{"/async-function/asleep", "DELETE", 204},
		{"/status-functions", "GET", 204},
		{"/async-call/" + fakeID.String(), "GET", 204},
		{"/async-call/" + fakeID.String(), "DELETE", 401},
		{"/status-functions", "POST", 405},
		{"/system/functions", "GET", 401},
		{"/system/scale-function/echo", "POST", 401},
		{"/nowhere", "GET", 404},
	} {
		h := a.request("OPTIONS", c.target, "", preflight(c.method))
		got := h.Header()
		if h.Code != c.want || (c.want == 204) != (got.Get("Access-Control-Allow-Origin") == "*") || c.want == 204 &&
			(got.Get("Access-Control-Allow-Methods") != c.method || got.Get("Access-Control-Allow-Headers") != "x-mine, authorization") {
			t.Errorf("%s %s: %d %v, want %d", c.method, c.target, h.Code, got, c.want)
		}
	}
	if wakes, scales := a.provider.TakeCalls(); wakes != nil || scales != nil || async.takeMessages() != nil {
		t.Errorf("a preflight had an effect: %v, %v", wakes, scales)
	}
	// Another OPTIONS is an asynchronous call like any other.
	if rec := a.request("OPTIONS", "/async-function/echo", "", nil); rec.Code != 202 || async.takeMessage(t).Method != "OPTIONS" {
		t.Errorf("OPTIONS without an origin: %d", rec.Code)
	}
}

func TestPagesMayReadPublicRoutes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		origins []string
		want    string
	}{{[]string{"*"}, "*"}, {[]string{"https://other.example", page}, page}, {[]string{"https://other.example"}, ""}, {nil, ""}} {
		a := newAPIFixture(t, func(cfg *testConfig) { cfg.CORSOrigins = c.origins })
		for target, public := range map[string]bool{"/status-functions": true, "/status-function/nobody": true, "/system/functions": false, "/function/echo": false} {
			want := ""
			if public {
				want = c.want
			}
			rec := a.request("GET", target, "", func(r *http.Request) { withPassword(r); fromPage(r) })
			if got := rec.Header().Get("Access-Control-Allow-Origin"); got != want || rec.Header().Get("Access-Control-Allow-Credentials") != "" {
				t.Errorf("%v, %s: %q, want %q", c.origins, target, got, want)
			}
		}
	}
}

// TestCORSOfFunctions: weir adds headers only to responses of functions with Spec.CORS, and
// only if the function does not set them.
func TestCORSOfFunctions(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.pod.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Method", r.Method)
		if r.URL.Path == "/own" {
			w.Header().Set("Access-Control-Allow-Origin", "https://own.example")
		}
	})
	for _, cors := range []bool{false, true} {
		fn := *a.fleet.Get(function.Ref{Name: "echo", Namespace: "fn"}).Function()
		fn.Spec.CORS = cors
		a.fleet.Put(&fn)
		want, code, reached := "", 200, "OPTIONS"
		if cors {
			want, code, reached = "*", 204, ""
		}
		rec := a.request("GET", "/function/echo", "", fromPage)
		if got := rec.Header().Get("Access-Control-Allow-Origin"); rec.Code != 200 || got != want {
			t.Errorf("CORS %v: %d %q", cors, rec.Code, got)
		}
		rec = a.request("GET", "/function/echo/own", "", fromPage)
		if got := rec.Header()["Access-Control-Allow-Origin"]; len(got) != 1 || got[0] != "https://own.example" {
			t.Errorf("CORS %v: the function's own header became %q", cors, got)
		}
		if rec := a.request("OPTIONS", "/function/echo", "", preflight("PUT")); rec.Code != code || rec.Header().Get("X-Method") != reached {
			t.Errorf("CORS %v: a preflight got %d %v", cors, rec.Code, rec.Header())
		}
	}
}

// TestAsyncRoutesAreClosedToPages covers the default. test/browser has the ways to open them.
func TestAsyncRoutesAreClosedToPages(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	if rec := a.request("OPTIONS", "/async-function/echo", "", preflight("PUT")); rec.Code != 403 || async.takeMessages() != nil {
		t.Errorf("a preflight got %d, want 403 and no call", rec.Code)
	}
	for target, want := range map[string]string{
		"/async-function/echo": "", "/async-function/nobody": "", "/async-call/" + fakeID.String(): "", "/async-call/unknown": "*",
	} {
		if got := a.request("GET", target, "", fromPage).Header().Get("Access-Control-Allow-Origin"); got != want {
			t.Errorf("%s: got %q, want %q", target, got, want)
		}
	}
}

// TestFunctionGetsNoCORSHeadersOfRoutes: while weir starts, a request for one of its paths may turn out to be a function's.
func TestFunctionGetsNoCORSHeadersOfRoutes(t *testing.T) {
	t.Parallel()
	for method, change := range map[string]func(*http.Request){"GET": fromPage, "OPTIONS": preflight("GET")} {
		a := newAPIFixture(t, func(c *testConfig) { c.Fleet, c.HoldTime = fleet.New(fleet.Config{Log: c.Log}), time.Minute })
		a.fleet = a.handler.cfg.Fleet
		done := make(chan *httptest.ResponseRecorder, 1)
		go func() {
			done <- a.request(method, "/status-functions", "", func(r *http.Request) { change(r); r.Host = "echo.fn" })
		}()
		programtest.WaitFor(t, "the request to wait", func() error {
			if a.handler.waiting.Load() == 0 {
				return errors.New("none waits")
			}
			return nil
		})
		a.put(function.Ref{Name: "echo", Namespace: "fn"}, true)
		a.fleet.MarkSynced()
		if rec := <-done; rec.Body.String() != method+" /status-functions " || rec.Header().Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s: got %q with %v, want the function's response without CORS headers", method, rec.Body, rec.Header())
		}
	}
}
