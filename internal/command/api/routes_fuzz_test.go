package api

import (
	"bufio"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/http/http1"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// echoTarget matches the request targets that name the function echo.fn,
// independently of the router.
var echoTarget = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]*://[^/?]*)?/function/echo(\.fn)?([/?]|$)`)

// functionHost matches the Hosts that name a function, with the function.
var functionHost = regexp.MustCompile(`(?i)^(echo|asleep)(\.fn(\.svc(\.[^:]*)?)?)?\.?(:[^:]*)?$`)

// asyncTarget matches the targets of asynchronous calls of existing functions.
var asyncTarget = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]*://[^/?]*)?/async-function/(echo|asleep)(\.fn)?([/?]|$)`)

// FuzzHandler sends requests without credentials. No protected route may succeed,
// nothing may be scaled, and only requests that name a function may reach its
// pod.
func FuzzHandler(f *testing.F) {
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Pod", "echo.fn")
	}))
	f.Cleanup(pod.Close)
	async := &fakeAsync{}
	a := newAPIFixture(f, func(c *testConfig) {
		c.HoldTime, c.Async, c.AsyncMaxBody = time.Millisecond, opened(async), 16
	})
	a.fleet.Delete(function.Ref{Name: "echo", Namespace: "far"})
	ref := function.Ref{Name: "echo", Namespace: "fn"}
	a.fleet.Put(&function.Function{
		Ref: ref, Spec: fleettest.DefaultSpec(), Replicas: 1,
		Pods: []function.Pod{{Name: "p", UID: "p", Addr: pod.Listener.Addr().String(), Ready: true}},
	})
	a.fleet.Get(ref).Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted, Kind: fleet.KindNoWatchdog, HasFreeSlot: true})

	for _, line := range []string{
		"GET /function/echo/a%2Fb//c?x HTTP/1.1\r\nHost: x\r\n",
		"GET /function/echo/../../system/functions HTTP/1.1\r\nHost: x\r\n",
		"GET /system/functions HTTP/1.1\r\nHost: x\r\nAuthorization: Basic YWRtaW46\r\n",
		"POST /system/scale-function/echo HTTP/1.1\r\nHost: x\r\nContent-Length: 14\r\n\r\n{\"replicas\":0}",
		"GET http://echo.fn/system/info HTTP/1.1\r\nHost: y\r\n",
		"GET / HTTP/1.1\r\nHost: ECHO.fn:80\r\nX-Call-Id: \x7f\r\n",
		"POST /async-function/asleep HTTP/1.1\r\nHost: echo\r\n",
		"OPTIONS * HTTP/1.1\r\nHost: echo.fn\r\n",
		"CONNECT echo.fn:80 HTTP/1.1\r\nHost: echo.fn\r\n",
		"GET /wake-function/asleep HTTP/1.1\r\nHost: x\r\n",
		"GET /function/asleep/_/ready HTTP/1.1\r\nHost: x\r\n",
		"GET //system/info HTTP/1.0\r\n",
		"GET /%73ystem/info HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 127.0.0.1\r\n",
		"GET /function/echo HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n",
		"PUT /async-function/echo/a%2Fb?c HTTP/1.1\r\nHost: x\r\nIdempotency-Key: k\r\nConnection: x-private\r\nX-Private: y\r\nContent-Length: 2\r\n\r\nhi",
		"POST /async-function/asleep HTTP/1.1\r\nHost: x\r\nX-Callback-Url: bad\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nX-End: y\r\n\r\n",
		"POST /async-function/echo.fn HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n",
		"POST http://x<y/async-function/echo HTTP/1.1\r\nHost: z\r\nX-Call-Id: a/b\r\n",
		"PUT any:///function/echo HTTP/1.0\r\n",
		"DELETE /async-function/" + fakeID.String() + " HTTP/1.1\r\nHost: x\r\n",
		"GET /async-call/" + fakeID.String() + " HTTP/1.1\r\nHost: x\r\n",
		"GET /system/dead-letters?after=-1 HTTP/1.1\r\nHost: x\r\nAuthorization: Basic YWRtaW46b3BlbiBzZXNhbWU=\r\n",
		"POST /system/dead-letters/" + fakeID.String() + " HTTP/1.1\r\nHost: x\r\n",
	} {
		if !strings.Contains(line, "\r\n\r\n") {
			line += "\r\n"
		}
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, text string) {
		r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(text)))
		if err != nil {
			return
		}
		if user, password, _ := r.BasicAuth(); user == apiUser && password == apiPassword {
			return
		}
		target, path := r.RequestURI, r.URL.Path
		if path == "/status-functions-stream" {
			return // does not end before its client disconnects
		}
		r.RemoteAddr = "203.0.113.9:1234"
		async.TakeCalls()
		rec := httptest.NewRecorder()
		func() {
			defer func() {
				if p := recover(); p != nil && p != http.ErrAbortHandler {
					panic(p)
				}
			}()
			a.handler.ServeHTTP(rec, r)
		}()
		host := functionHost.FindStringSubmatch(r.Host)
		// Without a namespace in the Host, weir's routes come first.
		byHost := host != nil && (host[2] != "" || !asyncTarget.MatchString(target))
		if rec.Header().Get("X-Pod") != "" && !byHost && !echoTarget.MatchString(target) {
			t.Errorf("%q reached a pod", text)
		}
		if strings.Contains(strings.ToLower(path), "system/") && !byHost && !strings.Contains(path, "function/") && rec.Code < 300 {
			t.Errorf("%q: %d", text, rec.Code)
		}
		if strings.HasPrefix(path, protectedPrefix) && strings.HasPrefix(target, protectedPrefix) && !byHost && rec.Code != 401 {
			t.Errorf("%q: %d, want 401", text, rec.Code)
		}
		if calls := async.TakeCalls(); strings.Contains(calls, "letter") || strings.Contains(calls, "resend") || strings.Contains(calls, "delete") {
			t.Errorf("%q called the queue: %s", text, calls)
		}
		if stored := async.takeMessages(); (len(stored) == 1) != (rec.Code == 202 && asyncTarget.MatchString(target) && !byHost) {
			t.Errorf("%q: %d, and %d calls are stored", text, rec.Code, len(stored))
		} else if len(stored) == 1 {
			m := stored[0]
			if m.Function.Namespace != "fn" || !strings.HasPrefix(m.Path, "/") || m.Callback == "bad" || len(m.Body) > 16 || !http1.ValidHost(m.Host) {
				t.Errorf("%q is stored as %+v", text, m)
			}
			for name := range m.Header {
				if http1.HopByHop(name) {
					t.Errorf("%q is stored with %s", text, name)
				}
			}
		}
		if _, scales := a.provider.TakeCalls(); scales != nil {
			t.Errorf("%q scaled %v", text, scales)
		}
	})
}
