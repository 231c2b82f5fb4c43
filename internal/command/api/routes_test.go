package api

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/gateway"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// sendRaw sends text on a new connection and returns the response.
func sendRaw(t testing.TB, addr, text string) (status int, body string) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(programtest.WaitTimeout))
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(all)
}

// TestPathIsUnchanged uses paths that other routers clean or decode.
func TestPathIsUnchanged(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	server := httptest.NewServer(a.handler)
	defer server.Close()
	for target, want := range map[string]string{
		"/function/echo":                      "/",
		"/function/echo/":                     "/",
		"/function/echo?":                     "/?",
		"/function/echo?a=/b&namespace=far":   "/?a=/b&namespace=far",
		"/function/echo.openfaas-fn/p":        "/p", // as faas-cli calls a function without a namespace
		"/function/echo.fn/x":                 "/x",
		"/function/echo.far/x":                "/x",
		"/function/echo//x//y":                "//x//y",
		"/function/echo/a%2Fb":                "/a%2Fb",
		"/function/echo/%2e%2e/%2E":           "/%2e%2e/%2E",
		"/function/echo/../../system/info":    "/../../system/info",
		"/function/echo/./x/":                 "/./x/",
		"/function/echo/a;b=c,d@e:f":          "/a;b=c,d@e:f",
		"/function/echo/?q=%zz&&;":            "/?q=%zz&&;",
		"/function/echo/system/functions":     "/system/functions",
		"http://other/function/echo/p?q":      "/p?q",
		"/function/echo/function/asleep/_/ok": "/function/asleep/_/ok",
	} {
		status, body := sendRaw(t, server.Listener.Addr().String(), "PUT "+target+" HTTP/1.1\r\nHost: gateway\r\nContent-Length: 4\r\nConnection: close\r\n\r\nbody")
		if status != 200 || body != "PUT "+want+" body" {
			t.Errorf("%s: %d %q, want %q", target, status, body, want)
		}
	}
}

func TestFunctionByHost(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	server := httptest.NewServer(a.handler)
	defer server.Close()
	for _, c := range []struct{ host, target, want string }{
		{"echo.fn", "/", "GET / "},
		{"echo.fn:8080", "/system/functions?x", "GET /system/functions?x "},
		{"ECHO.Fn", "/function/asleep", "GET /function/asleep "},
		{"echo.far", "//a%2Fb/../c", "GET //a%2Fb/../c "},
		{"echo.fn", "http://echo.fn/healthz", "GET /healthz "},
		{"echo.fn", "http://echo.fn", "GET / "},
		{"echo.fn", "http://echo.fn?q", "GET /?q "},
		{"echo", "/x", "GET /x "},
		{"Echo.:80", "/x", "GET /x "},
		{"echo.fn.", "/healthz", "GET /healthz "},
		{"echo.fn.svc", "/healthz", "GET /healthz "},
		{"echo.fn.svc.cluster.local", "/healthz", "GET /healthz "},
		{"ECHO.FN.SVC.CLUSTER.LOCAL.:8080", "/healthz", "GET /healthz "},
		{"echo.far.svc.other.domain", "/healthz", "GET /healthz "},
		// These are not functions, so weir's own routes apply.
		{"nobody", "/healthz", "OK\n"},
		{"echo.nowhere", "/healthz", "OK\n"},
		{"echo.fn.svcs", "/healthz", "OK\n"},
		{"echo.fn.example.com", "/healthz", "OK\n"},
		{"echo.fn..", "/healthz", "OK\n"},
		{"echo..", "/healthz", "OK\n"},
		{"x.echo.fn", "/healthz", "OK\n"},
		{".fn", "/healthz", "OK\n"},
		{"[::1]:80", "/healthz", "OK\n"},
		{"127.0.0.1:80", "/healthz", "OK\n"},
		{"", "/healthz", "OK\n"},
	} {
		status, body := sendRaw(t, server.Listener.Addr().String(), "GET "+c.target+" HTTP/1.1\r\nHost: "+c.host+"\r\nConnection: close\r\n\r\n")
		if status != 200 || body != c.want {
			t.Errorf("Host %s, %s: %d %q, want %q", c.host, c.target, status, body, c.want)
		}
	}
	rec := a.request("GET", "/x", "", func(r *http.Request) { r.Header.Set("X-Forwarded-Host", "echo.fn") })
	if rec.Code != 404 {
		t.Errorf("X-Forwarded-Host: %d, want 404", rec.Code)
	}
}

