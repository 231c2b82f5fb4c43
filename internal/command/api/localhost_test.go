package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

// weirsPaths are served by routes, or look like it.
var weirsPaths = []string{"/healthz", "/system/functions", "/function/asleep/_/ready", "/status-functions", "/async-call/x"}

func TestLocalhostNameHasAllPaths(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.put(function.Ref{Name: "gateway", Namespace: "fn"}, true)
	for _, host := range []string{"echo.localhost", "ECHO.LocalHost.:31112", "echo.fn.localhost:80", "echo.far.localhost.", "gateway.fn.localhost",
		"tenant.echo.localhost", "a.b.echo.localhost:8080", "tenant.echo.far.localhost"} {
		for _, target := range append([]string{"/", "/metrics", "//a%2Fb?q"}, weirsPaths...) {
			rec := a.request("GET", target, "", func(r *http.Request) { withPassword(r); r.Host = host })
			if rec.Code != 200 || rec.Body.String() != "GET "+target+" " {
				t.Errorf("%s%s: %d %q, want the function's response", host, target, rec.Code, rec.Body)
			}
		}
	}
}

// TestLocalhostNameOfWeirKeepsRoutes: an Ingress of kind or k3d has a name below localhost.
func TestLocalhostNameOfWeirKeepsRoutes(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) {
		c.Hosts = []string{"laptop", "Mine.localhost:80", "mine.far.localhost", "gateway.far.svc", "deep.down.echo.localhost"}
	})
	for _, name := range []string{"gateway", "weir", "laptop", "mine"} {
		a.put(function.Ref{Name: name, Namespace: "fn"}, true)
		a.put(function.Ref{Name: name, Namespace: "far"}, true)
	}
	for _, c := range []struct {
		host, header string
		// other is the status for a path without a route.
		other int
	}{
		{"nobody.localhost", "", 404},
		{"echo.nowhere.localhost", "", 404},
		{"x.echo.nowhere.localhost", "", 404},
		{"x.mine.localhost", "", 404},
		{"deep.down.echo.localhost", "", 404},
		{"x.echo.localhost", "X-Forwarded-For", 200},
		{"x.gateway.localhost", "", 200},
		{"echo..localhost", "", 404},
		{".localhost", "", 404},
		{"echo.localhost.example.com", "", 404},
		{"mine.localhost:8080", "", 404},
		{"mine.far.localhost", "", 404},
		{"gateway.far.localhost", "", 404},
		{"gateway.localhost", "", 200},
		{"weir.localhost", "", 200},
		{"laptop.localhost", "", 200},
		{"echo.localhost", "X-Forwarded-For", 200},
		{"echo.localhost", "X-Forwarded-Host", 200},
		{"echo.localhost", "Forwarded", 200},
	} {
		change := func(r *http.Request) {
			if r.Host = c.host; c.header != "" {
				r.Header.Set(c.header, "x")
			}
		}
		for _, target := range weirsPaths {
			if got, want := a.request("GET", target, "", change), a.request("GET", target, "", nil); got.Code != want.Code || got.Body.String() != want.Body.String() {
				t.Errorf("%+v, %s: %d %q, want %d %q", c, target, got.Code, got.Body, want.Code, want.Body)
			}
		}
		if rec := a.request("GET", "/page", "", change); rec.Code != c.other {
			t.Errorf("%+v: %d %q", c, rec.Code, rec.Body)
		}
	}
}

func TestNamespaceHasPrecedenceOverSubdomain(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.put(function.Ref{Name: "far", Namespace: "fn"}, true)
	if rec := a.request("GET", "/", "", func(r *http.Request) { r.Host = "tenant.far.localhost" }); rec.Code != 404 || !strings.Contains(rec.Body.String(), "tenant.far") {
		t.Errorf("%d %q", rec.Code, rec.Body)
	}
}

func TestUnknownLocalhostNameIsNamed(t *testing.T) {
	t.Parallel()
	rec := newAPIFixture(t, nil).request("GET", "/", "", func(r *http.Request) { r.Host = "ecko.localhost:8080" })
	if rec.Code != 404 || !strings.Contains(rec.Body.String(), "ecko.fn") || !strings.Contains(rec.Body.String(), "NAME.NAMESPACE.localhost") {
		t.Errorf("%d %q", rec.Code, rec.Body)
	}
}
