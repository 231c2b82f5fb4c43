package gateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

var (
	pageLoad     = []string{"Accept", "text/html", "Sec-Fetch-Dest", "document", "Sec-Fetch-Mode", "navigate"}
	mcpHandshake = []string{"Accept", "application/json, text/event-stream"}
)

// startSessionPods starts the function f. Its pods a and b return their name and the MCP session ID, with the query as headers.
func startSessionPods(t *testing.T) *serverFixture {
	s, fn := newServerFixture(t, nil), fleettest.NewFunction("f", 2, 0)
	fn.Spec.Sessions = time.Hour
	for _, name := range []string{"a", "b"} {
		fn.Pods = append(fn.Pods, noWatchdogPod(t, name, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			for name, values := range r.URL.Query() {
				w.Header()[strings.Replace(name, "ID", headerMCPSession, 1)] = values
			}
			if r.URL.Path == "/fail" {
				w.WriteHeader(http.StatusInternalServerError)
			}
			fmt.Fprint(w, name, r.Header.Get(headerMCPSession))
		})))
	}
	s.fleet.Put(fn)
	s.awaitStarted(s.fleet.Get(fn.Ref))
	return s
}

func TestSessionCookie(t *testing.T) {
	s := startSessionPods(t)
	const page = "/f/?Cache-Control=public,s-maxage=9,max-age=5&Cdn-Cache-Control=max-age=9"
	for _, pod := range []string{"a", "b"} {
		h := s.mustSend("GET", page+"&Set-Cookie=own=1", nil, pageLoad...).header
		cookies := h["Set-Cookie"]
		if len(cookies) != 3 || h.Get("Cache-Control") != "max-age=5, private" || h["Cdn-Cache-Control"] != nil {
			t.Fatal(h)
		}
		cookie, _, _ := strings.Cut(cookies[1], ";")
		used, _, _ := strings.Cut(cookies[2], ";")
		for range 3 {
			r := s.mustSend("GET", page, nil, append(pageLoad, "Cookie", `own={"a": 1}; `+cookie+"; "+used)...)
			if r.body != pod || r.header["Set-Cookie"] != nil || r.header.Get("Cache-Control") != "public,s-maxage=9,max-age=5" {
				t.Fatalf("got %+v, want the unchanged response of %s", r, pod)
			}
		}
	}
	if h := s.mustSend("GET", "/f/?Cache-Control=max-age=60", nil).header; h["Set-Cookie"] != nil {
		t.Errorf("a public file cannot be cached: %v", h)
	}
	if h := s.mustSend("POST", "/f/", nil, "Origin", "https://bank.example").header; h["Set-Cookie"] != nil {
		t.Errorf("a form of another site replaces the cookie: %v", h)
	}
	if h := s.mustSend("POST", "/f/?Set-Cookie=own=1", nil, "Origin", "http://localhost:5173").header; len(h["Set-Cookie"]) != 2 {
		t.Errorf("a login from another origin gets no cookie: %v", h)
	}
	if c := s.mustSend("GET", "/f/", nil, "X-Forwarded-Proto", "https").header.Get("Set-Cookie"); !strings.HasSuffix(c, "HttpOnly; Secure; SameSite=None") {
		t.Errorf("the cookie for HTTPS is %s", c)
	}
}

func TestMCPServerSeesItsOwnSessionID(t *testing.T) {
	s := startSessionPods(t)
	const own = "0123456789ab~1" // looks like one with a tag
	for _, pod := range []string{"a", "b"} {
		id := s.mustSend("POST", "/f/?ID="+own, nil, mcpHandshake...).header.Get(headerMCPSession)
		for range 3 {
			if r := s.mustSend("POST", "/f/?ID="+own, nil, append(mcpHandshake, headerMCPSession, id)...); r.body != pod+own || r.header.Get(headerMCPSession) != id {
				t.Fatalf("got %+v for %s, want %s", r, id, pod)
			}
		}
	}
}

func TestClientsThatMayKeepNoTagShareOnePod(t *testing.T) {
	s := startSessionPods(t)
	for _, request := range [][]string{
		{"GET", "/f/", "Accept", "text/html"},
		{"GET", "/f/", "Accept", "text/html", "Upgrade-Insecure-Requests", "1", "Referer", "http://portal.example/"},
		{"GET", "/f/", "Accept", "text/html", "Sec-Fetch-Dest", "iframe", "Sec-Fetch-Mode", "navigate"},
		{"GET", "/f/", "Accept", "text/html", "Sec-Fetch-Dest", "empty", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Storage-Access", "none"},
		{"GET", "/f/", "Accept", "text/html", "Sec-Fetch-Dest", "empty", "Sec-Fetch-Mode", "navigate"},
		append([]string{"POST", "/f/messages?sessionId=1"}, mcpHandshake...),
		append([]string{"POST", "/f/", "Mcp-Protocol-Version", "2026-07-28", "Mcp-Method", "tools/call"}, mcpHandshake...),
	} {
		for range 2 {
			if r := s.mustSend(request[0], request[1], nil, request[2:]...); r.body != "a" {
				t.Errorf("%v went to %s", request, r.body)
			}
		}
	}
}

func TestOnlyAFailedPageLoadLeavesAnEjectedPod(t *testing.T) {
	s := startSessionPods(t)
	cookie, _, _ := strings.Cut(s.mustSend("GET", "/f/", nil).header.Get("Set-Cookie"), ";")
	for range 20 {
		if r := s.mustSend("GET", "/f/fail", nil, "Cookie", cookie); r.body != "a" || r.header["Set-Cookie"] != nil {
			t.Fatalf("%+v", r)
		}
	}
	if c := s.mustSend("GET", "/f/fail", nil, append(pageLoad, "Cookie", cookie)...).header.Get("Set-Cookie"); !strings.Contains(c, "Max-Age=0") {
		t.Errorf("the cookie is %q", c)
	}
}

func TestMCPListenIsReportedAsAStream(t *testing.T) {
	s, fn := newServerFixture(t, nil), fleettest.NewFunction("f", 1, 0)
	fn.Spec.Sessions, fn.Pods = time.Hour, append(fn.Pods, noWatchdogPod(t, "a", functionHandler()))
	s.fleet.Put(fn)
	s.dial("POST /function/f/events HTTP/1.1\r\nHost: weir\r\nMcp-Method: subscriptions/listen\r\nContent-Length: 0\r\n\r\n")
	programtest.Eventually(t, "the stream is reported", func() bool { return s.demand("f").Pods["a"].SessionStreams == 1 })
}

func TestMCPHandshakesWithAVersionAreSpread(t *testing.T) {
	s := startSessionPods(t)
	for _, pod := range []string{"a", "b"} {
		if r := s.mustSend("POST", "/f/?ID=1", nil, append(mcpHandshake, "Mcp-Protocol-Version", "2025-06-18")...); r.body != pod {
			t.Errorf("got %s, want %s", r.body, pod)
		}
	}
}
