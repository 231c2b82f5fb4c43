package queue_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func fromSlimFaas(s *function.Spec) { s.SlimFaas.IsFunction = true }

func TestSlimFaasHandlerGetsItsHeaders(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, fromSlimFaas).respond = respondWith(500)
		other := function.Ref{Name: "other", Namespace: "ns"}
		env.putFunction(other, 1, nil)
		weir := env.start(0, nil)
		var want []string
		for range 2 {
			id := weir.submit(fn, func(m *storage.Message) {
				m.CallID = "the same in both calls"
				m.Header.Set("Slimfaas-Last-Try", "true")
			})
			env.waitUntilEmpty(time.Minute)
			want = append(want, id.CallID()+" 0 false", id.CallID()+" 1 false", id.CallID()+" 2 true")
		}
		var got []string
		for _, run := range env.runs(fn) {
			got = append(got, run.header.Get("SlimFaas-Element-Id")+" "+run.header.Get("SlimFaas-Try-Number")+" "+run.header.Get("SlimFaas-Last-Try"))
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}

		weir.submit(other, nil)
		env.waitUntilEmpty(time.Minute)
		if header := env.runs(other)[0].header; header.Get("SlimFaas-Element-Id") != "" {
			t.Errorf("another function gets %v", header)
		}
	})
}

func TestSlimFaasCallFollowsRedirects(t *testing.T) {
	const first, repeated = "POST /orders text/plain tea", "POST /orders/ text/plain tea"
	withPrivatePath := func(s *function.Spec) {
		annotations := map[string]string{"SlimFaas/Function": "true", "SlimFaas/PathsStartWithVisibility": "Private:/admin"}
		*s, _, _ = function.Parse(function.SpecSources{Annotations: annotations})
	}
	for name, c := range map[string]struct {
		spec     func(*function.Spec)
		status   int
		location string
		// second is the request that follows, or "".
		second string
	}{
		"308":               {fromSlimFaas, 308, "http://weir:8080/orders/", repeated},
		"307":               {fromSlimFaas, 307, "/orders/", repeated},
		"301":               {fromSlimFaas, 301, "orders/", repeated},
		"302":               {fromSlimFaas, 302, "/done?id=a%2Fb#top", "GET /done?id=a%2Fb  "},
		"303":               {fromSlimFaas, 303, "/done", "GET /done  "},
		"below the prefix":  {fromSlimFaas, 308, "/function/shop/orders/", repeated},
		"host of a proxy":   {fromSlimFaas, 308, "https://shop.example/orders/", repeated},
		"another host":      {fromSlimFaas, 308, "http://other.example/orders/", ""},
		"another function":  {fromSlimFaas, 308, "/function/shop2/orders/", ""},
		"no location":       {fromSlimFaas, 308, "", ""},
		"no redirect":       {fromSlimFaas, 304, "/orders/", ""},
		"to a public path":  {withPrivatePath, 308, "/orders/", repeated},
		"to a private path": {withPrivatePath, 308, "/admin", ""},
		"not from SlimFaas": {nil, 308, "/orders/", ""},
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				var got []string
				env.putFunction(fn, 1, c.spec).respond = func(r *http.Request) queue.Response {
					body, _ := io.ReadAll(r.Body)
					got = append(got, fmt.Sprintf("%s %s %s %s", r.Method, r.RequestURI, r.Header.Get("Content-Type"), body))
					if r.RequestURI == "/orders" {
						return queue.Response{Status: c.status, Header: http.Header{"Location": {c.location}}}
					}
					return queue.Response{Status: 200}
				}
				weir := env.start(0, nil)
				id := weir.submit(fn, func(m *storage.Message) {
					m.Path, m.Host, m.Body = "/orders", "weir:8080", []byte("tea")
					m.Header = http.Header{"Content-Type": {"text/plain"}, "X-Forwarded-Prefix": {"/function/shop"}, "X-Forwarded-Host": {"shop.example"}}
				})
				env.waitUntilEmpty(time.Minute)

				want, state := []string{first, c.second}, storage.StateSucceeded
				if c.second == "" {
					want, state = want[:1], storage.StateFailed
				}
				if call := weir.getCall(id); !slices.Equal(got, want) || call.State != state || call.Attempts != 1 {
					env.t.Errorf("got %q and the call %+v, want %q and one attempt that has %s", got, call, want, state)
				}
			})
		})
	}
}

func TestFailedPageDoesNotRepeatTheCall(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		page   queue.Response
		posts  int
	}{
		"error after 303":     {303, queue.Response{Status: 500}, 1},
		"rejection after 302": {302, queue.Response{Status: 429, Reason: "queue-full"}, 1},
		"error after 307":     {307, queue.Response{Status: 500}, 3}, // the handler has not done its work
	} {
		t.Run(name, func(t *testing.T) {
			runTest(t, queuetest.Config{}, func(env *testEnv) {
				posts := 0
				env.putFunction(fn, 1, fromSlimFaas).respond = func(r *http.Request) queue.Response {
					if r.RequestURI == "/page" {
						return c.page
					}
					posts++
					return queue.Response{Status: c.status, Header: http.Header{"Location": {"/page"}}}
				}
				weir := env.start(0, nil)
				id := weir.submit(fn, nil)
				env.waitUntilEmpty(time.Minute)
				if call := weir.getCall(id); posts != c.posts || call.State == storage.StateSucceeded {
					env.t.Errorf("got %d runs and the call %+v, want %d and a failure", posts, call, c.posts)
				}
			})
		})
	}
}

func TestRedirectLoopEnds(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, fromSlimFaas).respond = func(*http.Request) queue.Response {
			return queue.Response{Status: 307, Header: http.Header{"Location": {"/"}}}
		}
		weir := env.start(0, nil)
		id := weir.submit(fn, nil)
		env.waitUntilEmpty(time.Minute)
		weir.checkCall(id, storage.StateFailed, 1, "status: the function answered 307")
		env.checkRuns(fn, 6)
	})
}
