package api

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

// newWebApp returns a fixture with the function app, in the namespaces fn and far. It responds with its
// X-Forwarded-Prefix, and redirects to the query parameter "to".
func newWebApp(t testing.TB) *apiFixture {
	a := newAPIFixture(t, nil)
	a.pod = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			w.Header().Set("Location", to)
			w.WriteHeader(map[bool]int{true: http.StatusCreated, false: http.StatusSeeOther}[r.URL.Path == "/new"])
		}
		_, _ = io.WriteString(w, strings.Join(r.Header["X-Forwarded-Prefix"], "|"))
	}))
	t.Cleanup(a.pod.Close)
	a.put(function.Ref{Name: "app", Namespace: "fn"}, true)
	a.put(function.Ref{Name: "app", Namespace: "far"}, true)
	return a
}

// withHeaders adds lines of the form "Name: value" to a request.
func withHeaders(lines string) func(*http.Request) {
	return func(r *http.Request) {
		for line := range strings.Lines(lines) {
			if name, value, _ := strings.Cut(strings.TrimSpace(line), ": "); name == "Host" {
				r.Host = value
			} else {
				r.Header.Add(name, value)
			}
		}
	}
}

const (
	navigation = "Accept: text/html\nSec-Fetch-Mode: navigate\n"
	// Browsers send Sec-Fetch-Mode only with HTTPS and to localhost.
	plainNavigation = "Accept: text/html\nUpgrade-Insecure-Requests: 1\n"
)

func TestForwardedPrefix(t *testing.T) {
	t.Parallel()
	a := newWebApp(t)
	for _, c := range []struct{ target, headers, want string }{
		{"/function/app", "", "/function/app"},
		{"/function/app?a=/b", "", "/function/app"},
		{"/function/app.far/x/y", "", "/function/app.far"},
		{"/function/app.openfaas-fn/", "", "/function/app.openfaas-fn"},
		{"http://other/function/app/x", "", "/function/app"},
		{"/function/app/x", "X-Forwarded-For: 10.0.0.1", "/function/app"},
		{"/function/app/x", "X-Forwarded-Prefix: /shop", "/shop"},
		{"/function/app/x", "X-Forwarded-Prefix: /", "/"},
		{"/function/app/x", "Host: app.localhost", ""},
		{"/x", "Host: app.far", ""},
		{"/x", "Host: app.far\nX-Forwarded-Prefix: /shop", "/shop"},
	} {
		if rec := a.request("GET", c.target, "", withHeaders(c.headers)); rec.Code != 200 || rec.Body.String() != c.want {
			t.Errorf("%+v: %d %q", c, rec.Code, rec.Body)
		}
	}
}

