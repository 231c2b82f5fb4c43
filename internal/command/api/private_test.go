package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

var (
	hiddenRef = function.Ref{Name: "hidden", Namespace: "fn"}
	echoRef   = function.Ref{Name: "echo", Namespace: "fn"}
)

// withVisibility applies SlimFaas's annotations.
func withVisibility(byDefault, paths string) func(*function.Function) {
	spec, _, _ := function.Parse(function.SpecSources{Annotations: map[string]string{
		"SlimFaas/Function": "true", "SlimFaas/DefaultVisibility": byDefault, "SlimFaas/PathsStartWithVisibility": paths,
	}})
	return func(fn *function.Function) { fn.Spec.Access = spec.Access }
}

func fromPrivateNetwork(r *http.Request) { r.RemoteAddr = "10.1.2.3:1234" }

func withCallback(url string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set("X-Callback-Url", url) }
}

// leavingAtOnce ends a stream after its first event.
func leavingAtOnce(r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	cancel()
	*r = *r.WithContext(ctx)
}

// This walks the table, so that a new route cannot forget the check.
func TestNoRouteGivesAStrangerAPrivateFunction(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.put(hiddenRef, false)
	a.put(function.Ref{Name: "asleep", Namespace: "fn"}, false)
	a.change(hiddenRef, withVisibility("Private", ""))
	for _, route := range routes {
		target, namesIt := route.path, strings.HasSuffix(route.path, "/")
		change := leavingAtOnce
		if namesIt {
			target += "hidden"
			change = nil
		}
		for _, method := range []string{"GET", "POST", "DELETE"} {
			got := a.request(method, target, "", change)
			isRefused := got.Code/100 == 4
			isShown := namesIt || strings.Contains(got.Body.String(), "hidden")
			if isShown && !isRefused {
				t.Errorf("%s %s: got %d %s", method, target, got.Code, got.Body)
			}
		}
	}
	for _, host := range []string{"hidden", "hidden.fn.svc", "hidden.localhost"} {
		got := a.request("GET", "/x", "", func(r *http.Request) { r.Host = host })
		if got.Code != 403 || got.Header().Get("X-Weir-Error") != "private" {
			t.Errorf("%s: got %d %v", host, got.Code, got.Header())
		}
	}
	programtest.Eventually(t, "/wake-functions wakes the public function", func() bool { return a.provider.WakeCount() > 0 })
	if wakes, _ := a.provider.TakeCalls(); slices.Contains(wakes, hiddenRef) {
		t.Errorf("woke %v", wakes)
	}
	for _, target := range []string{"/status-function/hidden", "/status-functions", "/status-functions-stream"} {
		got := a.request("GET", target, "", func(r *http.Request) { fromPrivateNetwork(r); leavingAtOnce(r) })
		if !strings.Contains(got.Body.String(), `"Visibility":"Private","Name":"hidden"`) {
			t.Errorf("%s from a private network: got %s", target, got.Body)
		}
	}
}

func TestPrivatePathIsClosedOnlyToStrangers(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(mineRef, withVisibility("Public", "Private:/admin"))
	a.change(mineRef, ownedBy(ownerKey))
	for prefix, served := range map[string]int{"/function/mine.shop": 200, "/async-function/mine.shop": 202} {
		a.expect("POST", prefix+"/open", nil, served)
		a.expect("POST", prefix+"/admin", nil, 403)
		a.expect("POST", prefix+"/open/%2e%2e/admin", nil, 403)
		a.expect("POST", prefix+"/admin", func(r *http.Request) { r.Header.Set("X-Api-Key", "their key") }, 403)
		for _, insider := range []func(*http.Request){fromPrivateNetwork, withPassword, asOwner} {
			a.expect("POST", prefix+"/admin", insider, served)
		}
	}
	a.expect("POST", "/wake-function/mine.shop", nil, 204)
}

// respondWithCallback makes a function name the callback of the next stage.
func (a *teamsFixture) respondWithCallback(ref function.Ref, url string) {
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X-Callback-Url", url) }))
	a.t.Cleanup(pod.Close)
	a.change(ref, func(fn *function.Function) {
		fn.Pods = []function.Pod{{Name: "new", UID: "new", Addr: pod.Listener.Addr().String(), Ready: true}}
	})
}

func TestStrangersCallbackReachesNoPrivateFunction(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	a.change(theirsRef, withVisibility("Public", "Private:/admin"))
	const private = "http://weir/async-function/theirs.theirs/admin"
	a.expect("POST", "/async-function/echo", withCallback(private), 403)
	a.expect("POST", "/async-function/echo", withCallback("http://weir/async-function/theirs.theirs/open"), 202)

	a.respondWithCallback(mineRef, private)
	thirdStage := func(caller func(*http.Request)) int {
		first := a.submit(mineRef, "", withCallback("http://weir/async-function/echo"), caller)
		return a.awaitEnd(a.awaitEnd(first, nil).Callback.Call, nil).Callback.Code
	}
	if code := thirdStage(func(*http.Request) {}); code != 403 {
		t.Errorf("a stranger's pipeline: got %d", code)
	}
	for _, insider := range []func(*http.Request){fromPrivateNetwork, withPassword, asOwner} {
		if code := thirdStage(insider); code != 202 {
			t.Errorf("an insider's pipeline: got %d", code)
		}
	}
}

