package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/openfaas/faas-provider/logs"
)

// publicPaths are the routes that need no credentials. A new public route must be added
// here.
var publicPaths = []string{
	"/async-call/", "/async-function/", "/function/", "/healthz", "/status-function/", "/status-functions", "/status-functions-stream", "/wake-function/", "/wake-functions", "/weir-progress/",
}

var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "PROPFIND"}

// TestRoutesNeedCredentials tests all routes with all methods.
func TestRoutesNeedCredentials(t *testing.T) {
	t.Parallel()
	d := &fakeDeployer{logs: func(context.Context, logs.Request, func(logs.Message) error) error { return nil }}
	a := newAPIFixture(t, withFakeDeployer(d))
	// body is valid for all routes.
	const body = `{"replicas":1,"service":"new","functionName":"new","name":"key"}`
	var public []string
	for i := range routes {
		route := &routes[i]
		if route.public {
			public = append(public, route.path)
			continue
		}
		target := route.path
		if strings.HasSuffix(target, "/") {
			target += "echo"
		} else if target == "/system/logs" {
			target += "?name=echo"
		}
		for _, method := range methods {
			if isPublic(route.path, method) {
				continue
			}
			for name, credentials := range map[string]func(*http.Request){
				"none":           nil,
				"empty":          func(r *http.Request) { r.SetBasicAuth("", "") },
				"wrong password": func(r *http.Request) { r.SetBasicAuth(apiUser, apiPassword+"x") },
				"wrong user":     func(r *http.Request) { r.SetBasicAuth("root", apiPassword) },
				"no password":    func(r *http.Request) { r.SetBasicAuth(apiUser, "") },
				"token":          func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+apiPassword) },
				"from loopback":  func(r *http.Request) { r.RemoteAddr, r.Host = "127.0.0.1:1", "localhost" },
			} {
				rec := a.request(method, target, body, credentials)
				if rec.Code != 401 || rec.Header().Get("WWW-Authenticate") == "" || !strings.Contains(rec.Body.String(), "WEIR_BASIC_AUTH_PASSWORD") {
					t.Errorf("%s %s, credentials %s: %d", method, target, name, rec.Code)
				}
			}
		}
		method := "GET"
		if route.methods != nil {
			method = route.methods[0]
		}
		if rec := a.request(method, target, body, withPassword); rec.Code == 401 || rec.Code == 404 || rec.Code == 405 {
			t.Errorf("%s %s with credentials: %d", method, target, rec.Code)
		}
		for _, method := range route.methods {
			if isPublic(route.path, method) {
				t.Errorf("%s %s has a public and a protected route", method, route.path)
			}
		}
	}
	slices.Sort(public)
	if !slices.Equal(public, publicPaths) {
		t.Errorf("public routes: %q, want %q", public, publicPaths)
	}
	if _, scales := a.provider.TakeCalls(); len(scales) != 1 {
		t.Errorf("one request with credentials scales, but the provider got %v", scales)
	}
	if d.calls != 5 { // functions: POST, DELETE; secrets: GET, POST; logs: GET
		t.Errorf("five requests with credentials need the Deployer, but it got %d calls", d.calls)
	}
}

func isPublic(path, method string) bool {
	return slices.ContainsFunc(routes, func(r route) bool { return r.path == path && r.public && r.allows(method) })
}

// TestUnknownPaths tests paths that are similar to those of routes.
func TestUnknownPaths(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, target := range []string{
		"/", "//", "/system", "/system/", "/system/x", "/system/functions/", "/system/functions/echo", "/system/info/x",
		"//system/functions", "/./system/functions", "/x/../system/functions", "/%73ystem/functions", "/system%2Ffunctions", "/SYSTEM/functions",
		"/System/info", "/system/info%20", "/system/function/echo/x", "/system/scale-function/echo/x", "/system/alert", "/system/telemetry",
		"/function", "/functions", "/async-function", "/async-call", "/async-calls", "/async-call/1/x", "/system/dead-letters/1/x", "/wake-function", "/wake-function/echo/", "/wake-functions/", "/status-function/echo/x",
		"/status-functionsx", "/status-functions/", "/healthz/", "/healthzz", "/metrics", "/debug/pprof/", "/_/health", "/_/ready", "/favicon.ico",
		"/healthz/../system/functions", "/healthz;/system/functions",
	} {
		for _, method := range methods {
			if rec := a.request(method, target, "", nil); rec.Code != 404 && rec.Code != 401 {
				t.Errorf("%s %s without credentials: %d", method, target, rec.Code)
			}
			if rec := a.request(method, target, "", withPassword); rec.Code != 404 {
				t.Errorf("%s %s with credentials: %d", method, target, rec.Code)
			}
		}
	}
	// Unknown routes below /system/ are protected, so clients cannot probe them.
	if rec := a.request("GET", "/system/alert", "", nil); rec.Code != 401 {
		t.Errorf("/system/alert without credentials: %d", rec.Code)
	}
	for _, target := range []string{"*", "echo.fn:80", "system/functions", "http:/system/functions"} {
		if rec := a.request("OPTIONS", target, "", nil); rec.Code != 400 || !strings.Contains(rec.Body.String(), `OPTIONS "`+target+`": `) {
			t.Errorf("%s: %d %q, want 400", target, rec.Code, rec.Body)
		}
	}
	for _, target := range []string{"http://echo.fn/", "/function/echo", "/async-function/echo/x"} {
		rec := a.request("CONNECT", target, "", nil)
		if rec.Code != 400 || !strings.Contains(rec.Body.String(), `CONNECT "`+target+`": weir is not a proxy`) ||
			!strings.Contains(rec.Body.String(), "/function/NAME") {
			t.Errorf("CONNECT %s: %d %q", target, rec.Code, rec.Body)
		}
	}
	if wakes, scales := a.provider.TakeCalls(); wakes != nil || scales != nil {
		t.Errorf("calls of the provider: %v, %v", wakes, scales)
	}
}