// TestBrowserStaysBelowPrefix: a browser is kept at the path of a function, and so is any client at a redirect. Nothing
// changes behind a proxy, which may have changed the path.
func TestBrowserStaysBelowPrefix(t *testing.T) {
	t.Parallel()
	a := newWebApp(t)
	const page = "Referer: http://gateway.example.com/function/app.far/cart?x\n"
	for _, c := range []struct {
		method, target, headers string
		status                  int
		location                string
	}{
		// The slash after the name.
		{"", "/function/app", navigation, 307, "/function/app/"},
		{"", "/function/app.far?a=//b", plainNavigation, 307, "/function/app.far/?a=//b"},
		{"", "/function/app/", navigation, 200, ""},
		{"", "/function/app", "", 200, ""},
		{"", "/function/app", "Accept: text/html", 200, ""},
		{"", "/function/app", plainNavigation + "Sec-Fetch-Mode: cors", 200, ""},
		{"", "/function/app", navigation + "User-Agent: kube-probe/1.30", 200, ""},
		{"", "/function/app", navigation + "X-Forwarded-For: 10.0.0.1", 200, ""},
		{"", "/function/app", navigation + "X-Forwarded-Prefix: //other.example", 200, ""},
		{"POST", "/function/app", navigation, 200, ""},
		{"", "/function/nobody", navigation, 404, ""},

		// Redirects of a function that ignores its prefix.
		{"", "/function/app/?to=/home%3Fa%23b", navigation, 303, "/function/app/home?a#b"},
		{"POST", "/function/app.far?to=/", plainNavigation, 303, "/function/app.far/"},
		{"", "/function/app/?to=http://gateway.example.com/home", navigation, 303, "/function/app/home"},
		{"", "/function/app/?to=http://gateway.example.com", navigation, 303, "/function/app/"},
		{"", "/function/app/?to=http://gateway.example.com%3Fa=/b", navigation, 303, "/function/app/?a=/b"},
		{"", "/function/app/?to=//gateway.example.com/home", navigation, 303, "/function/app/home"},
		{"", "/function/app/?to=//gateway.example.com.other.example", navigation, 303, "//gateway.example.com.other.example"},
		{"", "/function/app/?to=%3Fpage=2", navigation, 303, "?page=2"},
		{"", "/function/app/?to=/home", "", 303, "/function/app/home"},
		{"POST", "/function/app/orders?to=http://gateway.example.com/orders/", "", 303, "/function/app/orders/"},
		{"", "/function/app?to=login", "", 303, "/function/app/login"},
		{"", "/function/app?to=../function/echo", "", 303, "../function/echo"},
		{"", "/function/app?to=mailto:a", "", 303, "mailto:a"},
		{"", "/function/app?to=%5C%5Cother.example", "", 303, `\\other.example`},
		{"", "/function/app/?to=/home", "X-Real-IP: 10.0.0.1", 303, "/home"},
		{"", "/function/app/?to=/home", "X-Forwarded-Proto: https", 303, "/home"},
		{"", "/function/app/?to=/home", navigation + "X-Forwarded-Host: shop.example", 303, "/home"},
		{"", "/?to=/home", navigation + "Host: app.localhost", 303, "/home"},
		{"", "/function/app/new?to=/home", navigation, 201, "/home"},
		{"", "/function/app/?to=home", navigation, 303, "home"},
		{"", "/function/app/?to=/function/app/home", navigation, 303, "/function/app/home"},
		{"", "/function/app/?to=/function/echo", navigation, 303, "/function/echo"},
		{"", "/function/app/?to=/status-functions%23a", navigation, 303, "/status-functions#a"},
		{"", "/function/app/?to=//other.example/", navigation, 303, "//other.example/"},
		{"", "/function/app/?to=/%5Cother.example/", navigation, 303, `/\other.example/`},
		{"", "/function/app/?to=http://gateway.example.com:81/", navigation, 303, "http://gateway.example.com:81/"},
		{"", "/function/app/?to=https://gateway.example.com/", navigation, 303, "https://gateway.example.com/"},

		// Its absolute links.
		{"", "/static/a%2Fb.css?v=1", page, 307, "/function/app.far/static/a%2Fb.css?v=1"},
		{"POST", "/", page, 307, "/function/app.far/"},
		{"", "//other.example/", page, 307, "/function/app.far//other.example/"},
		{"", "/async-progress/7", page, 307, "/function/app.far/async-progress/7"}, // a new route of weir must not take an app's path
		{"", "/healthz", page, 200, ""},
		{"", "/system/none", page, 401, ""},
		{"", "/a.css", page + "Forwarded: for=10.0.0.1", 404, ""},
		{"", "/a.css", "Referer: http://other.example/function/app/", 404, ""},
		{"", "/a.css", "Referer: http://gateway.example.com/function/nobody/", 404, ""},
		{"", "/a.css", "Referer: http://gateway.example.com/async-function/app/", 404, ""},
	} {
		rec := a.request(cmp.Or(c.method, "GET"), c.target, "", withHeaders(c.headers))
		if location := rec.Header().Get("Location"); rec.Code != c.status || location != c.location {
			t.Errorf("%+v: %d to %q", c, rec.Code, location)
		}
	}
}

// nginx adds no header unless it is told to, but its HTTP/1.0 gives it away.
func TestRedirectBehindBareProxyStays(t *testing.T) {
	t.Parallel()
	rec := newWebApp(t).request("GET", "/function/app/?to=/home", "", func(r *http.Request) { r.ProtoMinor = 0 })
	if location := rec.Header().Get("Location"); location != "/home" {
		t.Errorf("got %d to %q", rec.Code, location)
	}
}

// FuzzReferer: whatever Host and Referer are, weir redirects only to the path of a function that exists.
func FuzzReferer(f *testing.F) {
	a := newAPIFixture(f, nil)
	f.Add("a.localhost", "http://a.localhost/function/echo.far/x")
	f.Add("", "http:///function/echo?")
	f.Add("x", "http://x/function//other.example/")
	f.Fuzz(func(t *testing.T, host, referer string) {
		if strings.HasPrefix(strings.ToLower(host), "asleep") {
			return // waits for a pod
		}
		rec := a.request("GET", "/x", "", func(r *http.Request) { r.Host, r.Header["Referer"] = host, []string{referer} })
		switch location := rec.Header().Get("Location"); strings.NewReplacer(".fn/", "/", ".far/", "/", ".openfaas-fn/", "/").Replace(location) {
		case "", "/function/echo/x", "/function/asleep/x":
		default:
			t.Errorf("Host %q, Referer %q: redirect to %q", host, referer, location)
		}
	})
}
