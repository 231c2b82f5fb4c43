package gateway

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

var fromBrowser = []string{"Accept", "text/html,application/xhtml+xml,*/*;q=0.8"}

//test:slow
func TestStartingPage(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.put("db", 0)
	running := noWatchdogPod(t, "p", http.NotFoundHandler())
	var all sync.WaitGroup
	for name, c := range map[string]struct {
		pod  function.Pod
		want string
	}{
		"image":      {function.Pod{Reason: "ContainerCreating", Message: "secret"}, "image"},
		"node":       {function.Pod{Reason: "Unschedulable", Message: "secret"}, "node"},
		"slow":       {function.Pod{}, "not ready yet"},
		"crash":      {function.Pod{Reason: "CrashLoopBackOff", Failure: "<b>exit</b>", LastExit: "secret"}, "cannot start"},
		"missing":    {function.Pod{Reason: "ProgramMissing", Failure: "its program is missing or not executable. A secret remedy"}, "cannot be run"},
		"odd":        {function.Pod{Reason: "secret"}, "not ready yet"},
		"dependency": {running, "db.ns"},
	} {
		c.pod.Name, c.pod.UID = "p", "p"
		e := s.putWith(name, 1, func(fn *function.Function) {
			fn.Spec.StartingPage, fn.Pods = true, []function.Pod{c.pod}
			if c.pod.Ready {
				fn.Spec.DependsOn = []function.Ref{fleettest.RefOf("db")}
			}
		})
		programtest.Eventually(t, "the pod has started", func() bool { return !c.pod.Ready || e.StartedPodCount() == 1 })
		all.Go(func() {
			r, err := s.send("GET", "/"+name+"/", nil, fromBrowser...)
			if err != nil || r.code != 503 || r.header.Get("Retry-After") == "" || r.header.Get("Cache-Control") != "no-store" ||
				!strings.HasPrefix(r.header.Get("Content-Security-Policy"), "default-src 'none'") ||
				!strings.Contains(r.body, c.want) || strings.Contains(r.body, "<b>") || strings.Contains(r.body, "secret") {
				t.Errorf("%s: %+v, %v", name, r, err)
			}
		})
	}
	all.Wait()
	for _, name := range []string{"slow", "crash"} {
		programtest.Eventually(t, "the page is counted", func() bool {
			return gather(t, s.g)[`weir_starting_pages_total{function_name="`+name+`.ns"}`] == 1
		})
		if d := s.demand(name); d.Rejected != 0 || d.Waiting != 0 || d.Requests != 1 {
			t.Errorf("%+v", d)
		}
	}
	for series := range gather(t, s.g) {
		if strings.HasPrefix(series, "weir_refusals_total") || strings.Contains(series, `code="503"`) {
			t.Errorf("a page counts as %s", series)
		}
	}
	if strings.Contains(s.log.String(), "requests rejected") {
		t.Error("a page is logged as an error")
	}
}

// TestNoStartingPage: requests that get no page are still queued when a later navigation has got one.
//
//test:slow
func TestNoStartingPage(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	withPage := func(pods ...function.Pod) func(*function.Function) {
		return func(fn *function.Function) { fn.Spec.StartingPage, fn.Pods = true, pods }
	}
	request := func(line, header string) {
		s.dial(line + " HTTP/1.1\r\nHost: weir\r\n" + header + "\r\n\r\n")
	}
	const html = "Accept: text/html"
	s.putWith("f", 0, withPage())
	others := []string{
		"Accept: */*", "Accept: text/html;q=0", html + "\r\nSec-Fetch-Mode: cors", html + "\r\nSec-Fetch-Dest: image",
		html + "\r\nX-Requested-With: XMLHttpRequest", html + "\r\nReferer: http://weir/", html + "\r\nUser-Agent: Java/17",
		html + "\r\nConnection: Upgrade\r\nUpgrade: websocket",
	}
	for _, header := range others {
		request("GET /function/f/", header)
	}
	request("POST /function/f/", html)
	s.put("without", 0)
	request("GET /function/without/", html)
	full := s.putWith("full", 1, withPage(startWatchdog(t, "w", "max_inflight=1").pod))
	programtest.Eventually(t, "the pod has started", func() bool { return full.StartedPodCount() == 1 })
	request("GET /function/full/sleep?for=1h", html)
	request("GET /function/full/sleep?for=1h", html)
	queued := map[string]int{"f": len(others) + 1, "without": 1, "full": 1}
	for name, n := range queued {
		s.awaitQueued(name, n)
	}
	start := time.Now()
	r := s.mustSend("GET", "/f/", nil, "Accept", "text/html", "Referer", "http://weir/", "Upgrade-Insecure-Requests", "1")
	if !strings.Contains(r.body, "<html") || time.Since(start) < time.Second {
		t.Errorf("after %s: %+v", time.Since(start), r)
	}
	for name, n := range queued {
		if got := s.dispatcher(name).Load().Queued; got != n {
			t.Errorf("%s: %d requests wait, want %d", name, got, n)
		}
	}
}

//test:slow
func TestStartGoesOnAfterThePage(t *testing.T) {
	t.Parallel()
	s := newServerFixture(t, nil)
	s.OnWake = func(context.Context, function.Ref, int) error {
		return fmt.Errorf("secret: %w", function.ErrUnavailable)
	}
	s.putWith("f", 0, func(fn *function.Function) { fn.Spec.StartingPage = true })
	if r := s.mustSend("GET", "/f/", nil, fromBrowser...); !strings.Contains(r.body, "is being repeated") || strings.Contains(r.body, "secret") {
		t.Errorf("%+v", r)
	}
	before := s.WakeCount()
	if r := <-s.sendMonitor("/f/"); r.code != 503 {
		t.Errorf("monitor: %+v", r)
	}
	programtest.Eventually(t, "the wake is repeated", func() bool { return s.WakeCount() >= before+2 })
}

func FuzzAcceptsHTML(f *testing.F) {
	f.Add("text/html;q=0.9, */*")
	f.Fuzz(func(t *testing.T, accept string) {
		if acceptsHTML([]string{accept}) && !strings.Contains(strings.ToLower(accept), "text/html") ||
			!acceptsHTML([]string{"text/html," + accept}) || acceptsHTML([]string{"text/html; q=0.0," + accept}) {
			t.Errorf("%q", accept)
		}
	})
}
