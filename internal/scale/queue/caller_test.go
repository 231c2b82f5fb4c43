package queue_test

import (
	"encoding/base64"
	"net/http"
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestDeadLetterOfPublicFunctionShowsNoKey(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = respondWith(500)
		env.putFunction(function.Ref{Name: "locked", Namespace: fn.Namespace}, 1, func(s *function.Spec) {
			s.Access = function.Access{NeedsKey: true, Hashes: []string{function.HashKey("right")}}
		})
		weir := env.start(0, nil)
		submit := func(name string, caller function.Caller, values ...string) storage.ID {
			defer synctest.Wait()
			return weir.submit(fn, func(m *storage.Message) {
				m.Header = http.Header{name: values}
				m.SetCaller(caller)
			})
		}
		check := func(id storage.ID, want string) {
			t.Helper()
			d, err := weir.DeadLetter(ctx, id)
			if err != nil || d.Header.Get("Authorization")+d.Header.Get("X-Api-Key") != want {
				t.Errorf("got %v, %v, want %s", d.Header, err, want)
			}
		}
		basic := func(key string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte("me:"+key)) }
		check(submit("X-Api-Key", function.Caller{function.HashKey("later")}, "later"), function.HiddenValue)
		check(submit("X-Api-Key", nil, "own", "right"), function.HiddenValue)
		for _, value := range []string{"bearer  right", basic("right"), basic("weir_old")} {
			check(submit("Authorization", nil, value), function.HiddenValue)
		}
		check(submit("Authorization", nil, "Bearer own"), "Bearer own")
	})
}

func TestDeadLetterShowsNoCookie(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = respondWith(500)
		weir := env.start(0, nil)
		id := weir.submit(fn, func(m *storage.Message) {
			m.Header = http.Header{"Cookie": {"a=1", "b=2"}, "Set-Cookie": {"c=3"}, "Accept": {"*/*"}}
		})
		synctest.Wait()
		d, err := weir.DeadLetter(ctx, id)
		want := http.Header{"Cookie": {function.HiddenValue}, "Set-Cookie": {function.HiddenValue}, "Accept": {"*/*"}}
		if err != nil || !reflect.DeepEqual(d.Header, want) {
			t.Errorf("got %v, %v, want %v", d.Header, err, want)
		}
	})
}