// TestNoPassword: without a password nobody may use the protected routes, not even
// programs on the same machine: a proxy there looks like them.
func TestNoPassword(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) { c.User, c.Password = "admin", "" })
	for _, peer := range []string{"127.0.0.1:1", "[::1]:1", "203.0.113.9:1", "@"} {
		rec := a.request("GET", "/system/functions", "", func(r *http.Request) {
			r.RemoteAddr, r.Host = peer, "localhost"
			r.SetBasicAuth("admin", "")
		})
		if rec.Code != 401 || !strings.Contains(rec.Body.String(), "WEIR_BASIC_AUTH_PASSWORD") {
			t.Errorf("from %s: %d %s", peer, rec.Code, rec.Body)
		}
	}
	if rec := a.request("GET", "/function/echo", "", nil); rec.Code != 200 {
		t.Errorf("a public route: %d", rec.Code)
	}
}

// TestPagesOfOtherOrigins: a browser that knows the password sends it with requests
// of any page, which must not change anything.
func TestPagesOfOtherOrigins(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, c := range []struct {
		name, value string
		want        int
	}{
		{"Sec-Fetch-Site", "cross-site", 403},
		{"Sec-Fetch-Site", "same-site", 403},
		{"Sec-Fetch-Site", "same-origin", 202},
		{"Origin", "https://evil.example.com", 403},
		{"Origin", "null", 403},
		{"Origin", "http://gateway.example.com", 202},
		{"User-Agent", "curl", 202},
	} {
		rec := a.request("POST", "/system/scale-function/echo", `{"replicas":2}`, func(r *http.Request) {
			withPassword(r)
			r.Header.Set(c.name, c.value)
		})
		if rec.Code != c.want {
			t.Errorf("%s: %s: %d %s, want %d", c.name, c.value, rec.Code, rec.Body, c.want)
		}
	}
}

// TestFunctionsDoNotGetThePassword: a function gets its own Authorization, but never
// weir's.
func TestFunctionsDoNotGetThePassword(t *testing.T) {
	t.Parallel()
	q := &fakeAsync{}
	a := newAPIFixture(t, func(c *testConfig) { c.Async = opened(q) })
	var got []string
	a.pod.Config.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header["Authorization"] })
	basic := func(user, password string) string {
		r := &http.Request{Header: http.Header{}}
		r.SetBasicAuth(user, password)
		return r.Header.Get("Authorization")
	}
	credentials := basic(apiUser, apiPassword)
	for _, c := range []struct{ sent, want []string }{
		{nil, nil},
		{[]string{credentials}, nil},
		{[]string{strings.Replace(credentials, "Basic", "bASIC", 1)}, nil},
		{[]string{strings.Replace(credentials, " ", "  ", 1)}, nil},
		{[]string{strings.Replace(credentials, " ", "\t", 1)}, nil},
		{[]string{"Bearer x, " + credentials}, nil},
		{[]string{`Digest username="a", uri="/"`}, []string{`Digest username="a", uri="/"`}},
		{[]string{basic("other", apiPassword)}, nil},
		{[]string{basic(apiUser, "other")}, []string{basic(apiUser, "other")}},
		{[]string{"Bearer " + apiPassword}, []string{"Bearer " + apiPassword}},
		{[]string{"Bearer x", credentials, "Digest y"}, []string{"Bearer x", "Digest y"}},
		{[]string{""}, []string{""}},
	} {
		for _, target := range []string{"/function/echo", "/a", "/async-function/echo"} {
			got = nil
			rec := a.request("POST", target, "", func(r *http.Request) {
				if target == "/a" {
					r.Host = "echo.fn"
				}
				if c.sent != nil {
					r.Header["Authorization"] = slices.Clone(c.sent)
				}
			})
			if target == "/async-function/echo" {
				got = q.takeMessage(t).Header["Authorization"]
			}
			if rec.Code/100 != 2 || !slices.Equal(got, c.want) {
				t.Errorf("%s with %q: %d, the function got %q", target, c.sent, rec.Code, got)
			}
		}
	}
}

// TestManagement: the handler for the dashboard needs the password for all routes, and leads to no function.
func TestManagement(t *testing.T) {
	t.Parallel()
	management := newAPIFixture(t, nil).handler.ManagementHandler()
	for _, c := range []struct {
		method, url, origin string
		password            bool
		want                int
	}{
		{"GET", "http://echo.fn/system/function/echo", "", true, 200},
		{"POST", "http://echo.fn/wake-function/echo", "http://echo.fn", true, 204},
		{"POST", "http://echo.fn/wake-function/echo", "", false, 401},
		{"POST", "http://echo.fn/wake-function/echo", "http://other.example", true, 403},
		{"GET", "http://echo.fn/function/echo", "", true, 404},
		{"GET", "http://echo.fn/", "", true, 404},
	} {
		r, rec := httptest.NewRequest(c.method, c.url, nil), httptest.NewRecorder()
		if c.password {
			withPassword(r)
		}
		if c.origin != "" {
			r.Header.Set("Origin", c.origin)
		}
		if management.ServeHTTP(rec, r); rec.Code != c.want || rec.Header().Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%+v: %d %v %s", c, rec.Code, rec.Header(), rec.Body)
		}
	}
}
