package api

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/callback"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

const ownerKey = function.KeyPrefix + "owner"

var (
	mineRef   = function.Ref{Name: "mine", Namespace: "shop"}
	theirsRef = function.Ref{Name: "theirs", Namespace: "theirs"}
)

func asOwner(r *http.Request) { r.SetBasicAuth("anybody", ownerKey) }

func ownedBy(key string) func(*function.Function) {
	return func(fn *function.Function) { fn.Spec.Access.OwnerHashes = []string{function.HashKey(key)} }
}

func calledWith(key string) func(*function.Function) {
	return func(fn *function.Function) {
		fn.Spec.Access.NeedsKey = true
		fn.Spec.Access.Hashes = []string{function.HashKey(key)}
	}
}

// teamsFixture has a real queue, and two more functions: mineRef, which lists ownerKey, and theirsRef. Calls to the path /fail fail.
type teamsFixture struct {
	*apiFixture
	t        *testing.T
	deployer *fakeDeployer
	queue    *queue.Queue
}

func newTeamsFixture(t *testing.T) *teamsFixture {
	a := &teamsFixture{t: t, deployer: &fakeDeployer{logs: func(_ context.Context, r logs.Request, yield func(logs.Message) error) error {
		return yield(logs.Message{Name: r.Name})
	}}}
	a.apiFixture = newAPIFixture(t, func(c *testConfig) {
		withFakeDeployer(a.deployer)(c)
		c.Async = func(context.Context) (AsyncQueue, error) { return a.queue, nil }
	})
	a.pod.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/fail" {
			w.WriteHeader(http.StatusBadRequest)
		}
		_ = json.NewEncoder(w).Encode(append(r.Header["Authorization"], r.Header["X-Api-Key"]...))
	})
	a.put(mineRef, true)
	a.put(theirsRef, true)
	a.change(mineRef, ownedBy(ownerKey))
	a.change(theirsRef, ownedBy("their key"))

	var err error
	a.queue, err = queue.New(queue.Config{Store: queuetest.NewMemory(queuetest.Config{}).Store(), Fleet: a.fleet, Log: slog.New(slog.DiscardHandler),
		Callbacks: callback.Config{Own: []string{"weir", "closed"}, Allow: []string{"weir"}, Namespace: "fn"}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = a.queue.Run(t.Context(), a.Gateway) })
	return a
}

func (a *teamsFixture) change(ref function.Ref, edit func(*function.Function)) {
	fn := *a.fleet.Get(ref).Function()
	edit(&fn)
	fleettest.Put(a.fleet, &fn, fleettest.NoWatchdogStatus)
}

// submit returns the ID of a new call. Its X-Call-Id is the name of its function.
func (a *teamsFixture) submit(ref function.Ref, subpath string, edits ...func(*http.Request)) string {
	a.t.Helper()
	got := a.request("POST", asyncFunctionPath+ref.String()+subpath, "", func(r *http.Request) {
		r.Header.Set("X-Call-Id", ref.String())
		for _, edit := range edits {
			edit(r)
		}
	})
	if got.Code != http.StatusAccepted {
		a.t.Fatalf("submit to %s: %d %s", ref, got.Code, got.Body)
	}
	return path.Base(got.Header().Get("Location"))
}

// awaitEnd returns a call as a client sees it, once it and its callback have ended.
func (a *teamsFixture) awaitEnd(id string, login func(*http.Request)) (call storage.Call) {
	a.t.Helper()
	programtest.Eventually(a.t, "the call ends", func() bool {
		_ = json.Unmarshal(a.request("GET", asyncCallPath+id, "", login).Body.Bytes(), &call) // an error leaves it as it was
		return call.State.Ended() && (call.Callback == nil || call.Callback.State.Ended())
	})
	return call
}

func (a *teamsFixture) addDeadLetter(ref function.Ref, edits ...func(*http.Request)) (id string) {
	a.t.Helper()
	id = a.submit(ref, "/fail", edits...)
	a.awaitEnd(id, nil)
	programtest.Eventually(a.t, "the call leaves the queue", func() bool {
		s, _ := a.queue.BacklogSnapshot(a.t.Context(), ref)
		return s.Calls == 0
	})
	return id
}

