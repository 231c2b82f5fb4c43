package queue_test

import (
	"net/http"
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestDeadLetterHidesCredentialsThatItsRetrySends(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		received := make(chan http.Header, 2)
		env.putFunction(fn, 1, func(s *function.Spec) { s.Retry.Attempts = 1 }).respond = func(r *http.Request) queue.Response {
			received <- r.Header
			return queue.Response{Status: 500}
		}
		weir := env.start(0, nil)
		secrets := http.Header{"Authorization": {"Bearer own"}, "X-Api-Key": {"a", "b"}, "Cookie": {"a=1", "b=2"}, "Set-Cookie": {"c=3"}}
		id := weir.submit(fn, func(m *storage.Message) {
			m.Header = secrets.Clone()
			m.Header.Set("Accept", "*/*")
		})
		<-received
		synctest.Wait()

		want := http.Header{"Accept": {"*/*"}}
		for name := range secrets {
			want.Set(name, function.HiddenValue)
		}
		if d, err := weir.DeadLetter(ctx, id); err != nil || !reflect.DeepEqual(d.Header, want) {
			t.Errorf("got %v, %v, want %v", d.Header, err, want)
		}

		if _, err := weir.ResendDeadLetter(ctx, id); err != nil {
			t.Fatal(err)
		}
		again := <-received
		for name, values := range secrets {
			if !reflect.DeepEqual(again[name], values) {
				t.Errorf("the retry has %s: %v, want %v", name, again[name], values)
			}
		}
	})
}
