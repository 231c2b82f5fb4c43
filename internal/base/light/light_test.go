package light

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
)

func TestHas(t *testing.T) {
	list, err := Parse("options, GET /static/*,\r\n POST  /jobs/*/cancel, /status, GET /,")
	if err != nil {
		t.Fatal(err)
	}
	for want, requests := range map[bool][]string{
		true: {"OPTIONS /any/../thing", "GET /", "GET /static/a.css", "HEAD /static/css/a%20b.css?v=/../1", "GET /static/css/", "POST /jobs/7/cancel", "PUT /status?id=7"},
		false: {
			"POST /", "GET /jobs", "GET /static", "GET /static/", "GET /statics/a", "POST /static/a", "GET /jobs/7/cancel", "GET /status/", "GET /Status", "GET /%73tatus",
			"POST /jobs//cancel", "POST /jobs/7/8/cancel", "POST /jobs/7/cancel/x", "POST /jobs/../cancel", "POST /jobs/7?/cancel", "POST /jobs/#/cancel", "POST /jobs/;/cancel",
			"POST /jobs/%3f/cancel", "POST /jobs/%00/cancel", "GET /static/../jobs", "GET /static/%2e%2E/jobs", "GET /static/..%2fjobs", "GET /static/%252e%252e/jobs",
			"GET /static/..;/jobs", `GET /static/..\jobs`, "GET /static/..%20/jobs", "GET /static/%c0%ae%c0%ae/jobs", "GET /static/a//jobs", "GET /static/%", "GET http://x/jobs",
		},
	} {
		for _, request := range requests {
			if method, target, _ := strings.Cut(request, " "); list.Matches(&http.Request{Method: method}, target) != want {
				t.Errorf("%s is light: %t", request, !want)
			}
		}
	}
	if list.Matches(&http.Request{Method: "GET", Header: http.Header{"X-Http-Method-Override": {"POST"}}}, "/") {
		t.Error("a POST passes as a GET")
	}
}

func TestMCPListenCountsAsGET(t *testing.T) {
	const listen = "subscriptions/listen"
	for _, c := range []struct {
		list, method string
		length       int64
		want         bool
	}{
		{"GET", listen, 200, true}, {"GET /mcp", listen, 200, true}, {"POST", listen, 200, true},
		{"GET", "tools/call", 200, false}, {"GET /static/*, HEAD", listen, 200, false}, {"GET", listen, 1 << 20, false}, {"GET", listen, -1, false},
	} {
		list, _ := Parse(c.list)
		if list.Matches(&http.Request{Method: "POST", ContentLength: c.length, Header: http.Header{"Mcp-Method": {c.method}}}, "/mcp") != c.want {
			t.Errorf("%+v does not hold", c)
		}
	}
}

func TestInvalidLists(t *testing.T) {
	for _, text := range []string{"GETT", "status", "GET POST", "GET /a /b", "GET; POST", "GET/a", "*", "/*.css", "/a?b=1", "/a/../b", "/jobs/{id}", "/ä", strings.Repeat("/a", maxListLength)} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("GET, POST /jobs/*/cancel", "/static/%2e%2e/jobs")
	f.Fuzz(func(t *testing.T, text, target string) {
		list, _ := Parse(text)
		if again, err := Parse(list.String()); err != nil || !slices.Equal(list, again) {
			t.Errorf("%q becomes %q: %v", list, again, err)
		}
		u, err := url.ParseRequestURI(target)
		if err == nil && (List{{path: "/static/*"}}).Matches(&http.Request{}, target) && !strings.HasPrefix(path.Clean(u.Path), "/static/") {
			t.Errorf("%q is light", target)
		}
	})
}