func (a *teamsFixture) expect(method, target string, login func(*http.Request), status int) (body string) {
	a.t.Helper()
	got := a.request(method, target, "", login)
	if got.Code != status {
		a.t.Errorf("%s %s: got %d %s, want %d", method, target, got.Code, got.Body, status)
	}
	return got.Body.String()
}

// routesForOwners are the routes that an owner's key opens or narrows. A new one must be added here.
var routesForOwners = []string{
	"DELETE /async-call/", "DELETE /system/async-calls", "DELETE /system/dead-letters", "DELETE /system/dead-letters/",
	"GET /async-call/", "GET /status-function/", "GET /status-functions", "GET /status-functions-stream",
	"GET /system/async-backlog", "GET /system/async-calls", "GET /system/async-calls/", "GET /system/async-results", "GET /system/async-store",
	"GET /system/dead-letters", "GET /system/dead-letters/", "GET /system/function/", "GET /system/functions", "GET /system/logs", "GET /system/namespaces",
	"GET /wake-function/", "POST /system/dead-letters", "POST /system/dead-letters/", "POST /wake-function/", "POST /wake-functions",
}

// This walks the table, on the ports of the gateway and of the dashboard. An open route must respond for another team's function
// and calls exactly as for those that do not exist.
func TestNoRouteGivesAnOwnerMoreThanTheirFunctions(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	dead, succeeded := a.addDeadLetter(theirsRef), a.awaitEnd(a.submit(theirsRef, ""), nil).ID
	a.change(theirsRef, func(fn *function.Function) { fn.Spec.Stopped = true })
	queued := a.submit(theirsRef, "")
	a.submit(function.Ref{Name: "asleep", Namespace: "fn"}, "")
	a.fleet.Delete(function.Ref{Name: "asleep", Namespace: "fn"}) // for a notice of the store
	a.put(function.Ref{Name: "theirs-asleep", Namespace: "fn"}, false)
	absent := strings.NewReplacer("theirs", "absent", dead, fakeID.String(), succeeded, fakeID.String(), queued, fakeID.String())

	var open []string
	for _, handler := range []http.Handler{a.handler, a.handler.ManagementHandler()} {
		send := func(method, target string) (status int, body string) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if strings.Contains(target, "-stream") {
				cancel() // it ends after its first event
			}
			r := httptest.NewRequestWithContext(ctx, method, target, strings.NewReader(`{"replicas":1,"service":"mine","functionName":"mine","name":"key"}`))
			r.Host = "weir"
			asOwner(r)
			got := httptest.NewRecorder()
			handler.ServeHTTP(got, r)
			return got.Code, got.Body.String()
		}
		for _, route := range routes {
			name := ""
			if strings.HasSuffix(route.path, "/") {
				name = "NAME"
			}
			for _, method := range route.methods {
				if !route.forOwners {
					target := strings.ReplaceAll(route.path+name, "NAME", mineRef.String()) + "?namespace=shop"
					if status, body := send(method, target); status != http.StatusForbidden && !route.public {
						t.Errorf("%s %s is not closed: %d %s", method, target, status, body)
					}
					continue
				}
				open = append(open, method+" "+route.path)
				for _, query := range []string{"", "?namespace=theirs&function=theirs.theirs&name=theirs&after=0&through=99"} {
					for _, subject := range []string{theirsRef.String(), dead, succeeded, queued} {
						target := strings.ReplaceAll(route.path+name, "NAME", subject) + query
						status, body := send(method, target)
						wantStatus, want := send(method, absent.Replace(target))
						if status != wantStatus || absent.Replace(body) != want || status == 401 || status == 403 {
							t.Errorf("%s %s: got %d %s, want %d %s", method, target, status, body, wantStatus, want)
						}
						if strings.Contains(want, "theirs") || strings.Contains(want, "asleep") || strings.Contains(want, `"fn"`) {
							t.Errorf("%s %s shows others: %s", method, absent.Replace(target), want)
						}
					}
				}
			}
		}
	}

	slices.Sort(open)
	if open = slices.Compact(open); !slices.Equal(open, routesForOwners) {
		t.Errorf("routes for owners: %q, want %q", open, routesForOwners)
	}
	if s, err := a.queue.BacklogSnapshot(t.Context(), theirsRef); err != nil || s.Calls != 1 || s.DeadLetters != 1 {
		t.Errorf("their calls have changed: %+v, %v", s, err)
	}
	wakes, scales := a.provider.TakeCalls()
	if slices.ContainsFunc(wakes, func(ref function.Ref) bool { return strings.Contains(ref.Name, "theirs") }) || len(scales) > 0 || a.deployer.calls > 0 {
		t.Errorf("got the wakes %v, the scales %v, and %d calls of the deployer", wakes, scales, a.deployer.calls)
	}
}