// The fixture's WEIR_CALLBACK_ALLOW has weir's host "weir", and not "closed".
func TestStrangersCallbackReachesNoFunctionUnlessAllowed(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	const next = "http://closed/async-function/theirs.theirs"
	for _, url := range []string{next, "http://closed/function/echo", "http://closed/async-function/missing"} {
		if text := a.expect("POST", "/async-function/echo", withCallback(url), 403); !strings.Contains(text, "WEIR_CALLBACK_ALLOW") {
			t.Errorf("%s: got %q", url, text)
		}
	}
	withKey := func(key string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set("X-Api-Key", key) }
	}
	for _, insider := range []func(*http.Request){fromPrivateNetwork, withPassword, asOwner, withKey("their key")} {
		if code := a.awaitEnd(a.submit(mineRef, "", withCallback(next), insider), withPassword).Callback.Code; code != 202 {
			t.Errorf("an insider's callback: got %d", code)
		}
	}

	t.Log("a later stage")
	a.respondWithCallback(mineRef, next)
	first := a.submit(mineRef, "", withCallback("http://weir/async-function/echo"))
	if code := a.awaitEnd(a.awaitEnd(first, nil).Callback.Call, nil).Callback.Code; code != 403 {
		t.Errorf("got %d", code)
	}

	t.Log("a made-up key for a function that comes later")
	second := a.awaitEnd(a.submit(echoRef, "", withCallback("http://closed/async-function/hidden"), withKey("made up")), nil).Callback.Call
	a.put(hiddenRef, true)
	if call := a.awaitEnd(second, nil); call.State != storage.StateFailed {
		t.Errorf("got %+v", call)
	}
}

func TestStrangersCallbackWaitsInVainForAPrivateFunction(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	second := a.awaitEnd(a.submit(echoRef, "", withCallback("http://weir/async-function/hidden")), nil).Callback.Call
	later := *a.fleet.Get(echoRef).Function()
	later.Ref = hiddenRef
	withVisibility("Private", "")(&later)
	a.fleet.Put(&later)
	a.change(hiddenRef, func(*function.Function) {})
	if call := a.awaitEnd(second, nil); call.State != storage.StateFailed || !strings.Contains(call.Reason, "private") {
		t.Errorf("got %+v", call)
	}
}

func TestStrangersCallbackStaysOutOfPrivateNetworksAfterARetry(t *testing.T) {
	t.Parallel()
	a := newTeamsFixture(t)
	const receiver = "http://10.1.2.4/"
	if text := a.expect("POST", "/async-function/echo", withCallback(receiver), 400); !strings.Contains(text, "WEIR_CALLBACK_ALLOW") {
		t.Errorf("got %q", text)
	}
	toEcho := withCallback("http://weir/async-function/echo")
	forAdmin, forOwner := a.addDeadLetter(mineRef, toEcho), a.addDeadLetter(mineRef, toEcho)
	a.respondWithCallback(mineRef, receiver)
	for id, login := range map[string]func(*http.Request){forAdmin: withPassword, forOwner: asOwner} {
		again := path.Base(a.request("POST", "/system/dead-letters/"+id, "", login).Header().Get("Location"))
		if callback := a.awaitEnd(again, nil).Callback; !strings.Contains(callback.Reason, "is private") {
			t.Errorf("got %+v", callback)
		}
	}
}

func TestOtherPagesListAndWakeOnlyFunctionsWithCORS(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		origins            []string
		isSet              bool
		seesOpen, seesRest bool
	}{
		"default":        {origins: []string{"*"}, seesOpen: true},
		"named origin":   {origins: []string{page}, isSet: true, seesOpen: true, seesRest: true},
		"another origin": {origins: []string{"https://other.example"}, isSet: true},
	} {
		a := newAPIFixture(t, func(cfg *testConfig) {
			cfg.CORSOrigins = c.origins
			cfg.AsyncCORS = c.isSet
		})
		open := *a.put(function.Ref{Name: "open", Namespace: "fn"}, false).Function()
		open.Spec.CORS = true
		a.fleet.Put(&open)
		a.request("GET", "/status-functions-stream", "", leavingAtOnce) // its event must not be shared with a page
		send := func(method, target string) *httptest.ResponseRecorder {
			return a.request(method, target, "", func(r *http.Request) { fromPage(r); leavingAtOnce(r) })
		}
		for fn, want := range map[string]bool{"open": c.seesOpen, "asleep": c.seesRest} {
			for _, target := range []string{"/status-function/" + fn, "/status-functions", "/status-functions-stream"} {
				if got := send("GET", target).Body.String(); strings.Contains(got, `"`+fn+`"`) != want {
					t.Errorf("%s, %s: got %s, want %s in it: %v", name, target, got, fn, want)
				}
			}
			if got := send("POST", "/wake-function/"+fn).Code; (got == 204) != want {
				t.Errorf("%s: waking %s got %d, want success: %v", name, fn, got, want)
			}
		}
	}
}