// TestHostWithoutNamespaceKeepsRoutes: a client may call weir by a name that a function has too.
func TestHostWithoutNamespaceKeepsRoutes(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, c := range []struct {
		method, target string
		weirs          bool
	}{
		{"GET", "/function/echo.far/x", true},
		{"GET", "/function/none", true},
		{"POST", "/async-function/echo", true},
		{"GET", "/status-functions?x", true},
		{"OPTIONS", "/status-functions", true},
		{"HEAD", "/healthz", true},
		{"GET", "/system/functions", true},
		{"DELETE", "/system/functions", true},
		{"GET", "/", false},
		{"GET", "/functions", false},
		{"GET", "/healthz/deep", false},
		{"POST", "/healthz", false},
		{"GET", "/system/none", false},
		{"OPTIONS", "/system/functions", false},
	} {
		send := func(host string) *httptest.ResponseRecorder {
			return a.request(c.method, c.target, "", func(r *http.Request) {
				r.Host = host
				r.Header.Set("Origin", "https://a.example")
				r.Header.Set(gateway.HeaderRequestMethod, "GET")
			})
		}
		fromFunction := c.method + " " + c.target + " "
		wantCode, wantBody := 200, fromFunction
		if c.weirs {
			rec := send("nobody")
			wantCode, wantBody = rec.Code, rec.Body.String()
		}
		for _, host := range []string{"echo", "Echo.:80"} {
			if rec := send(host); rec.Code != wantCode || rec.Body.String() != wantBody {
				t.Errorf("Host %s, %s %s: %d %q, want %d %q", host, c.method, c.target, rec.Code, rec.Body, wantCode, wantBody)
			}
		}
		if rec := send("echo.fn"); rec.Code != 200 || c.method != "HEAD" && rec.Body.String() != fromFunction {
			t.Errorf("Host echo.fn, %s %s: %d %q, want the function's response", c.method, c.target, rec.Code, rec.Body)
		}
	}
}

// TestWeirsOwnHosts: a function that is called like weir does not get requests that are
// meant for weir.
func TestWeirsOwnHosts(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) {
		c.Hosts = []string{"asleep", "echo.fn:8080", "Echo.far.svc.cluster.local", "10.0.0.1"}
	})
	a.put(function.Ref{Name: "localhost", Namespace: "fn"}, true)
	a.put(function.Ref{Name: "weir", Namespace: "localhost"}, true)
	for host, own := range map[string]bool{
		"asleep": true, "ASLEEP.:80": true, "echo.fn": true, "echo.fn:1": true, "echo.fn.svc": true, "echo.fn.svc.cluster.local.": true,
		"echo.far": true, "localhost:8080": true, "localhost": true, "weir.localhost": true, "10.0.0.1": true,
		"echo": false, "localhost.fn": false,
	} {
		if rec := a.request("GET", "/system/none", "", func(r *http.Request) { r.Host = host }); (rec.Code == 401) != own {
			t.Errorf("Host %s: %d %s", host, rec.Code, rec.Body)
		}
	}
}

func TestInvalidAndUnknownNames(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	long := strings.Repeat("a", 64)
	for _, path := range []string{"/function/", "/async-function/", "/wake-function/", "/status-function/", "/system/function/", "/system/scale-function/"} {
		method, body := "GET", ""
		if path == "/system/scale-function/" {
			method, body = "POST", `{"replicas":1}`
		}
		for name, want := range map[string]int{
			"": 400, ".": 400, "..": 400, "Echo": 400, "echo%2Efn": 400, "echo.fn.fn": 400, "-x": 400, "x-": 400, long: 400, "e_o": 400, "echo.": 400, ".fn": 400, "@echo": 400, "echo:80": 400,
			"nobody": 404, "echo.nowhere": 404, "asleep.far": 404,
		} {
			if rec := a.request(method, path+name, body, withPassword); rec.Code != want {
				t.Errorf("%s%s: %d %s, want %d", path, name, rec.Code, rec.Body, want)
			}
		}
	}
	if wakes, scales := a.provider.TakeCalls(); wakes != nil || scales != nil {
		t.Errorf("calls of the provider: %v, %v", wakes, scales)
	}
}