func TestOwnersKeyIsNoPasswordElsewhere(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(theirsRef, calledWith("a caller's key"))
	a.expect("GET", "/function/theirs.theirs", asOwner, 401)
	a.expect("POST", "/async-function/theirs.theirs", asOwner, 401)
	a.expect("DELETE", "/async-function/"+fakeID.String(), asOwner, 403)
	a.expect("GET", "/system/unknown", asOwner, 403)
	a.expect("GET", "/system/namespaces", func(r *http.Request) { r.SetBasicAuth("", "a caller's key") }, 401)
	a.expect("GET", "/system/namespaces", func(r *http.Request) { r.SetBasicAuth("", function.HashKey(ownerKey)) }, 401)
	a.expect("POST", "/system/dead-letters", func(r *http.Request) {
		asOwner(r)
		r.Header.Set("Sec-Fetch-Site", "cross-site")
	}, 403)

	r, got := httptest.NewRequest("GET", "/debug/pprof/", nil), httptest.NewRecorder()
	asOwner(r)
	a.handler.RequireAuth(http.NotFoundHandler()).ServeHTTP(got, r)
	if got.Code != http.StatusUnauthorized {
		t.Errorf("the profiles respond with %d", got.Code)
	}
}

func TestOwnerReadsNoSecretsOfTheirFunction(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	secret := map[string]string{"a": "s3cret"}
	a.change(mineRef, func(fn *function.Function) {
		fn.Info = function.OpenFaaSInfo{Image: "shop:1", EnvProcess: "run s3cret", EnvVars: secret, Annotations: secret, Labels: secret, Secrets: []string{"s3cret"}}
	})
	for _, target := range []string{"/system/function/mine.shop", "/system/functions?namespace=shop"} {
		if body := a.expect("GET", target, asOwner, 200); strings.Contains(body, "s3cret") || !strings.Contains(body, "shop:1") {
			t.Errorf("%s: %s", target, body)
		}
	}
}

func TestFunctionNeverGetsItsOwnersKey(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(mineRef, calledWith("caller"))
	for _, c := range []struct {
		header http.Header
		want   string
	}{
		{http.Header{"Authorization": {"Basic bWU6d2Vpcl9vd25lcg=="}}, "null"},
		{http.Header{"Authorization": {"bearer  " + ownerKey}, "X-Api-Key": {"own"}}, `["own"]`},
		{http.Header{"Authorization": {"Bearer own"}, "X-Api-Key": {ownerKey}}, `["Bearer own"]`},
		{http.Header{"Authorization": {"Bearer own, Basic\tbWU6d2Vpcl9vd25lcg=="}, "X-Api-Key": {"caller", ownerKey}}, `["caller"]`},
	} {
		login := func(r *http.Request) { r.Header = c.header.Clone() }
		byPath := a.expect("GET", "/function/mine.shop", login, 200)
		byHost := a.expect("GET", "/", func(r *http.Request) { r.Header, r.Host = c.header.Clone(), "mine.shop" }, 200)
		stored := string(a.awaitEnd(a.submit(mineRef, "", login), nil).Result.Body)
		if want := c.want + "\n"; byPath != want || byHost != want || stored != want {
			t.Errorf("%v: the function got %q, %q and %q", c.header, byPath, byHost, stored)
		}
	}
}

func TestNoOtherFunctionGetsAnOwnersKey(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(mineRef, calledWith("caller"))
	withKey := func(r *http.Request) { r.Header.Set("X-Api-Key", ownerKey) }
	toMine := func(r *http.Request) { r.Header.Set("X-Callback-Url", "http://weir/async-function/mine.shop") }
	expectNoKey := func(way, got string) {
		t.Helper()
		if got != "null\n" {
			t.Errorf("%s, the function got %q", way, got)
		}
	}
	expectNoKey("as a password", a.expect("GET", "/function/theirs.theirs", asOwner, 200))
	expectNoKey("with a callback", string(a.awaitEnd(a.submit(theirsRef, "", withKey, toMine), nil).Result.Body))

	id, _, err := a.queue.Submit(t.Context(), &storage.Message{
		Function: theirsRef, Method: "POST", Path: "/", Host: "weir", Header: http.Header{"X-Api-Key": {ownerKey}}, Accepted: time.Now(),
	}, "")
	if err != nil {
		t.Fatal(err)
	}
	expectNoKey("in a call that was stored with it", string(a.awaitEnd(id.String(), nil).Result.Body))

	a.change(theirsRef, calledWith(ownerKey)) // hashes are not secret
	expectNoKey("as the key of a caller", a.expect("GET", "/function/theirs.theirs", withKey, 200))

	a.fleet.Delete(mineRef)
	if got := a.expect("GET", "/function/theirs.theirs", withKey, 200); !strings.Contains(got, ownerKey) {
		t.Errorf("the key owns nothing any more, but the function got %q", got)
	}
}

func TestOwnersKeyPassesNoOtherKeysThroughACallback(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(theirsRef, calledWith("caller"))
	toTheirs := func(r *http.Request) { r.Header.Set("X-Callback-Url", "http://weir/async-function/theirs.theirs") }
	withTheirKey := func(r *http.Request) { r.Header.Set("X-Api-Key", "caller") }
	a.expect("POST", "/async-function/mine.shop", func(r *http.Request) {
		asOwner(r)
		toTheirs(r)
	}, 403)

	id := a.addDeadLetter(mineRef, withPassword, toTheirs)
	if next := a.awaitEnd(id, asOwner).Callback.Call + a.awaitEnd(id, nil).Callback.Call; next != "" {
		t.Errorf("the owner can read the result of their call %s", next)
	}
	if a.awaitEnd(id, withPassword).Callback.Call == "" || a.awaitEnd(id, withTheirKey).Callback.Call == "" {
		t.Error("the caller cannot follow the callback")
	}
	a.expect("POST", "/system/dead-letters/"+id, asOwner, 403)
	if body := a.expect("POST", "/system/dead-letters", asOwner, 200); !strings.Contains(body, `"resent":0`) || !strings.Contains(body, "weir/keys") {
		t.Errorf("the retry of all: %s", body)
	}
	a.expect("POST", "/system/dead-letters/"+id, func(r *http.Request) {
		asOwner(r)
		withTheirKey(r)
	}, 202)
}

// The first receiver admits the owner, but the function's response names a second one.
func TestOwnersRetryDoesNotInheritThePassword(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(theirsRef, calledWith("caller"))
	id := a.addDeadLetter(mineRef, withPassword, func(r *http.Request) { r.Header.Set("X-Callback-Url", "http://weir/async-function/echo") })
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Callback-Url", "http://weir/async-function/theirs.theirs")
	}))
	defer pod.Close()
	a.change(mineRef, func(fn *function.Function) {
		fn.Pods = []function.Pod{{Name: "new", UID: "new", Addr: pod.Listener.Addr().String(), Ready: true}}
	})
	again := path.Base(a.request("POST", "/system/dead-letters/"+id, "", asOwner).Header().Get("Location"))
	second := a.awaitEnd(a.awaitEnd(again, nil).Callback.Call, nil)
	if second.Callback.Code != http.StatusUnauthorized {
		t.Errorf("the callback to their function: %+v", second.Callback)
	}
}