func TestDeletedFunctionIsUnknown(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.fleet.Delete(function.Ref{Name: "echo", Namespace: "fn"})
	for _, target := range []string{"/function/echo", "/status-function/echo", "/system/function/echo"} {
		if rec := a.request("GET", target, "", withPassword); rec.Code != 404 {
			t.Errorf("%s: %d", target, rec.Code)
		}
	}
	if rec := a.request("GET", "/", "", func(r *http.Request) { r.Host = "echo.fn" }); rec.Code != 404 {
		t.Errorf("by Host: %d", rec.Code)
	}
}

// TestRequestsWaitUntilSynced: a gateway that has just started holds requests
// until it knows all functions.
func TestRequestsWaitUntilSynced(t *testing.T) {
	t.Parallel()
	f := fleet.New(fleet.Config{Log: slog.New(slog.DiscardHandler)})
	a := newAPIFixture(t, func(c *testConfig) { c.Fleet, c.HoldTime, c.HoldRequests = f, programtest.WaitTimeout, 3 })
	responses := make(chan *httptest.ResponseRecorder, 3)
	for _, c := range [][2]string{{"weir", "/function/echo/x"}, {"echo.fn", "/x"}, {"weir", "/function/none"}} {
		go func() {
			responses <- a.request("GET", c[1], "", func(r *http.Request) { r.Host = c[0] })
		}()
	}
	waiting := &a.handler.waiting
	programtest.Eventually(t, "three requests wait", func() bool { return waiting.Load() == 3 })
	if rec := a.request("GET", "/function/echo/x", "", nil); rec.Code != 503 {
		t.Errorf("one more than HoldRequests: %d, want 503", rec.Code)
	}
	a.fleet = f
	a.put(function.Ref{Name: "echo", Namespace: "fn"}, true)
	f.MarkSynced()
	codes := map[int]int{}
	for range 3 {
		codes[(<-responses).Code]++
	}
	if codes[404] != 1 || codes[200] != 2 {
		t.Errorf("responses %v", codes)
	}
	if n := waiting.Load(); n != 0 {
		t.Errorf("%d requests still wait", n)
	}
}

// TestNo404BeforeSynced: an unknown function may exist.
func TestNo404BeforeSynced(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) {
		c.Fleet, c.HoldTime = fleet.New(fleet.Config{Log: c.Log}), 10*time.Millisecond
	})
	for _, c := range []struct {
		host, method, target string
		want                 int
	}{
		{"weir", "GET", "/function/echo/x", 503},
		{"weir", "GET", "/async-function/echo", 503},
		{"weir", "POST", "/wake-function/echo", 503},
		{"weir", "GET", "/status-function/echo", 503},
		{"weir", "GET", "/status-functions", 503},
		{"weir", "GET", "/status-functions-stream", 503},
		{"weir", "GET", "/system/functions", 503},
		{"weir", "GET", "/system/function/echo", 503},
		{"weir", "GET", "/system/namespaces", 503},
		{"weir", "GET", "/healthz", 503},
		{"weir", "GET", "/function/No", 400},
		{"weir", "GET", "/system/info", 200},
		// The Host may be the name of a function.
		{"echo.fn", "GET", "/", 503},
		{"echo.fn", "GET", "/system/info", 503},
		{"echo", "GET", "/", 503},
		{"echo", "GET", "/system/info", 200},
		{"weir", "GET", "/nowhere", 404},
		{"gateway.example.com", "GET", "/nowhere", 404},
	} {
		rec := a.request(c.method, c.target, "", func(r *http.Request) { withPassword(r); r.Host = c.host })
		if rec.Code != c.want || (c.want == 503) != (rec.Header().Get("Retry-After") != "") {
			t.Errorf("%s %s: %d, Retry-After %q; want %d", c.host, c.target, rec.Code, rec.Header().Get("Retry-After"), c.want)
		}
	}
	a.handler.cfg.Fleet.Put(&function.Function{Ref: function.Ref{Name: "echo", Namespace: "fn"}, Spec: fleettest.DefaultSpec()})
	if rec := a.request("GET", "/status-function/echo", "", nil); rec.Code != 200 {
		t.Errorf("a function that is known already: %d", rec.Code)
	}
}

// TestHealthChecks: weir answers a function's health checks itself.
func TestHealthChecks(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.put(function.Ref{Name: "full", Namespace: "fn"}, true).Pods()[0].MarkFull()
	for _, c := range []struct {
		method, target string
		want           int
	}{
		{"GET", "/function/echo/_/health", 200},
		{"GET", "/function/echo/_/ready", 200},
		{"HEAD", "/function/echo/_/ready", 200},
		{"GET", "/function/echo/_/ready?x=y", 200},
		{"GET", "/function/asleep/_/health", 200},
		{"GET", "/function/asleep/_/ready", 503},
		{"GET", "/function/asleep/%5f/ready", 503},
		{"GET", "/function/asleep/_%2Fready", 503},
		{"GET", "/function/asleep/_/%72eady", 503},
		{"GET", "/function/full/_/ready", 429},
		{"GET", "/async-function/asleep/_/ready", 503},
		{"POST", "/function/asleep/_/ready", 405},
		{"GET", "/function/nobody/_/health", 404},
	} {
		if rec := a.request(c.method, c.target, "", nil); rec.Code != c.want {
			t.Errorf("%s %s: %d %s, want %d", c.method, c.target, rec.Code, rec.Body, c.want)
		}
	}
	if rec := a.request("GET", "/_/ready", "", func(r *http.Request) { r.Host = "asleep.fn" }); rec.Code != 503 {
		t.Errorf("by Host: %d", rec.Code)
	}
	if wakes, _ := a.provider.TakeCalls(); wakes != nil {
		t.Errorf("woke %v", wakes)
	}
	// All other paths below /_/ belong to the function.
	for _, path := range []string{"/_/other", "/_/ready/", "//_/ready", "/_/Ready"} {
		if rec := a.request("GET", "/function/echo"+path, "", nil); rec.Body.String() != "GET "+path+" " {
			t.Errorf("%s: %d %s", path, rec.Code, rec.Body)
		}
	}
}

func TestWakeRoute(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for method, want := range map[string]int{"GET": 200, "POST": 204} {
		if rec := a.request(method, "/wake-function/echo", "", nil); rec.Code != want {
			t.Errorf("%s of a running function: %d", method, rec.Code)
		}
	}
	if n := a.provider.WakeCount(); n != 0 {
		t.Errorf("a running function was woken %d times", n)
	}
	if rec := a.request("GET", "/wake-function/asleep", "", nil); rec.Code != 202 {
		t.Errorf("a function without replicas: %d", rec.Code)
	}
	programtest.Eventually(t, "the function is woken", func() bool { return a.provider.WakeCount() > 0 })
	if wakes, _ := a.provider.TakeCalls(); wakes[0].String() != "asleep.fn" {
		t.Errorf("woke %v", wakes)
	}
	rec := a.request("DELETE", "/wake-function/asleep", "", nil)
	if rec.Code != 405 || rec.Header().Get("Allow") != "GET, POST" {
		t.Errorf("DELETE: %d, Allow %q", rec.Code, rec.Header().Get("Allow"))
	}
}

func TestHealthz(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	if rec := a.request("GET", "/healthz", "", nil); rec.Code != 200 {
		t.Errorf("%d", rec.Code)
	}
	a.Drain()
	if rec := a.request("GET", "/healthz", "", nil); rec.Code != 503 {
		t.Errorf("draining: %d", rec.Code)
	}
}

// BenchmarkRoute measures how long it takes to find the function of a request.
func BenchmarkRoute(b *testing.B) {
	a := newAPIFixture(b, func(c *testConfig) { c.Async = opened(&fastAsync{}) })
	r := httptest.NewRequest("POST", "/async-function/echo/some/path?q=1", nil)
	r.Host = "127.0.0.1:31112"
	rec := httptest.NewRecorder()
	b.ReportAllocs()
	for b.Loop() {
		a.handler.ServeHTTP(rec, r)
	}
}

// fastAsync stores nothing.
type fastAsync struct{ fakeAsync }

func (*fastAsync) Submit(context.Context, *storage.Message, string) (storage.ID, bool, error) {
	return fakeID, false, nil
}