func TestOwnersDeadLettersAreOneListWithoutGaps(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	second := function.Ref{Name: "echo", Namespace: "fn"}
	a.change(second, ownedBy(ownerKey))
	var want, got []string
	for _, ref := range []function.Ref{theirsRef, mineRef, second, theirsRef, theirsRef, second, mineRef, mineRef, theirsRef} {
		if id := a.addDeadLetter(ref); ref != theirsRef {
			want = append(want, id)
		}
	}
	view := a.queue.ViewOf(function.HashKey(ownerKey), nil)
	var page queue.DeadLetterPage
	for _, size := range []int{2, 2, 1} {
		var err error
		page, err = view.DeadLetters(t.Context(), function.Ref{}, page.Next, 2)
		if err != nil || len(page.DeadLetters) != size {
			t.Fatalf("got %+v, %v, want %d dead letters", page, err, size)
		}
		for _, letter := range page.DeadLetters {
			got = append(got, letter.ID)
		}
	}
	if !slices.Equal(got, want) || page.Next != 0 {
		t.Errorf("got %q and the next page %d, want %q", got, page.Next, want)
	}
}

func TestOwnerSeesNoCallsOfAnEarlierFunctionOfTheName(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	dead := a.addDeadLetter(mineRef)
	a.change(mineRef, func(fn *function.Function) { fn.Spec.Stopped = true })
	queued := a.submit(mineRef, "")
	lists := func() string {
		return a.expect("GET", "/system/dead-letters", asOwner, 200) + a.expect("GET", "/system/async-calls?function=mine.shop", asOwner, 200) +
			a.expect("GET", "/system/async-results?function=mine.shop&after=0", asOwner, 200)
	}
	a.change(mineRef, func(fn *function.Function) { fn.Created = time.Now() })
	if all := lists(); strings.Contains(all, "mine") {
		t.Errorf("the lists have %s", all)
	}
	for _, request := range []string{"GET /async-call/", "DELETE /async-call/", "GET /system/async-calls/", "GET /system/dead-letters/", "POST /system/dead-letters/", "DELETE /system/dead-letters/"} {
		method, route, _ := strings.Cut(request, " ")
		a.expect(method, route+dead, asOwner, 404)
		a.expect(method, route+queued, asOwner, 404)
	}

	a.change(mineRef, func(fn *function.Function) { fn.Kind = function.KindProcess }) // as after a restart of weir
	if all := lists(); strings.Count(all, dead) != 2 || !strings.Contains(all, queued) {
		t.Errorf("on one machine, the lists have %s", all)
	}
}

func TestOwnersLogEndsWithTheOwnership(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.deployer.logs = func(_ context.Context, _ logs.Request, yield func(logs.Message) error) error {
		a.change(mineRef, ownedBy("the next owner"))
		return yield(logs.Message{Text: "private"})
	}
	if body := a.expect("GET", "/system/logs?name=mine.shop&follow=true", asOwner, 404); strings.Contains(body, "private") {
		t.Errorf("got %s", body)
	}
}

func TestStrangerCannotLockCallersOutWithTheirHash(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(theirsRef, calledWith(ownerKey))
	id := a.submit(theirsRef, "", asOwner)
	a.awaitEnd(id, asOwner)
	a.expect("GET", "/status-function/theirs.theirs", asOwner, 200)
	a.expect("GET", "/system/function/theirs.theirs", asOwner, 404)
	a.expect("DELETE", "/async-call/"+id, asOwner, 404)
}

func TestOwnersKeyIsNotRejectedBeforeTheFunctionsAreKnown(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) { c.Fleet = fleet.New(fleet.Config{Log: c.Log}) })
	if got := a.request("GET", "/system/dead-letters", "", asOwner); got.Code != http.StatusServiceUnavailable {
		t.Errorf("got %d %s", got.Code, got.Body)
	}
}
